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

use api_types::rdb::{FALLBACK_CUT_OFF, cut_off_path};
use client::Client;
use client::api::unless_not_found;
use futures_util::future::LocalBoxFuture;
use redis_machine::fallback::{LinkState, Step};
use report::failure::{self, Failure, Outcome};
use report::output;
use serde_json::json;

use self::keyspace::Keyspace;
pub use self::remote::Access;
pub use self::set::set;
pub use self::switch::switch;
use super::Target;
pub use crate::endpoint::Login;

/// As `althing compare` exits when the sides differ.
const NOT_CURRENT: u8 = 3;

/// Says whether the fallback has confirmed every write so far, also by the exit code.
///
/// # Errors
/// The keyspace has none, or does not answer.
pub fn status(client: &Client) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        let conditions = restore::cut_off_from(client, Target::name(client)).await?;
        if let Some(condition) = conditions.iter().find(|condition| condition.name == FALLBACK_CUT_OFF) {
            if client.json {
                output::json(&json!({ "current": false, "cut_off": true, "detail": condition.cause }))?;
            } else {
                output::line(format_args!("{}\n{}", condition.cause, condition.advice))?;
            }
            return failure::exit_with(NOT_CURRENT);
        }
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
        if is_current { Ok(()) } else { failure::exit_with(NOT_CURRENT) }
    })
}

/// Forgets the fallback, which keeps its data. Only with `reopens` does it end the fence of a switch.
///
/// # Errors
/// The keyspace is fenced, or does not answer.
pub fn remove(client: &Client, reopens: bool) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        // A keyspace that was deleted has left only the cluster's record of its fallback.
        if Target::find(client).await?.is_none() && give_up(client).await? {
            return match client.json {
                true => output::json(&json!({ "server": null, "fenced": false })),
                false => output::line(format_args!(
                    "the deleted keyspace {} has no fallback",
                    Target::name(client)
                )),
            };
        }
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

/// Forgets a fallback that is cut off. Returns `false` if there is none.
async fn give_up(client: &Client) -> Result<bool, Failure> {
    let (cluster, path) = (client.in_keyspace(keyspaces::DEFAULT), cut_off_path(Target::name(client)));
    let answer = cluster.api_send::<serde_json::Value>(http::Method::DELETE, &path, &()).await;
    Ok(unless_not_found(answer)?.is_some())
}
