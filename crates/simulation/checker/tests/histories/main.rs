//! The checkers on generated histories. These tests are one program, so that the generators are compiled once.

mod agree;
mod brute;
mod common;
mod cycles;
mod leases;
mod model;
mod mutants;
mod watches;
