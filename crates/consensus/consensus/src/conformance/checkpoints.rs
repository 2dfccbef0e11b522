//! Conformance tests of checkpoints (snapshots of the state machine): logs are compacted, and a replica that needs compacted entries gets a
//! checkpoint, even if the transfer is disrupted.
//!
//! A checkpoint travels in chunks. The receiver *stages* (stores) them, and installs the checkpoint once it has them all.
//! `running_with(0, small)` starts the smallest group that tolerates one fault, with no spare nodes. It also commits one command, which
//! the counts below include.

use bytes::Bytes;

use super::{Cluster, Harness, n};
use crate::{Config, Consensus, Event, Request};

/// Takes checkpoints often, and retains few entries below them.
pub(super) fn small(config: &mut Config) {
    config.checkpoint_entries = 10;
    config.retained_entries = 4;
}

/// Returns a group that committed 41 more commands and compacted its log while one replica was isolated, and that replica's id.
#[track_caller]
fn lagging<P: Consensus>(harness: &Harness<P>) -> (Cluster<P>, u64) {
    let mut cluster = harness.running_with(0, small);
    cluster.await_leader();
    let lagging = cluster.follower();
    cluster.isolate(lagging);
    (0..41).for_each(|number| cluster.commit(&format!("{number}")));
    (cluster, lagging)
}

/// As [`lagging`], but the partition has healed and the checkpoint transfer is partly done.
#[track_caller]
fn half_way<P: Consensus>(harness: &Harness<P>) -> (Cluster<P>, u64) {
    let (mut cluster, lagging) = lagging(harness);
    cluster.heal();
    cluster.advance_until("six chunks are staged", |cluster| cluster.nodes[&n(lagging)].staged.len() >= 6);
    (cluster, lagging)
}

/// Asserts that the lagging replica applies the 42 commands of [`lagging`] and one new command.
#[track_caller]
fn assert_catches_up<P: Consensus>(mut cluster: Cluster<P>, lagging: u64) {
    cluster.await_agreement();
    cluster.commit("after");
    cluster.await_agreement();
    assert_eq!(cluster.applied(lagging).len(), 43);
    assert_eq!(cluster.nodes[&n(lagging)].core.diverged_at(), None);
}

/// Every replica's log stays short, however many commands are committed.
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

/// A replica installs a checkpoint when the entries that it lacks are in no peer's log.
pub fn a_lagging_replica_gets_a_checkpoint<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = lagging(harness);
    cluster.heal();
    cluster.await_agreement();
    let events = &cluster.nodes[&n(lagging)].events;
    assert!(events.iter().any(|event| matches!(event, Event::InstallCheckpoint { .. })));
    assert_catches_up(cluster, lagging);
}

/// A restart loses the staged chunks, so the transfer starts again.
pub fn a_replica_that_restarts_amid_a_checkpoint_gets_it_again<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    cluster.crash(lagging);
    cluster.restart(lagging);
    assert_catches_up(cluster, lagging);
}

/// If the sender crashes, another replica sends its own checkpoint, whose chunks may differ.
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

/// The first node that has read a chunk of its own state.
fn sender<P: Consensus>(cluster: &Cluster<P>) -> u64 {
    let reads = |event: &Event| matches!(event, Event::ReadChunk { .. });
    let mut nodes = cluster.nodes.iter();
    nodes.find(|(_, it)| it.events.iter().any(reads)).expect("a sender").0.0
}

/// If the sender can no longer read the snapshot that it is sending, a new transfer starts.
pub fn a_lost_snapshot_is_replaced_by_another<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    let sender = sender(&cluster);
    let transfer = cluster.nodes[&n(sender)].events.iter().rev().find_map(|event| match event {
        Event::ReadChunk { transfer, .. } => Some(*transfer),
        _ => None,
    });
    cluster.request(sender, Request::ChunkLost { transfer: transfer.expect("a transfer") });
    assert_catches_up(cluster, lagging);
}

/// A corrupt chunk is detected only at installation. The whole checkpoint is then sent again.
pub fn a_checkpoint_that_turns_out_broken_is_sent_again<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = half_way(harness);
    cluster.node(lagging).staged[3] = Bytes::from_static(b"not what was sent");
    assert_catches_up(cluster, lagging);
}

/// The receiver's state machine is slow, while the group keeps committing and old messages arrive again.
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

/// After a restart of all replicas, each recovers from its checkpoint and the rest of its log.
pub fn a_group_with_compacted_logs_restarts<P: Consensus>(harness: &Harness<P>) {
    let (mut cluster, lagging) = lagging(harness);
    for id in 1..=harness.replicas(1) {
        cluster.crash(id);
    }
    cluster.heal();
    (1..=harness.replicas(1)).for_each(|id| cluster.restart(id));
    assert_catches_up(cluster, lagging);
}
