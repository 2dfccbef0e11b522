//! The registry on a real member in this process.

mod agent;
mod catalog;
mod checks;
mod crowds;
mod dns;
mod entries;
mod fixture;
mod identity;
mod member_node;
mod rights;
mod waits;
