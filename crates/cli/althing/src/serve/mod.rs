//! `althing serve`: a process that runs one member, started by etcd's own flags.

mod args;
pub mod check;
mod first_start;
#[cfg(development)]
pub mod fuzzing;
mod initial_root;
pub mod notify;
mod restore_from;
mod run;
mod signals;

pub use args::{ServeArgs, command_line};
pub use run::{Host, raise_file_limit, run, run_in, runtime};
pub use signals::shutdown_requested;
