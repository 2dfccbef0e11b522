//! The slow log, `ROLE`, and Redis' commands for persistence, whose work the replicated log has always done already.

use redis_machine::args::integer;
use redis_machine::{Error, Output, Result, parse_i64};
use redis_store::unix_ms;
use types::sync::lock;

use crate::followers::report::Report;
use crate::hub::Hub;

pub(super) fn run(hub: &Hub, name: &str, args: &[&[u8]], out: &mut Output) -> Result {
    match name {
        "slowlog|get" => slowlog_get(hub, args, out)?,
        "slowlog|len" => out.count(lock(&hub.statistics.slow_log).entries.len()),
        "slowlog|reset" => {
            lock(&hub.statistics.slow_log).entries.clear();
            out.ok();
        }
        "module|list" => out.array(0),
        "waitaof" => wait_for_disks(hub, args, out)?,
        "lastsave" => out.integer(unix_ms() / 1000),
        "bgsave"
            if !matches!(args[1..], [] | [_])
                || args.get(1).is_some_and(|word| !redis_machine::args::is(word, "schedule")) =>
        {
            return Err(Error::SYNTAX);
        }
        "bgsave" => out.status("Background saving started"),
        "bgrewriteaof" => out.status("Background append only file rewriting started"),
        "save" | "config|rewrite" => out.ok(),
        _ => return Err(Error::new("Command not allowed here")),
    }
    Ok(())
}

/// Sentinel's clients check that a server has the role that they were told.
pub(super) async fn role(hub: &Hub, out: &mut Output) {
    let shards = hub.shards();
    let report = Report::of(hub, &shards).await;
    let Some(master) = hub.followed_master(&shards) else {
        if let Some((host, port)) = hub.unreached_master(&shards) {
            out.array(5);
            out.field("slave").field(&host).count(port.into());
            out.field("connect").integer(-1);
            return;
        }
        out.array(3);
        out.field("master").count(report.end as usize);
        let online = Vec::from_iter(report.followers.iter().filter(|it| it.is_online));
        out.array(online.len());
        for follower in online {
            out.bulks(
                [follower.host.clone(), follower.port.to_string(), follower.acknowledged.to_string()].iter(),
            );
        }
        return;
    };
    out.array(5);
    out.field("slave").field(&master.host).count(master.port.into());
    out.field(if hub.is_in_sync(&shards, 0, hub.member()) { "connected" } else { "connect" })
        .count(report.end as usize);
}

/// Every acknowledged write is on the disks of a majority already, unless the keyspace never waits for them.
fn wait_for_disks(hub: &Hub, args: &[&[u8]], out: &mut Output) -> Result {
    let (local, _replicas) = (integer(args[1])?, integer(args[2])?);
    if integer(args[3])? < 0 {
        return Err(Error::new("timeout is negative"));
    }
    let catalog = hub.keyspaces.catalog();
    let durability =
        catalog.keyspace(&hub.name).and_then(|it| it.options.get(redis_store::RedisModel::DURABILITY_OPTION));
    let syncs = durability.is_none_or(|it| it == "disk");
    if local > 0 && !syncs {
        return Err(Error::new("WAITAOF cannot be used when numlocal is set but appendonly is disabled."));
    }
    out.array(2);
    out.flag(syncs);
    out.count(if syncs { hub.shards().link(0).leadership().voters as usize / 2 } else { 0 });
    Ok(())
}

fn slowlog_get(hub: &Hub, args: &[&[u8]], out: &mut Output) -> Result {
    let count = match args.get(2).map(|count| parse_i64(count)) {
        None => 10,
        Some(Some(count @ -1..)) => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) => return Err(Error::new("count should be greater than or equal to -1")),
    };
    let log = lock(&hub.statistics.slow_log);
    out.array(log.entries.len().min(count));
    for entry in log.entries.iter().take(count) {
        out.array(6);
        out.count(entry.id as usize);
        out.integer(entry.unix_seconds);
        out.count(entry.microseconds as usize);
        out.bulks(entry.arguments.iter().map(Vec::as_slice));
        out.text(&entry.address.to_string());
        out.text(&entry.client_name);
    }
    Ok(())
}
