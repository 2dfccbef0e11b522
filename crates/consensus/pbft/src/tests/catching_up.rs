//! Node 4 catches up while the group stays busy, and replaces its snapshots faster than node 4 can fetch one.
//!
//! The test cluster takes a snapshot every 8 slots, and a chunk holds 2 slots.

use std::time::Duration;

use consensus::Event;
use consensus::conformance::n;

use super::cluster::{Cluster, Envelope};
use crate::Body;

/// Found by seed 1382647585 of the cluster simulation.
#[test]
fn a_replica_catches_up_with_a_busy_group_from_one_snapshot() {
    let mut cluster = with_lagging_replica(|_| {});
    (0..50).for_each(|_| round_trip(&mut cluster, 2, |_| false));
    assert_eq!(installations(&cluster), 1);
    assert!(cluster.slots_applied(4) + 8 >= cluster.slots_applied(1));

    cluster.run_for(Duration::from_secs(3));
    cluster.assert_safe();
    assert_eq!(cluster.executed(4), cluster.executed(1));
    assert!(log_length(&cluster) <= 16);
}

/// The lookahead is 32 slots. A busy group commits more than that between two statuses.
#[test]
fn one_status_brings_a_backlog_that_exceeds_the_lookahead() {
    let mut cluster = with_lagging_replica(|_| {});
    (0..10).for_each(|_| round_trip(&mut cluster, 6, is_chunk));
    let mut applied = Vec::new();
    for _ in 0..20 {
        cluster.skip_time(Duration::from_millis(100), |_| true);
        applied.push(cluster.slots_applied(4));
    }
    applied.retain(|slots| *slots > 1);
    applied.dedup();
    assert_eq!(applied, [40, 101], "the snapshot, and then all the rest");
}

#[test]
fn a_silent_peer_loses_its_hold() {
    let mut cluster = with_lagging_replica(|_| {});
    (0..10).for_each(|_| round_trip(&mut cluster, 4, is_chunk));
    assert!(log_length(&cluster) > 32);
    assert_eq!(open_snapshots(&cluster), 3);

    cluster.isolate(4);
    cluster.run_for(Duration::from_secs(10));
    assert!(log_length(&cluster) <= 16);
    assert_eq!(open_snapshots(&cluster), 2);
}

#[test]
fn a_peer_that_never_finishes_holds_one_snapshot_and_a_bounded_log() {
    // Enough for almost 16 slots, beyond the usual 16. The limit is checked every 8.
    let mut cluster = with_lagging_replica(|config| config.retained_bytes = 64 << 10);
    for _ in 0..20 {
        round_trip(&mut cluster, 4, is_chunk);
        assert!(log_length(&cluster) <= 40);
        assert!(open_snapshots(&cluster) <= 3);
    }
    cluster.run_for(Duration::from_secs(10));
    cluster.assert_safe();
    assert_eq!(cluster.executed(4), cluster.executed(1));
}

/// Node 4 has missed slots that the others have compacted.
fn with_lagging_replica(adjust: fn(&mut consensus::Config)) -> Cluster {
    let mut cluster = Cluster::with(4, adjust);
    cluster.isolate(4);
    (0..20).for_each(|_| round_trip(&mut cluster, 2, |_| false));
    cluster.heal();
    cluster.skip_time(Duration::from_secs(1), |it| it.to != n(4));
    cluster
}

/// The others commit `slots` slots in the time that node 4 waits for an answer.
fn round_trip(cluster: &mut Cluster, slots: u64, is_lost: fn(&Envelope) -> bool) {
    let is_fast = |it: &Envelope| it.to != n(4);
    for _ in 0..slots {
        cluster.propose(2, "x");
        cluster.deliver_only(is_fast);
    }
    cluster.take(is_lost);
    cluster.take(|it| !is_fast(it)).into_iter().for_each(|it| cluster.deliver(it));
    cluster.skip_time(Duration::from_millis(50), is_fast);
}

fn is_chunk(envelope: &Envelope) -> bool {
    matches!(envelope.message.body, Body::Chunk { .. })
}

fn installations(cluster: &Cluster) -> u64 {
    count(cluster, 4, |it| matches!(it, Event::InstallCheckpoint { .. }))
}

fn log_length(cluster: &Cluster) -> u64 {
    cluster.slots_applied(1) - cluster.pbft(1).log.first.prev().0
}

fn open_snapshots(cluster: &Cluster) -> u64 {
    cluster.slots_applied(1) / 8 - count(cluster, 1, |it| matches!(it, Event::CloseTransfer { .. }))
}

fn count(cluster: &Cluster, id: u64, matches: fn(&Event) -> bool) -> u64 {
    cluster.nodes[&n(id)].events.iter().filter(|it| matches(it)).count() as u64
}
