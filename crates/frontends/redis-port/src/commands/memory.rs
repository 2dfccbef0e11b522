//! `MEMORY STATS` and `MEMORY DOCTOR`, from the figures of `INFO memory`.

use redis_machine::Output;

use super::data_figures::{DataFigures, footprint, fragmentation_ratio, percentage};
use crate::session::Session;

/// From this share of a limit on, `MEMORY DOCTOR` mentions it.
const NEARLY_FULL_PERCENT: f64 = 90.0;

/// Redis' buffers and tables, which a keyspace does not have or does not count.
const UNCOUNTED: [&str; 11] = [
    "startup.allocated",
    "replication.backlog",
    "clients.slaves",
    "clients.normal",
    "cluster.links",
    "aof.buffer",
    "overhead.db.hashtable.lut",
    "overhead.db.hashtable.rehashing",
    "db.dict.rehashing.count",
    "allocator.muzzy",
    "allocator-rss.bytes",
];

pub(super) async fn run(session: &Session, subcommand: &str, out: &mut Output) {
    let data = DataFigures::gather(&session.hub, &session.shards).await;
    match subcommand {
        "stats" => stats(&data, out),
        _ => out.verbatim(&diagnosis(&data, session.hub.settings().text("maxmemory-policy"))),
    }
}

fn stats(data: &DataFigures, out: &mut Output) {
    let (footprint, keys) = (footprint(), data.key_count() as u64);
    let dataset_bytes = data.used_bytes.saturating_sub(data.code_bytes());
    let active_bytes = footprint.keyspace_bytes + footprint.fragmented_bytes;
    let other_bytes = footprint.overhead_bytes() - footprint.fragmented_bytes;
    let sizes = [
        ("peak.allocated", data.occupancy.peak_bytes),
        ("total.allocated", data.used_bytes),
        ("lua.caches", data.occupancy.script_bytes),
        ("functions.caches", data.occupancy.function_bytes),
        ("overhead.total", data.code_bytes()),
        ("keys.count", keys),
        ("keys.bytes-per-key", dataset_bytes.checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", dataset_bytes),
        ("allocator.allocated", footprint.keyspace_bytes),
        ("allocator.active", active_bytes),
        ("allocator.resident", active_bytes),
        ("allocator-fragmentation.bytes", footprint.fragmented_bytes),
        ("rss-overhead.bytes", other_bytes),
        ("fragmentation.bytes", footprint.overhead_bytes()),
    ];
    let ratios = [
        ("dataset.percentage", percentage(dataset_bytes, data.used_bytes)),
        ("peak.percentage", percentage(data.used_bytes, data.occupancy.peak_bytes)),
        ("allocator-fragmentation.ratio", fragmentation_ratio(footprint, footprint.fragmented_bytes)),
        ("allocator-rss.ratio", 1.0),
        ("rss-overhead.ratio", fragmentation_ratio(footprint, other_bytes)),
        ("fragmentation", fragmentation_ratio(footprint, footprint.overhead_bytes())),
    ];
    let databases = Vec::from_iter(data.keys.iter().enumerate().filter(|(_, (keys, _))| *keys > 0));
    out.map(sizes.len() + UNCOUNTED.len() + ratios.len() + databases.len());
    sizes.into_iter().for_each(|(name, size)| out.field(name).count(size as usize));
    UNCOUNTED.into_iter().for_each(|name| out.field(name).count(0));
    ratios.into_iter().for_each(|(name, ratio)| out.field(name).double(ratio));
    for (db, _) in databases {
        out.field(&format!("db.{db}")).map(2);
        out.field("overhead.hashtable.main").count(0);
        out.field("overhead.hashtable.expires").count(0);
    }
}

fn diagnosis(data: &DataFigures, policy: &str) -> String {
    let (limit_bytes, limit) = match data.maxmemory_bytes {
        bytes if bytes > 0 && bytes != data.limit_bytes => (bytes, "maxmemory allows"),
        _ => (data.limit_bytes, "the quota and the members' memory allow"),
    };
    let mut text = format!("The data takes {} bytes", data.used_bytes);
    if limit_bytes > 0 {
        let percent = percentage(data.used_bytes, limit_bytes);
        text += &format!(", {percent:.0} % of the {limit_bytes} that {limit}");
        if percent >= NEARLY_FULL_PERCENT {
            text += match policy {
                "noeviction" => ".\nAt that limit, writes are refused: delete keys, or raise it",
                _ => ".\nAt that limit, keys are evicted",
            };
        }
    }
    if data.silent_shards > 0 {
        text += ".\nThat leaves out shards which did not answer";
    }
    text + ".\n`althing doctor` checks the memory and the fragmentation of every member.\n"
}
