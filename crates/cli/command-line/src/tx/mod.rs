//! `althing tx` and `althing resource`: distributed transactions, and the databases and services that take part in them.

mod command;
mod inspect;
mod operations;
mod outbox;
pub mod resource;
mod send;

pub use command::{TxCommand, run};
