//! `althing tx`, `resource` and `subscription`: distributed transactions, their participants, and the receivers of their messages.

mod command;
mod inspect;
mod operations;
mod outbox;
pub mod resource;
mod send;
pub mod subscription;

pub use command::{TxCommand, run};
