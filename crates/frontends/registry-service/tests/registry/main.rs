//! The registry on a real member in this process.

mod agent;
mod catalog;
mod checks;
mod crowds;
mod dns;
mod entries;
mod fixture;
mod rights;
mod waits;
