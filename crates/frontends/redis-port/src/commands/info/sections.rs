//! The fields of `INFO` that have a value.

use budget::memory::Footprint;
use redis_machine::table;
use redis_store::{Feed, unix_ms};
use types::sync::lock;

use super::Page;
use crate::client_counts::Counted;
use crate::commands::data_figures::{GaugeTotals, footprint, fragmentation_ratio, percentage};
use crate::commands::persistence::{Durability, last_save_time};
use crate::commands::replication::{Standing, shown_offset};
use crate::commands::topology::node_id;
use crate::followers::report::{FollowerReport, Report};
use crate::meter::CommandFigures;
use crate::sentinel;

/// Redis' clock for eviction counts seconds in 24 bits.
const LRU_CLOCK_MASK: i64 = (1 << 24) - 1;

pub(super) fn server(page: &mut Page<'_>) {
    let (hub, now_ms) = (page.hub, unix_ms());
    let uptime = hub.started.elapsed().as_secs();
    page.add("redis_version", redis_machine::limits::VERSION);
    page.add("althing_version", env!("CARGO_PKG_VERSION"));
    page.add("redis_mode", page.session.mode());
    page.add("server_mode", page.session.mode());
    page.add("os", std::env::consts::OS);
    page.add("arch_bits", usize::BITS);
    page.add("process_id", std::process::id());
    page.add("run_id", node_id(hub, hub.member()));
    let own =
        if page.session.sentinel.is_some() { sentinel::port::own_endpoint(hub) } else { hub.own_endpoint() };
    page.add("tcp_port", own.map_or(0, |own| own.port));
    page.add("server_time_usec", now_ms * 1000);
    page.add("uptime_in_seconds", uptime);
    page.add("uptime_in_days", uptime / 86_400);
    page.add("lru_clock", (now_ms / 1000) & LRU_CLOCK_MASK);
}

pub(super) fn sentinel(page: &mut Page<'_>) {
    let master = sentinel::commands::master_summary(page.session);
    page.add("sentinel_masters", u8::from(master.is_some()));
    if let Some(master) = master {
        page.add("master0", master);
    }
}

pub(super) fn clients(page: &mut Page<'_>) {
    let (hub, counts) = (page.hub, &page.hub.client_counts);
    page.add("connected_clients", counts.open());
    page.add("maxclients", hub.settings().text("maxclients"));
    page.add("blocked_clients", counts.of(Counted::Blocked));
    page.add("tracking_clients", lock(&hub.tracker).clients.len());
    page.add("pubsub_clients", counts.of(Counted::Subscribed));
    page.add("watching_clients", counts.of(Counted::Watching));
    page.add("clients_in_timeout_table", counts.of(Counted::BlockedWithTimeout));
    if let Ok(GaugeTotals { occupancy, .. }) = page.data.gauges() {
        page.add("total_watched_keys", occupancy.watched_keys);
        page.add("total_blocking_keys", occupancy.blocking_keys);
    }
    let now = tokio::time::Instant::now();
    let pause = hub.pause.borrow().filter(|pause| pause.until > now);
    page.add("paused_reason", pause.map_or("none", |_| "client_pause"));
    page.add("paused_actions", pause.map_or("none", |it| if it.includes_reads { "all" } else { "write" }));
    page.add("paused_timeout_milliseconds", pause.map_or(0, |pause| (pause.until - now).as_millis()));
}

pub(super) fn memory(page: &mut Page<'_>) {
    let (data, shards) = (page.data, &page.session.shards);
    let footprint = footprint();
    page.add_size("used_memory", data.used_bytes);
    page.add_size("used_memory_rss", footprint.resident_bytes);
    match data.gauges() {
        Ok(gauges) => gauged_memory(page, gauges),
        Err(error) => page.add("althing_shard_error", error.to_string().replace(char::is_control, " ")),
    }
    page.add("maxmemory_policy", page.hub.settings().text("maxmemory-policy"));
    page.add("number_of_cached_scripts", data.scripts);
    page.add("number_of_libraries", data.libraries);
    page.add("althing_shards_not_counted", data.silent_shards);
    page.add_size("althing_quota", data.quota_bytes);
    let allowances = shards.links.iter().filter_map(|it| it.link.local()?.allowance_bytes());
    page.add_size("althing_memory_share", allowances.fold(0, u64::saturating_add));
    let backlogs = shards.links.iter().filter_map(|it| Feed::of(&page.hub.keyspaces, &it.link)?.span());
    let backlog_bytes: u64 = backlogs.map(|span| span.offsets.end - span.offsets.start).sum();
    page.add("mem_replication_backlog", backlog_bytes);
    page.add("mem_total_replication_buffers", backlog_bytes);
    process_memory(page, footprint);
}

