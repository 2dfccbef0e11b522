//! The slow log, and the commands that have nothing to do here.

use redis_machine::{Error, Output, Result, parse_i64};
use types::sync::lock;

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
        // Settings are stored as they are set.
        "config|rewrite" => out.ok(),
        _ => return Err(Error::new("Command not allowed here")),
    }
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
