//! `INFO`. Connections and commands are this member's; the data is the keyspace's.

use std::fmt::Display;

use redis_machine::args::is;
use redis_machine::limits::DATABASES;
use redis_machine::{Output, Statistics, table};
use redis_store::unix_ms;
use types::NodeId;
use types::sync::lock;

use super::clients::open_clients;
use super::topology::node_id;
use crate::client::Profile;
use crate::followers::report::{FollowerReport, Report};
use crate::hub::Hub;
use crate::meter::CommandFigures;
use crate::sentinel;
use crate::session::Session;

struct Page<'a> {
    hub: &'a Hub,
    session: &'a Session,
    is_cluster: bool,
    leads: bool,
    /// The figures of the shards that this member answers for.
    shards: Vec<Statistics>,
    /// How many of those shards did not answer, and are missing from the figures.
    silent_shards: usize,
    /// Their quotas together.
    quota_bytes: u64,
    replication: Report,
    text: String,
}

type Section = fn(&mut Page<'_>);

const SECTIONS: [(&str, Section); 12] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Modules", |_| {}),
    ("Commandstats", commandstats),
    ("Errorstats", errorstats),
    ("Cluster", |page| page.add("cluster_enabled", u8::from(page.is_cluster))),
    ("Keyspace", keyspace),
];

const SENTINEL_SECTIONS: [(&str, Section); 3] =
    [("Server", server), ("Clients", clients), ("Sentinel", sentinel)];

pub(super) async fn info(session: &Session, requested: &[&[u8]], out: &mut Output) {
    let Session { hub, shards, .. } = session;
    let is_sentinel = session.sentinel.is_some();
    let (is_cluster, leads) = (shards.is_cluster(), shards.is_led_by(0, hub.member()));
    let mut page = Page {
        hub,
        session,
        is_cluster,
        leads,
        shards: Vec::new(),
        silent_shards: 0,
        quota_bytes: 0,
        replication: Report::default(),
        text: String::new(),
    };
    let is_reported = |shard: &usize| !is_sentinel && (shards.count() == 1 || hub.is_primary(shards, *shard));
    for shard in (0..shards.count()).filter(is_reported) {
        match shards.link(shard).summary(hub.own_id()).await {
            Ok(summary) => {
                page.shards.push(summary.statistics);
                page.quota_bytes = page.quota_bytes.saturating_add(summary.quota_bytes);
            }
            Err(_) => page.silent_shards += 1,
        }
    }
    let is_requested = |name: &str| requested.iter().any(|word| is(word, name));
    for &(title, write) in if is_sentinel { &SENTINEL_SECTIONS[..] } else { &SECTIONS } {
        let is_default = title != "Commandstats" && (requested.is_empty() || is_requested("default"));
        if is_default || [title, "all", "everything"].into_iter().any(is_requested) {
            if title == "Replication" {
                page.replication = Box::pin(Report::of(hub, shards)).await;
            }
            page.text += &format!("{}# {title}\r\n", if page.text.is_empty() { "" } else { "\r\n" });
            write(&mut page);
        }
    }
    out.verbatim(&page.text);
}

impl Page<'_> {
    fn add(&mut self, name: &str, value: impl Display) {
        self.text += &format!("{name}:{value}\r\n");
    }

    fn add_size(&mut self, name: &str, bytes: u64) {
        let power = bytes.checked_ilog(1024).unwrap_or(0).min(4);
        let unit = ["B", "K", "M", "G", "T"][power as usize];
        self.add(name, bytes);
        self.add(
            &format!("{name}_human"),
            format_args!(
                "{:.*}{unit}",
                if power == 0 { 0 } else { 2 },
                bytes as f64 / 1024_u64.pow(power) as f64
            ),
        );
    }

    fn total(&self, figure: impl Fn(&Statistics) -> u64) -> u64 {
        self.shards.iter().map(figure).sum()
    }
}

fn server(page: &mut Page<'_>) {
    let (hub, member) = (page.hub, NodeId(page.hub.origin.member));
    let uptime = hub.started.elapsed().as_secs();
    page.add("redis_version", redis_machine::limits::VERSION);
    page.add("althing_version", env!("CARGO_PKG_VERSION"));
    page.add("redis_mode", page.session.mode());
    page.add("os", std::env::consts::OS);
    page.add("arch_bits", usize::BITS);
    page.add("process_id", std::process::id());
    page.add("run_id", node_id(hub, member));
    page.add(
        "tcp_port",
        hub.endpoints().iter().find(|endpoint| endpoint.member == member).map_or(0, |endpoint| endpoint.port),
    );
    page.add("server_time_usec", unix_ms() * 1000);
    page.add("uptime_in_seconds", uptime);
    page.add("uptime_in_days", uptime / 86_400);
}

