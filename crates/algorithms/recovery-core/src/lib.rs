//! The decisions of the continuous archive, of restores and of mirrors, as pure state machines.

pub mod archive;
pub mod mirror;
mod planted;
pub mod restore;
pub mod scheduled_backups;
