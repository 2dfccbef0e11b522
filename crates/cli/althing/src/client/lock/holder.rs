//! What is done with a granted lock: run a command, or hold it until interrupted.
//!
//! ```text
//!   command runs, lease kept alive ─▶ exit code passed on
//!     │ lease nearly lost: SIGTERM; lost: SIGKILL
//! ```

use std::process::{ExitCode, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::process::{Child, Command};

use crate::client::show::{confirm, lease_id};
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::serve::shutdown_requested;
use client::Client;
use client::session::Renewal;

/// The share of a lease that is left when its loss is announced to the command.
const NOTICE: u32 = 4;

/// A lock that is held.
pub struct Held<'h> {
    pub name: &'h str,
    pub key: String,
    /// Its fencing number: the revision at which it was queued up for.
    pub revision: i64,
    pub lease: i64,
    pub renewal: &'h Renewal,
}

/// Runs `command`, or without one waits for `stop`.
pub async fn hold(client: &Client, held: &Held<'_>, command: &[String], stop: impl Future) -> Outcome {
    if !command.is_empty() {
        return run_command(held, command).await;
    }
    let Held { name, key, revision, .. } = held;
    let fields = json!({ "lock": name, "key": output::json_bytes(key.as_bytes()), "revision": revision });
    confirm(client, fields, format_args!("holding {name}, fencing number {revision}; Ctrl-C releases it"))?;
    tokio::select! {
        _ = stop => Ok(ExitCode::SUCCESS),
        () = held.renewal.lost() => Err(lost(name)),
    }
}

async fn run_command(held: &Held<'_>, command: &[String]) -> Outcome {
    let revision = held.revision.to_string();
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        .env("ALTHING_LOCK_KEY", &held.key)
        .env("ALTHING_LOCK_REVISION", &revision)
        .env("ALTHING_LEASE", lease_id(held.lease))
        // What etcdctl's `lock` calls them.
        .env("ETCD_LOCK_KEY", &held.key)
        .env("ETCD_LOCK_REV", &revision)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| {
            Failure::new(format_args!("cannot start {}: {error}", command[0]))
                .next("althing lock NAME -- COMMAND [ARGUMENT…]")
        })?;
    supervise(&mut child, held).await
}

async fn supervise(child: &mut Child, Held { name, renewal, .. }: &Held<'_>) -> Outcome {
    let mut told = false;
    loop {
        let status = tokio::select! {
            biased;
            () = renewal.lost() => {
                // It may have ended just now.
                drop(child.start_kill());
                drop(child.wait().await);
                return Err(lost(name));
            }
            status = child.wait() => status,
            () = renewal.nearly_lost(renewal.ttl / NOTICE), if !told => {
                told = true;
                output::warning(format_args!("cannot renew the lease of {name}; stopping the command"));
                terminate(child);
                continue;
            }
            // A terminal's Ctrl-C reaches the command by itself; the lock is held until it has ended.
            _ = shutdown_requested(false) => {
                terminate(child);
                continue;
            }
        };
        return status
            .map(passed_on)
            .map_err(|error| Failure::new(format_args!("cannot wait for the command: {error}")));
    }
}

fn terminate(child: &Child) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        // It may have ended just now.
        kill_process(pid, Signal::TERM).ok();
    }
}

/// The command's own exit code; 128 + N if signal N ended it, as shells do.
fn passed_on(status: ExitStatus) -> ExitCode {
    use std::os::unix::process::ExitStatusExt;
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}

pub fn lost(name: &str) -> Failure {
    Failure::new(format_args!("the lease of {name} was lost: another client may hold the lock now")).next(
        "unless the lock was broken: use a longer --ttl, or run althing status to see why the renewal failed",
    )
}
