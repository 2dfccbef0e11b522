//! Memcached's text, meta and binary protocols, on a keyspace of the Redis machine.
//!
//! ```text
//!   socket ──▶ text | binary: decode ──▶ commands ──▶ connection ──▶ backend ──▶ the keyspace `memcached`
//! ```
//!
//! A connection sends what its client has pipelined as one proposal, with one in flight, so its commands keep their order. What an
//! operation means is the machine's: `redis_machine::memcached`.

mod backend;
mod binary;
mod command;
mod connection;
mod dump;
#[cfg(development)]
pub mod fuzzing;
mod quiet_writes;
mod report;
mod server;
mod stats;
#[cfg(test)]
mod tests;
mod text;

pub use backend::KEYSPACE;
pub use server::Memcached;