fn sentinel(page: &mut Page<'_>) {
    let master = sentinel::commands::master_summary(page.session);
    page.add("sentinel_masters", u8::from(master.is_some()));
    page.add("sentinel_tilt", 0);
    if let Some(master) = master {
        page.add("master0", master);
    }
}

fn clients(page: &mut Page<'_>) {
    let hub = page.hub;
    // A client that has left counts as blocked until the machine knows.
    let is_blocked = |profile: &Profile| profile.is_blocked || profile.is_paused;
    page.add("connected_clients", open_clients(hub).len());
    page.add("maxclients", hub.settings().text("maxclients"));
    page.add("blocked_clients", hub.clients().iter().filter(|client| is_blocked(&client.profile())).count());
    page.add("tracking_clients", lock(&hub.tracker).clients.len());
}

fn memory(page: &mut Page<'_>) {
    let settings = page.hub.settings();
    page.add_size("used_memory", page.total(|shard| shard.used_memory));
    page.add_size("used_memory_rss", serving::process::read().map_or(0, |process| process.resident_bytes));
    page.add("used_memory_dataset", page.total(|shard| shard.used_memory));
    page.add("number_of_cached_scripts", page.shards.first().map_or(0, |shard| shard.scripts));
    page.add("number_of_libraries", page.shards.first().map_or(0, |shard| shard.libraries));
    page.add_size("maxmemory", settings.number("maxmemory").unsigned_abs());
    page.add("maxmemory_policy", settings.text("maxmemory-policy"));
    page.add("althing_shards_not_counted", page.silent_shards);
    page.add_size("althing_quota", page.quota_bytes);
    let shards = page.hub.shards();
    let allowances = shards.links.iter().filter_map(|it| it.link.local()?.allowance_bytes());
    page.add_size("althing_memory_share", allowances.fold(0, u64::saturating_add));
    page.add("mem_not_counted_for_evict", 0);
    // Keyspaces share the process's memory, so these count them all.
    let footprint = budget::memory::footprint();
    let ratio = |extra_bytes: u64| 1.0 + extra_bytes as f64 / footprint.keyspace_bytes.max(1) as f64;
    page.add("allocator_frag_ratio", format_args!("{:.2}", ratio(footprint.fragmented_bytes)));
    page.add("allocator_frag_bytes", footprint.fragmented_bytes);
    page.add("mem_fragmentation_ratio", format_args!("{:.2}", ratio(footprint.overhead_bytes())));
    page.add("mem_fragmentation_bytes", footprint.overhead_bytes());
    page.add("active_defrag_running", u8::from(redis_store::defragmentation_counts().is_moving));
    let freeing = redis_store::freeing_counts();
    page.add("lazyfree_pending_objects", freeing.pending);
    page.add("lazyfreed_objects", freeing.freed);
}

fn persistence(page: &mut Page<'_>) {
    page.add("loading", 0);
    page.add("rdb_changes_since_last_save", page.total(|shard| shard.counters.changes));
    page.add("rdb_bgsave_in_progress", 0);
    page.add("rdb_last_save_time", unix_ms() / 1000);
    page.add("rdb_last_bgsave_status", "ok");
    page.add("aof_enabled", 1);
    page.add("aof_rewrite_in_progress", 0);
    page.add("aof_rewrite_scheduled", 0);
    page.add("aof_last_write_status", "ok");
}

