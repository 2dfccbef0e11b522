//! `althing lock NAME -- COMMAND` runs a command while holding a lock; `althing locks` lists and breaks locks.
//!
//! A lock alone does not stop a holder that was paused for longer than its lease: whatever the command writes to
//! should refuse writes with a lower fencing number than it has seen. The command finds its number in
//! `ALTHING_LOCK_REVISION`: it grows with every holder.

mod api;
mod args;
mod etcd;
pub mod guard;
mod holder;
pub mod list;

pub use args::LockArgs;

use crate::failure::Outcome;
use client::Client;

/// Holds a lock.
///
/// # Errors
/// The cluster's refusal, a command that cannot be started, a lease that was lost.
pub async fn run(client: &Client, args: &LockArgs) -> Outcome {
    if args.is_plain() { etcd::run(client, args).await } else { api::run(client, args).await }
}
