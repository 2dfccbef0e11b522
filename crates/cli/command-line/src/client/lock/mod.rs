//! `althing lock NAME -- COMMAND` runs a command while holding a lock; `althing locks` lists and breaks locks.
//!
//! A lock alone does not stop a holder that was paused for longer than its lease: whatever the command writes to
//! should refuse writes with a lower fencing token than it has seen. The command finds its token in
//! `ALTHING_LOCK_REVISION`: it grows with every holder.

mod api;
mod args;
mod etcd;
pub mod guard;
pub(super) mod hedging;
mod holder;
pub mod list;
mod owner;
pub(super) mod queue;

pub use args::LockArgs;

use tokio::process::Command;

use super::ClientArgs;
use crate::failure::Outcome;
use crate::output;

/// Holds a lock.
///
/// # Errors
/// The cluster's refusal, a command that cannot be started, a lease that was lost.
pub fn run(options: &ClientArgs, args: &LockArgs) -> Outcome {
    // It looks like a verb, but released programs may use it as a name.
    if matches!(args.name.as_str(), "list" | "ls") && args.command.is_empty() {
        output::warning(format_args!(
            "this takes a lock called {:?}; to list the locks, press Ctrl-C and run `althing locks`",
            args.name
        ));
    }
    let job = job_command(options, &args.command);
    let client = options.client()?;
    process_kit::block_on(match args.is_plain() {
        true => Box::pin(etcd::run(&client, args, job)),
        false => Box::pin(api::run(&client, args, job)),
    })
}

/// The command, in an environment in which `althing` reaches the lock's cluster and keyspace.
fn job_command(options: &ClientArgs, words: &[String]) -> Option<Command> {
    let (program, arguments) = words.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments).envs(options.keyspace.iter().map(|name| ("ALTHING_KEYSPACE", name)));
    if !options.endpoints.is_empty() {
        command.env("ALTHING_ENDPOINTS", options.endpoints.join(","));
    }
    Some(command)
}
