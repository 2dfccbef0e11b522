//! `MEMORY STATS` and `MEMORY DOCTOR`, from the figures of `INFO memory`.

use redis_machine::Output;

use super::data_figures::{DataFigures, GaugeTotals, footprint, fragmentation_ratio, percentage};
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
    let active_bytes = footprint.keyspace_bytes + footprint.fragmented_bytes;
    let other_bytes = footprint.overhead_bytes() - footprint.fragmented_bytes;
    let mut sizes = vec![
        ("total.allocated", data.used_bytes),
        ("keys.count", keys),
        ("allocator.allocated", footprint.keyspace_bytes),
        ("allocator.active", active_bytes),
        ("allocator.resident", active_bytes),
        ("allocator-fragmentation.bytes", footprint.fragmented_bytes),
        ("rss-overhead.bytes", other_bytes),
        ("fragmentation.bytes", footprint.overhead_bytes()),
    ];
    let mut ratios = vec![
        ("allocator-fragmentation.ratio", fragmentation_ratio(footprint, footprint.fragmented_bytes)),
        ("allocator-rss.ratio", 1.0),
        ("rss-overhead.ratio", fragmentation_ratio(footprint, other_bytes)),
        ("fragmentation", fragmentation_ratio(footprint, footprint.overhead_bytes())),
    ];
    if let Ok(gauges) = data.gauges() {
        let dataset_bytes = data.used_bytes.saturating_sub(gauges.code_bytes());
        sizes.extend([
            ("peak.allocated", gauges.occupancy.peak_bytes),
            ("lua.caches", gauges.occupancy.script_bytes),
            ("functions.caches", gauges.occupancy.function_bytes),
            ("overhead.total", gauges.code_bytes()),
            ("keys.bytes-per-key", dataset_bytes.checked_div(keys).unwrap_or(0)),
            ("dataset.bytes", dataset_bytes),
        ]);
        ratios.extend([
            ("dataset.percentage", percentage(dataset_bytes, data.used_bytes)),
            ("peak.percentage", percentage(data.used_bytes, gauges.occupancy.peak_bytes)),
        ]);
    }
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
    let mut text = format!("The data takes {} bytes", data.used_bytes);
    if let Ok(gauges) = data.gauges() {
        text += &share_of_limit(data.used_bytes, gauges, policy);
    }
    if data.silent_shards > 0 {
        text += ".\nThat leaves out shards which did not answer";
    }
    if let Err(error) = data.gauges() {
        text += &format!(".\nThe limit is unknown: {error}");
    }
    text + ".\n`althing doctor` checks the memory and the fragmentation of every member.\n"
}

/// Continues the sentence about the data's size. Empty if there is no limit.
fn share_of_limit(used_bytes: u64, gauges: &GaugeTotals, policy: &str) -> String {
    let (limit_bytes, limit) = match gauges.maxmemory_bytes {
        bytes if bytes > 0 && bytes != gauges.limit_bytes => (bytes, "maxmemory allows"),
        _ => (gauges.limit_bytes, "the quota and the members' memory allow"),
    };
    if limit_bytes == 0 {
        return String::new();
    }
    let percent = percentage(used_bytes, limit_bytes);
    let mut text = format!(", {percent:.0} % of the {limit_bytes} that {limit}");
    if percent >= NEARLY_FULL_PERCENT {
        text += match policy {
            "noeviction" => ".\nAt that limit, writes are refused: delete keys, or raise it",
            _ => ".\nAt that limit, keys are evicted",
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use redis_machine::{Commands, Occupancy, Settings, Statistics};
    use redis_store::{Gauges, RunError, Summary};

    use super::*;

    #[test]
    fn gauges_that_one_shard_lacks_are_left_out_and_its_data_still_counts() {
        let summary = Summary {
            settings: Settings::default(),
            statistics: Statistics { used_memory: 50, ..Statistics::default() },
            quota_bytes: 0,
            out_of_memory: None,
            has_assigned_slots: false,
            has_clients: false,
            subscriptions: Commands::default(),
        };
        let replies = |data: &DataFigures| {
            let mut out = Output::new(false);
            stats(data, &mut out);
            String::from_utf8(out.bytes).unwrap() + &diagnosis(data, "noeviction")
        };
        let mut data = DataFigures::default();
        data.add(Some(&summary), Ok(Gauges { occupancy: Occupancy::default(), limit_bytes: 200 }));
        let whole = replies(&data);
        assert!(whole.contains("peak.allocated") && whole.contains("25 % of the 200"), "{whole}");

        data.add(Some(&summary), Err(RunError::Unavailable("no connection".to_owned())));
        let partial = replies(&data);
        assert!(!partial.contains("peak.allocated") && !partial.contains("lua.caches"), "{partial}");
        assert!(partial.contains("takes 100 bytes.\nThe limit is unknown: no connection."), "{partial}");
    }
}
