//! `mntr`: those of ZooKeeper's series that have a counterpart here.

use std::fmt::Display;

use ::metrics::HistogramSnapshot;

use super::{VERSION, lines, mode};
use crate::service::Service;

/// The default of ZooKeeper's `fsync.warningthresholdms`.
const SLOW_SYNC_SECONDS: f64 = 1.0;

pub(super) fn report(service: &Service) -> String {
    [clients(service), replication(service), followers(service), descriptors().unwrap_or_default()].concat()
}

fn clients(service: &Service) -> String {
    let (counts, counters) = (service.store.replica().statistics(), &service.counters);
    let (mean_ms, max_ms) = counters.latency_ms();
    let fields: &[(&str, &dyn Display)] = &[
        ("zk_version", &VERSION),
        ("zk_server_state", &mode(service)),
        ("zk_avg_latency", &format!("{mean_ms:.4}")),
        ("zk_max_latency", &max_ms),
        ("zk_min_latency", &0),
        ("zk_packets_received", &counters.received()),
        ("zk_packets_sent", &counters.sent.get()),
        ("zk_num_alive_connections", &counts.connections),
        ("zk_outstanding_requests", &service.store.node().metrics().proposals_pending.get()),
        ("zk_znode_count", &counts.nodes),
        ("zk_watch_count", &counts.watches),
        ("zk_ephemerals_count", &counts.ephemerals),
        ("zk_approximate_data_size", &counts.size_bytes),
        ("zk_global_sessions", &counts.sessions),
        ("zk_local_sessions", &0),
        ("zk_stale_sessions_expired", &counts.sessions_expired),
        ("zk_uptime", &service.store.uptime().as_millis()),
        ("zk_bytes_received_count", &counters.bytes_received.get()),
        ("zk_response_bytes", &counters.bytes_sent.get()),
        (
            "zk_connection_request_count",
            &(counters.ended.get() + counters.rejected.get() + counts.connections as u64),
        ),
        ("zk_connection_drop_count", &counters.ended.get()),
        ("zk_connection_rejected", &counters.rejected.get()),
        ("zk_auth_failed_count", &counters.auth_failed.get()),
    ];
    lines(fields, "\t") + &summary("updatelatency", &counters.write_duration.snapshot())
}

fn replication(service: &Service) -> String {
    let node = service.store.node();
    let (metrics, syncs) = (node.metrics(), node.metrics().log_sync.snapshot());
    let quick_syncs = syncs
        .buckets
        .iter()
        .find(|(bound, _)| *bound >= SLOW_SYNC_SECONDS)
        .map_or(syncs.count, |(_, count)| *count);
    let fields: &[(&str, &dyn Display)] = &[
        ("zk_quorum_size", &node.replication().membership.voters().count()),
        ("zk_commit_count", &metrics.proposals_committed.get()),
        ("zk_looking_count", &metrics.leader_changes.get()),
        ("zk_digest_mismatches_count", &metrics.state_mismatches.get()),
        ("zk_fsync_threshold_exceed_count", &(syncs.count - quick_syncs)),
    ];
    let peer_state = match mode(service) {
        "leader" => "zk_peer_state\tleading - broadcast\n",
        "follower" => "zk_peer_state\tfollowing - broadcast\n",
        "observer" => "zk_peer_state\tobserving - broadcast\n",
        _ => "",
    };
    lines(fields, "\t") + peer_state + &summary("fsynctime", &syncs)
}

/// Only a leader reports them. A voter counts as synced while it is connected, answers and keeps up.
fn followers(service: &Service) -> String {
    if mode(service) != "leader" {
        return String::new();
    }
    let node = service.store.node();
    let (membership, peers) = (node.replication().membership, node.metrics().peers());
    let connected: Vec<_> =
        peers.iter().filter(|(_, peer)| peer.lanes_connected.get() > 0).map(|(id, _)| *id).collect();
    let synced = |(replica, member): &(_, _)| connected.contains(replica) && node.is_in_sync(*member);
    let observers = connected.iter().filter(|peer| !membership.voters().any(|voter| voter == **peer)).count();
    let fields: &[(&str, &dyn Display)] = &[
        ("zk_learners", &connected.len()),
        // Its name before ZooKeeper 3.6.
        ("zk_followers", &connected.len()),
        ("zk_synced_followers", &membership.voters().zip(node.voters().0).filter(synced).count()),
        ("zk_synced_observers", &observers),
        // A client's `sync` waits at its own member, and never in a queue of the leader.
        ("zk_pending_syncs", &0),
    ];
    lines(fields, "\t")
}

fn descriptors() -> Option<String> {
    let process = serving::process::read()?;
    Some(format!(
        "zk_open_file_descriptor_count\t{}\nzk_max_file_descriptor_count\t{}\n",
        process.open_fds, process.max_fds
    ))
}

/// In milliseconds. A percentile is the upper bound of its bucket.
fn summary(name: &str, durations: &HistogramSnapshot) -> String {
    let (count, sum_ms) = (durations.count, 1e3 * durations.sum_seconds);
    let percentile = |(label, permille): (&str, u64)| {
        let rank = (count * permille).div_ceil(1000).max(1);
        let bucket = durations.buckets.iter().find(|(_, below)| *below >= rank).or(durations.buckets.last());
        format!(
            "zk_{label}_{name}\t{:.0}\n",
            bucket.filter(|_| count > 0).map_or(0.0, |(bound, _)| 1e3 * bound)
        )
    };
    let mean_ms = sum_ms / count.max(1) as f64;
    let percentiles = [("min", 0), ("p50", 500), ("p95", 950), ("p99", 990), ("p999", 999), ("max", 1000)]
        .map(percentile)
        .concat();
    format!("zk_avg_{name}\t{mean_ms:.4}\nzk_cnt_{name}\t{count}\nzk_sum_{name}\t{sum_ms:.0}\n{percentiles}")
}
