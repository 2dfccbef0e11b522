//! The commands that concern a connection or this member. Their names and arities are in the machine's table.

mod acl;
mod caching;
pub(crate) mod catalog;
mod client_filters;
mod clients;
mod cluster_nodes;
pub(crate) mod config;
mod connection;
mod data_figures;
pub(crate) mod download;
mod info;
mod latency;
mod memory;
mod persistence;
mod replication;
mod server;
pub(crate) mod topology;

use redis_machine::{Output, Result, table};

use crate::session::Session;
use crate::{followers, sentinel};

/// Runs a command that has been admitted, and writes its reply.
pub(crate) async fn run(session: &mut Session, args: &[&[u8]], out: &mut Output) {
    if let Err(error) = dispatch(session, args, out).await {
        out.bytes.clear();
        out.error(&error);
    }
}

async fn dispatch(session: &mut Session, args: &[&[u8]], out: &mut Output) -> Result {
    let spec = table().resolve(args)?;
    // The user's rights may have changed since the command was queued in a transaction.
    session.login.grant.check(spec, sentinel::port::checked_args(session, spec, args))?;
    let name = spec.name;
    if sentinel::port::run(session, name, args, out)? {
        return Ok(());
    }
    match name.split_once('|').unwrap_or((name, "")) {
        (command, "help") => catalog::help(command, out),
        ("replconf", _) => followers::replconf(session, args, out)?,
        ("sync", _) => Box::pin(followers::sync(session)).await?,
        ("psync", _) => Box::pin(followers::psync(session, args, out)).await?,
        ("wait", _) => Box::pin(followers::report::wait(session, args, out)).await?,
        ("role", _) => Box::pin(replication::role(&session.hub, out)).await,
        ("auth", _) => connection::auth(session, args, out).await?,
        ("hello", _) => connection::hello(session, args, out).await?,
        ("info", _) => info::info(session, &args[1..], out).await,
        ("config", "get") => config::get(session, &args[2..], out).await?,
        ("memory", subcommand) => Box::pin(memory::run(session, subcommand, out)).await,
        ("save" | "bgsave" | "bgrewriteaof" | "lastsave" | "waitaof", _) => {
            persistence::run(&session.hub, name, args, out)?
        }
        ("monitor", _) => {
            connection::run(session, name, args, out)?;
            session.hub.update_script_monitoring().await;
        }
        ("command", subcommand) => catalog::run(subcommand, args, out)?,
        ("latency", subcommand) => latency::run(&session.hub.statistics, subcommand, &args[2..], out),
        ("acl", "cat") => catalog::list_categories(&args[2..], out)?,
        ("acl", "users") => out.bulks(session.login.user_names()?.iter().map(String::as_bytes)),
        ("acl", subcommand) if subcommand != "whoami" => {
            let result = Box::pin(acl::run(session, subcommand, args, out)).await;
            // Only the close can tell this client that its change may be missing.
            session.is_closing |=
                result.is_err() && session.is_muted && matches!(subcommand, "setuser" | "deluser");
            result?
        }
        ("cluster", subcommand) => topology::cluster(&session.hub, &session.shards, subcommand, args, out)?,
        ("sentinel", subcommand) => sentinel::commands::run(session, subcommand, args, out)?,
        ("client", subcommand @ ("tracking" | "trackinginfo" | "caching" | "getredir")) => {
            caching::run(session, subcommand, args, out)?;
            if subcommand == "tracking" {
                caching::confirm_tracking(session).await;
            }
        }
        ("client", "unblock") => out.flag(Box::pin(clients::unblock(&session.hub, &args[2..])).await?),
        ("client", subcommand @ ("list" | "info" | "kill" | "pause" | "unpause")) => {
            clients::run(session, subcommand, args, out)?
        }
        ("client" | "acl" | "select" | "quit" | "readonly" | "readwrite" | "asking", _) => {
            connection::run(session, name, args, out)?
        }
        _ => server::run(&session.hub, name, args, out)?,
    }
    Ok(())
}
