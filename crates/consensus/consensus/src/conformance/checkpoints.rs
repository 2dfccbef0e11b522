//! Claims: the log's old end goes, and those who needed it get a checkpoint, whatever happens to it on its way.

use bytes::Bytes;

use super::{Cluster, Harness, n};
use crate::{Config, Consensus, Event, Request};

/// Small checkpoints, and little kept below them.
pub(super) fn small(config: &mut Config) {
    config.checkpoint_entries = 10;
    config.retained_entries = 4;
}

/// A group that has compacted its log while one replica, the second value, was cut off.
#[track_caller]
fn lagging<P: Consensus>(harness: &Harness<P>) -> (Cluster<P>, u64) {
    let mut cluster = harness.running_with(0, small);
    cluster.await_leader();
    let lagging = cluster.follower();
    cluster.isolate(lagging);
    (0..41).for_each(|number| cluster.commit(&format!("{number}")));
    (cluster, lagging)
}

/// The same, healed, and half of the checkpoint is there.
#[track_caller]
fn half_way<P: Consensus>(harness: &Harness<P>) -> (Cluster<P>, u64) {
    let (mut cluster, lagging) = lagging(harness);
    cluster.heal();
    cluster.advance_until("some chunks are there", |cluster| cluster.nodes[&n(lagging)].staged.len() >= 6);
    (cluster, lagging)
}

/// Claims that the replica ends up with everything, and takes part.
#[track_caller]
fn assert_whole<P: Consensus>(mut cluster: Cluster<P>, lagging: u64) {
    cluster.await_agreement();
    cluster.commit("after");
    cluster.await_agreement();
    assert_eq!(cluster.applied(lagging).len(), 43);
}

/// On no disk, however much is written.
pub fn the_log_does_not_grow_for_ever<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running_with(0, small);
    for number in 0..100 {
        cluster.commit(&format!("{number}"));
        cluster.await_agreement();
        for node in cluster.nodes.values() {
            assert!(node.disk.log.len() < 40, "{:?} keeps {}", node.config.id, node.disk.log.len());
        }
    }
    assert!(cluster.up().all(|id| cluster.status(id).first.0 > 50));
    assert!(cluster.up().all(|id| cluster.applied(id).len() == 101));
}

/// What it lacks is no longer in anybody's log.
pub fn a_lagging_replica_gets_a_checkpoint<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = lagging(harness);
    cluster.heal();
    cluster.await_agreement();
    let events = &cluster.nodes[&n(lagging)].events;
    assert!(events.iter().any(|event| matches!(event, Event::InstallCheckpoint { .. })));
    assert_whole(cluster, lagging);
}

/// What it had staged is gone.
pub fn a_replica_that_restarts_amid_a_checkpoint_gets_it_again<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    cluster.crash(lagging);
    cluster.restart(lagging);
    assert_whole(cluster, lagging);
}

/// Somebody else has a checkpoint too, with other chunks.
pub fn a_checkpoint_survives_the_loss_of_its_sender<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    let sender = sender(&cluster);
    cluster.crash(sender);
    cluster.commit("another sends it");
    cluster.restart(sender);
    cluster.await_agreement();
    assert_eq!(cluster.applied(lagging).len(), 43);
    cluster.assert_safe();
}

/// Who has read a chunk of its state for somebody.
fn sender<P: Consensus>(cluster: &Cluster<P>) -> u64 {
    let reads = |event: &Event| matches!(event, Event::ReadChunk { .. });
    let mut nodes = cluster.nodes.iter();
    nodes.find(|(_, it)| it.events.iter().any(reads)).expect("somebody sends it").0.0
}

/// The driver of the sender may lose it at any time.
pub fn a_lost_snapshot_is_replaced_by_another<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    let sender = sender(&cluster);
    let transfer = cluster.nodes[&n(sender)].events.iter().rev().find_map(|event| match event {
        Event::ReadChunk { transfer, .. } => Some(*transfer),
        _ => None,
    });
    cluster.request(sender, Request::ChunkLost { transfer: transfer.expect("a transfer") });
    assert_whole(cluster, lagging);
}

/// It is found out when it is whole, and not before; then all of it comes again.
pub fn a_checkpoint_that_turns_out_broken_is_sent_again<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    cluster.node(lagging).staged[3] = Bytes::from_static(b"not what was sent");
    assert_whole(cluster, lagging);
}

/// A slow state machine takes its time, while the group goes on and old messages come again.
pub fn the_group_goes_on_while_a_checkpoint_is_installed<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    cluster.node(lagging).defers_events = true;
    let old: Vec<_> = cluster.in_flight.iter().cloned().collect();
    for number in 0..20 {
        cluster.commit(&format!("meanwhile {number}"));
        cluster.handle_deferred(lagging);
    }
    cluster.node(lagging).defers_events = false;
    while cluster.handle_deferred(lagging) {}
    old.into_iter().for_each(|it| cluster.deliver(it));
    cluster.await_agreement();
    assert_eq!(cluster.applied(lagging).len(), 62);
    cluster.assert_safe();
}

/// What a compacted log says is only what came after the state machine's last durable moment.
pub fn a_group_with_compacted_logs_restarts<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = lagging(harness);
    for id in 1..=harness.replicas(1) {
        cluster.crash(id);
    }
    cluster.heal();
    (1..=harness.replicas(1)).for_each(|id| cluster.restart(id));
    assert_whole(cluster, lagging);
}
