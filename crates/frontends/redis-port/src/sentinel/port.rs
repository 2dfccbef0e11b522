//! The port `KEYSPACE.sentinel`, for clients that insist on a server that calls itself a Sentinel.
//!
//! It gives no access to data or to the keyspace's channels, so it may be open to clients without a login, as Sentinels often are.

use redis_machine::{Error, Output, Result, Rights, Spec};

use crate::commands::catalog;
use crate::endpoints::Endpoint;
use crate::hub::Hub;
use crate::pipeline::is_subscription;
use crate::session::Session;

/// Follows the keyspace's name in `--listen`.
pub(crate) const SENTINEL_SUFFIX: &str = ".sentinel";

/// The members that have this port.
pub(super) fn endpoints(hub: &Hub) -> Vec<Endpoint> {
    hub.endpoints_of(&format!("{}{SENTINEL_SUFFIX}", hub.name))
}

/// Where clients reach this member's Sentinel, once it has advertised that.
pub(crate) fn own_endpoint(hub: &Hub) -> Option<Endpoint> {
    endpoints(hub).into_iter().find(|endpoint| endpoint.member == hub.member())
}

/// Refuses the commands that a Sentinel lacks.
pub(crate) fn admit(spec: &Spec) -> Result {
    is_served(spec).then_some(()).ok_or_else(|| {
        Error::new(format_args!("unknown command '{}': this port is a Sentinel", spec.name.replace('|', " ")))
    })
}

/// The arguments for which the user needs rights. Every channel of this port is Sentinel's, so a subscription needs none for its names.
#[inline]
pub(crate) fn checked_args<'a>(session: &Session, spec: &Spec, args: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    let is_for_events = session.sentinel.is_some()
        && is_subscription(spec)
        && session.login.rights().is_some_and(Rights::may_ask_for_master);
    if is_for_events { &args[..1] } else { args }
}

fn is_served(spec: &Spec) -> bool {
    spec.group == "sentinel"
        || matches!(spec.name, "command" | "command|count" | "command|info" | "command|list")
        || matches!(spec.name, "client" | "client|info" | "client|list")
        || matches!(spec.name, "auth" | "hello" | "quit" | "ping" | "info" | "role")
        || matches!(spec.name, "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe")
        || matches!(spec.name, "client|id" | "client|getname" | "client|setname" | "client|setinfo")
}

/// Runs a command that the keyspace's port leaves to a shard, or answers differently. Returns `false` for the other commands.
pub(crate) fn run(session: &mut Session, name: &str, args: &[&[u8]], out: &mut Output) -> Result<bool> {
    let Some(own) = &mut session.sentinel else { return Ok(false) };
    match (name, &args[1..]) {
        ("subscribe" | "psubscribe", _) if session.hub.is_cut_off(&session.shards) => {
            session.is_closing = true;
            return Err(Error::fixed("CLUSTERDOWN this member is cut off, and would learn of no failover"));
        }
        ("subscribe" | "psubscribe", names) => own.add(name, names, out)?,
        ("unsubscribe" | "punsubscribe", names) => own.remove(name, names, out),
        ("ping", [_, _, ..]) => return Err(Error::arity(name)),
        ("ping", text) if own.count() > 0 && !out.is_resp3 => {
            out.bulks([&b"pong"[..], text.first().copied().unwrap_or_default()].into_iter())
        }
        ("ping", [text]) => out.bulk(text),
        ("ping", _) => out.status("PONG"),
        ("command", _) => catalog::run_among("", args, is_served, out)?,
        ("command|count" | "command|info" | "command|list", _) => {
            catalog::run_among(&name["command|".len()..], args, is_served, out)?
        }
        ("role", _) => {
            out.array(2);
            out.field("sentinel").bulks([&session.hub.name].into_iter());
        }
        _ => return Ok(false),
    }
    Ok(true)
}
