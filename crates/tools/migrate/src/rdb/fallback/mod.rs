//! `althing fallback`: keeps a Redis server current as a follower of a keyspace, and goes back to it.
//!
//! ```text
//!   set      read the server ──▶ has it writes of its own? ──▶ suspend Sentinels ──▶ register ──▶ REPLICAOF ──▶ wait until current
//!   switch   compare ──▶ fence ──▶ drain ──▶ compare busy keys ──▶ seal ──▶ REPLICAOF NO ONE ──▶ resume Sentinels
//! ```
//!
//! All state is in the keyspace, the server and its Sentinels, so each command can be interrupted and repeated.

mod comparison;
mod keyspace;
mod own_writes;
mod readiness;
mod remote;
mod sentinels;
mod set;
mod switch;

use std::process::ExitCode;

use client::Client;
use futures_util::future::LocalBoxFuture;
use redis_machine::fallback::{LinkState, Step};
use report::failure::Outcome;
use report::output;
use serde_json::json;

use self::keyspace::Keyspace;
pub use self::remote::Access;
pub use self::set::set;
pub use self::switch::switch;
pub use crate::endpoint::Login;

/// As `althing compare` exits when the sides differ.
const NOT_CURRENT: u8 = 3;

/// Says whether the fallback has confirmed every write so far, also by the exit code.
///
/// # Errors
/// The keyspace has none, or does not answer.
pub fn status(client: &Client) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        let keyspace = Keyspace::open(client).await?;
        let (server, name) = (keyspace.registration()?, &keyspace.name);
        let link = LinkState::among(&keyspace.ports().await?);
        let (is_current, is_fenced) = (link == LinkState::Current, keyspace.record.is_sealed());
        if client.json {
            output::json(&json!({
                "server": server.address, "version": server.version, "current": is_current, "fenced": is_fenced, "detail": link.to_string(),
            }))?;
        } else {
            let fence =
                if is_fenced { "; `althing fallback switch` has made the keyspace read-only" } else { "" };
            output::line(format_args!(
                "{} ({}) is the fallback of {name}, and {link}{fence}",
                server.address, server.version
            ))?;
        }
        Ok(if is_current { ExitCode::SUCCESS } else { NOT_CURRENT.into() })
    })
}

/// Forgets the fallback, which keeps its data. Only with `reopens` does it end the fence of a switch.
///
/// # Errors
/// The keyspace is fenced, or does not answer.
pub fn remove(client: &Client, reopens: bool) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        let keyspace = Keyspace::open(client).await?;
        if !reopens {
            keyspace.check_not_switched()?;
        }
        keyspace.change(Step::Remove).await?;
        match client.json {
            true => output::json(&json!({ "server": null, "fenced": false })),
            false => {
                output::line(format_args!("the keyspace {} has no fallback, and takes writes", keyspace.name))
            }
        }
    })
}
