//! Commands about the caller's own connection.

use redis_machine::args::{Keyword, database_index};
use redis_machine::{Error, Output, Result, excerpt};

use crate::access::Grant;
use crate::greeting::{self, Hello, label};
use crate::session::{ReplyMode, Session};

async fn log_in(session: &mut Session, name: Option<&[u8]>, password: &[u8]) -> Result {
    session.login.log_in(&session.hub, name, password).await?;
    session.client.profile().user = session.login.user();
    Ok(())
}

pub(super) async fn auth(session: &mut Session, args: &[&[u8]], out: &mut Output) -> Result {
    match args[1..] {
        [password] => log_in(session, None, password).await?,
        [name, password] => log_in(session, Some(name), password).await?,
        _ => return Err(Error::SYNTAX),
    }
    out.ok();
    Ok(())
}

pub(super) async fn hello(session: &mut Session, args: &[&[u8]], out: &mut Output) -> Result {
    let Hello { is_resp3, credentials, name } = Hello::parse(args, out.is_resp3)?;
    if let Some((user, password)) = credentials {
        log_in(session, Some(user), password).await?;
    }
    if session.login.grant == Grant::Nothing {
        return Err(greeting::NOT_LOGGED_IN);
    }
    if let Some(name) = name {
        session.client.profile().name = name;
    }
    (session.out.is_resp3, out.is_resp3) = (is_resp3, is_resp3);
    greeting::describe_server(
        out,
        redis_machine::limits::VERSION,
        session.client.id,
        session.mode(),
        if session.hub.is_replaced() { "replica" } else { "master" },
    );
    Ok(())
}

pub(super) fn run(session: &mut Session, name: &str, args: &[&[u8]], out: &mut Output) -> Result {
    match name {
        "client|id" => out.count(session.client.id as usize),
        "client|getname" => {
            out.optional(Some(session.client.profile().name.as_bytes()).filter(|name| !name.is_empty()))
        }
        "acl|whoami" => out.text(&session.login.user()),
        _ => {
            change(session, name, args)?;
            out.ok();
        }
    }
    Ok(())
}

fn change(session: &mut Session, name: &str, args: &[&[u8]]) -> Result {
    let option = Keyword::new(args.get(2).copied().unwrap_or_default());
    match (name, option.as_str()) {
        ("quit", _) => {
            session.is_closing = true;
            session.client.close();
        }
        ("select", _) => match database_index(args[1])? {
            1.. if session.shards.is_cluster() => {
                return Err(Error::new("SELECT is not allowed in cluster mode"));
            }
            db => session.db = db,
        },
        ("monitor", _) => session.hub.set_monitor(&session.client, true),
        ("readonly" | "readwrite" | "asking", _) if !session.shards.is_cluster() => {
            return Err(Error::new("This instance has cluster support disabled"));
        }
        ("readonly" | "readwrite", _) => session.reads_any_shard = name == "readonly",
        // No reply is ever `ASK`, and no client is evicted for its memory, so these are always in force.
        ("asking", _) | ("client|no-evict", "on" | "off") => {}
        ("client|no-touch", choice @ ("on" | "off")) => session.skips_touch = choice == "on",
        ("client|capa", _) => {} // it only says what the client could understand
        ("client|setname", _) => session.client.profile().name = label(args[2], "Client names")?,
        ("client|setinfo", "lib-name") => session.client.profile().library[0] = label(args[3], "lib-name")?,
        ("client|setinfo", "lib-ver") => session.client.profile().library[1] = label(args[3], "lib-ver")?,
        ("client|setinfo", _) => {
            return Err(Error::new(format_args!("Unrecognized option '{}'", excerpt(args[2]))));
        }
        ("client|reply", "on") => {
            session.reply_mode = ReplyMode::On;
            session.is_muted = session.has_dropped_write;
        }
        ("client|reply", "skip") if session.reply_mode == ReplyMode::Off => {}
        ("client|reply", "skip") => (session.reply_mode, session.is_muted) = (ReplyMode::SkipNext, true),
        ("client|reply", "off") => (session.reply_mode, session.is_muted) = (ReplyMode::Off, true),
        _ => return Err(Error::SYNTAX),
    }
    Ok(())
}
