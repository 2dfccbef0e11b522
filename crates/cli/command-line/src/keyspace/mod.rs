//! `althing keyspace`: creates, lists, reshards and deletes keyspaces.

mod command;
mod hot;
mod plan;
mod repair;
mod replica;
mod reshard;
mod roles;
mod update;

pub use command::{KeyspaceCommand, parse_zone, run};
