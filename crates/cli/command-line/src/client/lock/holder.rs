//! What is done with a granted lock: run a command, or hold it until interrupted.
//!
//! ```text
//!   command runs, lease kept alive ─▶ exit code passed on
//!     │ lease nearly lost: SIGTERM; lost: SIGKILL
//! ```

use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_job::{Event, Job};
use rustix::process::Signal;
use serde_json::json;
use tokio::process::Command;

use super::hedging::HedgedClient;
use crate::client::show::{confirm, lease_id};
use crate::failure::{self, Failure, Outcome};
use crate::output;
use client::session::Renewal;

/// The share of a lease that is left when its loss is announced to the command.
const NOTICE: u32 = 4;
/// How long the processes that a command leaves behind may take to end.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A lock that is held.
pub struct Held<'h> {
    pub name: &'h str,
    pub key: String,
    /// Its fencing token: the revision at which it was queued up for.
    pub revision: i64,
    pub lease: i64,
    pub renewal: Renewal,
}

/// Runs `command`, or without one waits for `stop`.
pub async fn hold(
    client: &HedgedClient,
    held: &Held<'_>,
    command: Option<Command>,
    stop: BoxFuture<'_, &'static str>,
) -> Outcome {
    if let Some(command) = command {
        return run_command(held, command).await;
    }
    let Held { name, key, revision, .. } = held;
    let fields = json!({ "lock": name, "key": output::json_bytes(key.as_bytes()), "revision": revision });
    confirm(
        &client.current(),
        fields,
        format_args!("holding {name}, fencing token {revision}; Ctrl-C releases it"),
    )?;
    tokio::select! {
        _ = stop => Ok(()),
        () = held.renewal.lost() => Err(lost(name)),
    }
}

async fn run_command(held: &Held<'_>, mut command: Command) -> Outcome {
    let revision = held.revision.to_string();
    command
        .env("ALTHING_LOCK_KEY", &held.key)
        .env("ALTHING_LOCK_REVISION", &revision)
        .env("ALTHING_LEASE", lease_id(held.lease))
        // What etcdctl's `lock` calls them.
        .env("ETCD_LOCK_KEY", &held.key)
        .env("ETCD_LOCK_REV", &revision);
    let job = Job::start(&mut command).map_err(|error| {
        Failure::new(format_args!("cannot start {}: {error}", command.as_std().get_program().display()))
            .next("althing lock NAME -- COMMAND [ARGUMENT…]")
    })?;
    tokio::select! {
        biased;
        () = held.renewal.lost() => Err(lost(held.name)),
        outcome = supervise(job, held) => outcome,
    }
}

async fn supervise(mut job: Job, Held { name, renewal, .. }: &Held<'_>) -> Outcome {
    let mut is_cut_short = false;
    let status = loop {
        tokio::select! {
            biased;
            event = job.next_event() => match event {
                Event::Ended(status) => break status,
                // A new future reads the clock, which has moved on if this process was stopped too.
                Event::Resumable => tokio::select! {
                    biased;
                    () = renewal.lost() => return Err(lost(name)),
                    () = async {} => job.signal(Signal::CONT),
                },
            },
            () = renewal.nearly_lost(renewal.ttl / NOTICE), if !is_cut_short => {
                is_cut_short = true;
                job.terminate();
                output::warning(format_args!("cannot renew the lease of {name}; stopping the command"));
            }
        }
    };
    job.terminate();
    tokio::time::timeout(CLEANUP_TIMEOUT, job.ended()).await.ok();
    match status {
        Ok(status) if status.success() && is_cut_short => Err(lost(name)),
        Ok(status) => passed_on(status),
        Err(error) => Err(Failure::new(format_args!("cannot wait for the command: {error}"))),
    }
}

/// The command's own exit code; 128 + N if signal N ended it, as shells do.
fn passed_on(status: ExitStatus) -> Outcome {
    use std::os::unix::process::ExitStatusExt;
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    failure::exit_with(u8::try_from(code).unwrap_or(u8::MAX))
}

pub fn lost(name: &str) -> Failure {
    Failure::new(format_args!("the lease of {name} was lost: another client may hold the lock now")).next(
        "unless the lock was broken: use a longer --ttl, or run althing status to see why the renewal failed",
    )
}

pub fn removed(name: &str) -> Failure {
    Failure::new(format_args!("the request was removed from the queue of {name}")).next("althing locks")
}