fn stats(page: &mut Page<'_>) {
    let (hub, statistics) = (page.hub, &page.hub.statistics);
    let commands = statistics.commands.since_reset();
    page.add("total_connections_received", statistics.connections.get());
    page.add("total_commands_processed", commands.calls());
    page.add("instantaneous_ops_per_sec", statistics.commands_per_second.get());
    page.add("total_net_input_bytes", hub.traffic.received_bytes.get());
    page.add("total_net_output_bytes", hub.traffic.sent_bytes.get());
    page.add("rejected_connections", statistics.rejected_connections.get());
    page.add("sync_full", hub.followers.full_syncs.get());
    page.add("sync_partial_ok", hub.followers.resumptions.get());
    page.add("sync_partial_err", hub.followers.failed_resumptions.get());
    page.add("expired_keys", page.total(|shard| shard.counters.expired));
    page.add("evicted_keys", page.total(|shard| shard.counters.evicted));
    page.add("active_defrag_hits", redis_store::defragmentation_counts().moved);
    page.add("keyspace_hits", statistics.hits.get());
    page.add("keyspace_misses", statistics.misses.get());
    page.add("total_error_replies", commands.error_replies());
    let tracker = lock(&hub.tracker);
    let (keys, items) = tracker.size();
    page.add("tracking_total_keys", keys);
    page.add("tracking_total_items", items);
    page.add(
        "tracking_total_prefixes",
        tracker.clients.values().map(|options| options.prefixes.len()).sum::<usize>(),
    );
}

/// Every member takes writes, and some clients send none to a server that calls itself a replica here. So it does only if asked to,
/// or if it cannot take any.
fn replication(page: &mut Page<'_>) {
    let (hub, shards) = (page.hub, page.hub.shards());
    match hub
        .followed_master(&shards)
        .filter(|_| hub.has_option(redis_store::RedisModel::FOLLOWER_ROLE_OPTION, "replica"))
    {
        Some(master) => {
            page.add("role", "slave");
            page.add("master_host", master.host);
            page.add("master_port", master.port);
            page.add(
                "master_link_status",
                if hub.is_in_sync(&shards, 0, hub.member()) { "up" } else { "down" },
            );
            page.add("slave_read_only", 0);
        }
        None => match hub.unreached_master(&shards) {
            Some((host, port)) => {
                page.add("role", "slave");
                page.add("master_host", host);
                page.add("master_port", port);
                page.add("master_link_status", "down");
            }
            None => page.add("role", "master"),
        },
    }
    let Report { id, has_backlog, start, end, is_stale, followers } = std::mem::take(&mut page.replication);
    page.add("connected_slaves", followers.len());
    for (number, follower) in followers.iter().enumerate() {
        let FollowerReport { host, port, acknowledged, .. } = follower;
        let state = if follower.is_online { "online" } else { "send_bulk" };
        let lag = follower.silence.as_secs();
        let behind = follower.behind_bytes.map_or(-1, i128::from);
        page.add(
            &format!("slave{number}"),
            format_args!(
                "ip={host},port={port},state={state},offset={acknowledged},lag={lag},behind={behind}"
            ),
        );
    }
    page.add("master_replid", id.unwrap_or_else(|| "0".repeat(40)));
    page.add("master_repl_offset", end);
    page.add("repl_backlog_active", u8::from(has_backlog));
    page.add("repl_backlog_first_byte_offset", if has_backlog { start + 1 } else { 0 });
    page.add("repl_backlog_histlen", end - start);
    page.add("althing_repl_offset_stale", u8::from(is_stale));
    page.add("althing_leader", u8::from(page.leads));
}

fn cpu(page: &mut Page<'_>) {
    // The member measures only the sum of user and system time.
    page.add("used_cpu_sys", "0.000000");
    page.add(
        "used_cpu_user",
        format_args!("{:.6}", serving::process::read().map_or(0.0, |process| process.cpu_seconds)),
    );
}

fn commandstats(page: &mut Page<'_>) {
    let commands = page.hub.statistics.commands.since_reset();
    for spec in table().specs() {
        let CommandFigures { calls, rejected, failed, time } = commands.of(spec);
        let microseconds = time.as_micros();
        if calls + rejected > 0 {
            let mean = microseconds as f64 / calls.max(1) as f64;
            let figures = format!(
                "calls={calls},usec={microseconds},usec_per_call={mean:.2},rejected_calls={rejected},failed_calls={failed}"
            );
            page.add(&format!("cmdstat_{}", spec.name), figures);
        }
    }
}

fn errorstats(page: &mut Page<'_>) {
    for (code, count) in page.hub.statistics.commands.since_reset().errors() {
        page.add(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn keyspace(page: &mut Page<'_>) {
    for db in 0..DATABASES {
        let (keys, expiring) =
            (page.total(|shard| shard.keys[db].0 as u64), page.total(|shard| shard.keys[db].1 as u64));
        if keys > 0 {
            page.add(&format!("db{db}"), format_args!("keys={keys},expires={expiring},avg_ttl=0"));
        }
    }
}