fn gauged_memory(page: &mut Page<'_>, gauges: &GaugeTotals) {
    let (used, occupancy) = (page.data.used_bytes, &gauges.occupancy);
    let dataset = used.saturating_sub(gauges.code_bytes());
    page.add_size("used_memory_peak", occupancy.peak_bytes);
    page.add("used_memory_peak_perc", format_args!("{:.2}%", percentage(used, occupancy.peak_bytes)));
    page.add("used_memory_overhead", gauges.code_bytes());
    page.add("used_memory_dataset", dataset);
    page.add("used_memory_dataset_perc", format_args!("{:.2}%", percentage(dataset, used)));
    page.add("used_memory_scripts_eval", occupancy.script_bytes);
    page.add("used_memory_functions", occupancy.function_bytes);
    page.add_size("used_memory_scripts", gauges.code_bytes());
    page.add("number_of_functions", occupancy.functions);
    // Dashboards compare `used_memory` with one of these two.
    page.add_size("total_system_memory", gauges.limit_bytes);
    page.add_size("maxmemory", gauges.maxmemory_bytes);
}

/// Keyspaces share the process's memory, so these count them all.
fn process_memory(page: &mut Page<'_>, footprint: Footprint) {
    let active_bytes = footprint.keyspace_bytes + footprint.fragmented_bytes;
    let other_bytes = footprint.overhead_bytes() - footprint.fragmented_bytes;
    page.add("allocator_allocated", footprint.keyspace_bytes);
    page.add("allocator_active", active_bytes);
    page.add("allocator_resident", active_bytes);
    page.add_ratio("allocator_frag_ratio", fragmentation_ratio(footprint, footprint.fragmented_bytes));
    page.add("allocator_frag_bytes", footprint.fragmented_bytes);
    page.add_ratio("rss_overhead_ratio", fragmentation_ratio(footprint, other_bytes));
    page.add("rss_overhead_bytes", other_bytes);
    page.add_ratio("mem_fragmentation_ratio", fragmentation_ratio(footprint, footprint.overhead_bytes()));
    page.add("mem_fragmentation_bytes", footprint.overhead_bytes());
    page.add("active_defrag_running", u8::from(redis_store::defragmentation_counts().is_moving));
    let freeing = redis_store::freeing_counts();
    page.add("lazyfree_pending_objects", freeing.pending);
    page.add("lazyfreed_objects", freeing.freed);
}

pub(super) fn persistence(page: &mut Page<'_>) {
    let durability = Durability::of(page.hub);
    page.add("rdb_changes_since_last_save", page.data.counters.changes);
    page.add("rdb_last_save_time", last_save_time(page.hub, durability));
    page.add("aof_enabled", u8::from(durability != Durability::None));
}

pub(super) fn stats(page: &mut Page<'_>) {
    let (hub, data, statistics) = (page.hub, page.data, &page.hub.statistics);
    let commands = statistics.commands.sums_since_reset();
    page.add("total_connections_received", statistics.connections.get());
    page.add("total_commands_processed", commands.calls());
    page.add("instantaneous_ops_per_sec", statistics.commands_per_second.get());
    page.add("total_net_input_bytes", hub.traffic.received_bytes.get());
    page.add("total_net_output_bytes", hub.traffic.sent_bytes.get());
    page.add_ratio("instantaneous_input_kbps", statistics.received_bytes_per_second.get() as f64 / 1024.0);
    page.add_ratio("instantaneous_output_kbps", statistics.sent_bytes_per_second.get() as f64 / 1024.0);
    page.add("rejected_connections", statistics.rejected_connections.get());
    page.add("sync_full", hub.followers.full_syncs.get());
    page.add("sync_partial_ok", hub.followers.resumptions.get());
    page.add("sync_partial_err", hub.followers.failed_resumptions.get());
    page.add("expired_keys", data.counters.expired);
    page.add("evicted_keys", data.counters.evicted);
    page.add("active_defrag_hits", redis_store::defragmentation_counts().moved);
    page.add("keyspace_hits", statistics.hits.get());
    page.add("keyspace_misses", statistics.misses.get());
    if let Ok(GaugeTotals { occupancy, .. }) = data.gauges() {
        page.add("expired_subkeys", occupancy.expired_fields);
        page.add("expired_fields", occupancy.expired_fields);
        page.add("evicted_scripts", occupancy.evicted_scripts);
        page.add("pubsub_channels", occupancy.channels);
        page.add("pubsub_patterns", occupancy.patterns);
        page.add("pubsubshard_channels", occupancy.shard_channels);
    }
    page.add("total_error_replies", commands.error_replies());
    page.add("client_output_buffer_limit_disconnections", hub.client_counts.too_slow.get());
    let denials = &statistics.commands.denials;
    page.add("acl_access_denied_auth", denials.logins.get());
    page.add("acl_access_denied_cmd", denials.commands.get());
    page.add("acl_access_denied_key", denials.keys.get());
    page.add("acl_access_denied_channel", denials.channels.get());
    let tracked = lock(&hub.tracker).size();
    page.add("tracking_total_keys", tracked.keys);
    page.add("tracking_total_items", tracked.items);
    page.add("tracking_total_prefixes", tracked.prefixes);
}

