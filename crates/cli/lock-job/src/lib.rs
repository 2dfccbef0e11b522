//! The command that `althing lock` runs: a process group that shares the terminal, and never outlives the lock's holder.

mod job;
mod watchdog;

pub use job::{Event, Job};
pub use watchdog::run as run_watchdog;
