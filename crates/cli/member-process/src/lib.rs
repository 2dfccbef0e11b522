//! The process of `althing serve`: checks a member's settings, prepares a new cluster, and runs the member until it must stop.

mod check;
mod first_start;
mod initial_root;
mod join;
mod own_backups;
mod planted;
mod rehearsal;
mod restore_from;
mod run;

pub use check::check;
pub use join::ReadLogin;
pub use run::{Host, run};