pub(super) fn replication(page: &mut Page<'_>) {
    let (hub, shards) = (page.hub, &page.session.shards);
    let Report { id, has_backlog, start, end, is_stale, followers } = page.replication;
    let offset = shown_offset(page.replication, shards);
    let mut members = Vec::new();
    match Standing::for_info(hub, shards) {
        Standing::Master { replicas } => {
            page.add("role", "master");
            members = replicas;
        }
        Standing::Replica { master, is_in_sync } => replica(page, &master.host, master.port, is_in_sync),
        Standing::Unlinked { host, port } => replica(page, &host, port, false),
    }
    page.add("connected_slaves", followers.len() + members.len());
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
    // A read at a member has every acknowledged write, so no client can find it behind.
    for (number, member) in (followers.len()..).zip(members) {
        page.add(
            &format!("slave{number}"),
            format_args!("ip={},port={},state=online,offset={offset},lag=0", member.host, member.port),
        );
    }
    page.add("master_replid", format_args!("{:0>40}", id.as_deref().unwrap_or_default()));
    page.add("master_repl_offset", offset);
    page.add("repl_backlog_active", u8::from(*has_backlog));
    page.add("repl_backlog_first_byte_offset", if *has_backlog { start + 1 } else { 0 });
    page.add("repl_backlog_histlen", end - start);
    page.add("althing_repl_offset_stale", u8::from(*is_stale));
    page.add("althing_leader", u8::from(shards.is_led_by(0, hub.member())));
}

/// The fields that Redis has only as a replica.
fn replica(page: &mut Page<'_>, host: &str, port: u16, is_linked: bool) {
    let offset = shown_offset(page.replication, &page.session.shards);
    page.add("role", "slave");
    page.add("master_host", host);
    page.add("master_port", port);
    page.add("master_link_status", if is_linked { "up" } else { "down" });
    page.add("master_last_io_seconds_ago", if is_linked { 0 } else { -1 });
    page.add("master_sync_in_progress", 0);
    page.add("slave_read_repl_offset", offset);
    page.add("slave_repl_offset", offset);
    page.add("slave_priority", 100);
    page.add("slave_read_only", 0);
    page.add("replica_announced", 1);
}

pub(super) fn cpu(page: &mut Page<'_>) {
    let process = serving::process::recent();
    page.add("used_cpu_sys", format_args!("{:.6}", process.system_cpu_seconds));
    page.add("used_cpu_user", format_args!("{:.6}", process.user_cpu_seconds()));
}

pub(super) fn commandstats(page: &mut Page<'_>) {
    let commands = page.hub.statistics.commands.since_reset();
    for spec in table().specs() {
        let CommandFigures { calls, rejected, failed, time } = commands.of(spec);
        let microseconds = time.as_micros();
        if calls + rejected > 0 {
            let mean = microseconds as f64 / calls.max(1) as f64;
            let figures = format!(
                "calls={calls},usec={microseconds},usec_per_call={mean:.2},rejected_calls={rejected},failed_calls={failed}"
            );
            page.add_line("cmdstat_", spec.name, &figures);
        }
    }
}

pub(super) fn errorstats(page: &mut Page<'_>) {
    for (code, count) in page.hub.statistics.commands.sums_since_reset().errors() {
        page.add_line("errorstat_", code, &format_args!("count={count}"));
    }
}

pub(super) fn latencystats(page: &mut Page<'_>) {
    let commands = page.hub.statistics.commands.since_reset();
    for spec in table().specs() {
        if let Some(totals) = commands.timed(spec) {
            let [p50, p99, p999] = [500, 990, 999].map(|rank| totals.permille(rank).as_secs_f64() * 1e6);
            let figures = format!("p50={p50:.3},p99={p99:.3},p99.9={p999:.3}");
            page.add_line("latency_percentiles_usec_", spec.name, &figures);
        }
    }
}

pub(super) fn cluster(page: &mut Page<'_>) {
    page.add("cluster_enabled", u8::from(page.session.shards.is_cluster()));
}

pub(super) fn keyspace(page: &mut Page<'_>) {
    for (db, (keys, expiring)) in page.data.keys.into_iter().enumerate().filter(|(_, (keys, _))| *keys > 0) {
        page.add(&format!("db{db}"), format_args!("keys={keys},expires={expiring},avg_ttl=0"));
    }
}
