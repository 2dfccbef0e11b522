//! Tests of VSR's view change (its election) when a replica's log is damaged. That replica counts towards the quorum only if the log that
//! is chosen for the new view is at least as up to date as its own was before the damage (`DamagedReplicaAbstains`). Its role is
//! `Recovering` until it is repaired.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `helpers.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Nothing happens until a test delivers messages or lets time pass
//! (`run_for`).
//!
//! `in_first_view` returns a cluster whose primary is node 1, and in which all have committed the command "before". `append_unreplicated`
//! proposes a command and drops all messages. `commit` and `try_commit` propose a command, and run the cluster until it is applied;
//! `try_commit` may give up. `await_agreement` runs until all running members have applied all that is committed. `has` says whether a node
//! has applied a command. `disk.damage` makes the entry at the given log index unreadable. `assert_safe` fails if the cluster's checker has
//! seen a broken invariant.

use std::time::Duration;

use consensus::Role;
use consensus::conformance::Cluster;

use super::helpers::{Plant, append_unreplicated, in_first_view, vsr};
use crate::Vsr;

/// Long enough for any view change.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Nodes 1 and 3 commit an entry that node 2 lacks. Both crash, and only node 3 restarts, with that entry damaged.
fn the_only_other_copy_is_damaged(plant: Plant<'_>) -> Cluster<Vsr> {
    let mut cluster = in_first_view(3, plant);
    cluster.isolate(2);
    cluster.try_commit("acknowledged", SETTLE_TIME);
    cluster.run_for(Duration::from_millis(500));
    cluster.crash(1);
    cluster.crash(3);
    let last = cluster.node(3).disk.last();
    cluster.node(3).disk.damage(last.0);
    cluster.heal();
    cluster.restart(3);
    cluster.try_commit("instead", SETTLE_TIME);
    cluster
}

/// Before the damage, node 3's log was longer than node 2's, so no view starts until node 1 is back.
#[test]
fn the_group_waits_for_the_only_intact_copy() {
    let mut cluster = the_only_other_copy_is_damaged(&|_| {});
    assert!(cluster.leader().is_none() && cluster.role(3) == Role::Recovering);
    cluster.restart(1);
    cluster.commit("after");
    cluster.await_agreement();
    assert!((1..=3).all(|id| cluster.has(id, "acknowledged") && cluster.role(id) != Role::Recovering));
}

/// With the injected bug `CountsDamaged`, nodes 2 and 3 try to start a view without the committed entry.
#[cfg(development)]
#[test]
fn counting_a_damaged_replica_trips_an_assertion() {
    let plant = |config: &mut consensus::Config| config.planted = Some(crate::Planted::CountsDamaged.id());
    let violation = the_only_other_copy_is_damaged(&plant).checker.violation.unwrap_or_default();
    assert!(violation.contains("LeaderCompleteness"), "{violation}");
}

/// Node 2 has every entry that node 3 may have lost, so the group of three continues although one replica is down and another is damaged.
#[test]
fn a_damaged_replica_counts_if_the_chosen_log_is_as_good() {
    let mut cluster = in_first_view(3, |_| {});
    cluster.commit("acknowledged");
    cluster.await_agreement();
    cluster.crash(1);
    cluster.crash(3);
    cluster.node(3).disk.damage(2); // the entry at slot 2
    cluster.restart(3);
    cluster.commit("after");
    cluster.await_agreement();
    assert!(cluster.has(3, "acknowledged") && cluster.role(3) != Role::Recovering);
}

/// Only node 1 had the damaged entry. The two others are a quorum without it, so it cannot have been committed.
#[test]
fn a_damaged_uncommitted_entry_is_dropped() {
    let mut cluster = in_first_view(3, |_| {});
    append_unreplicated(&mut cluster, 1, "uncommitted");
    cluster.crash(1);
    let last = cluster.node(1).disk.last();
    cluster.node(1).disk.damage(last.0);
    cluster.restart(1);
    cluster.commit("after");
    cluster.await_agreement();
    assert!((1..=3).all(|id| cluster.applied(id) == ["before", "after"]));
}

/// A repair overwrites the damaged records, so the former length must be remembered until the repair ends.
#[test]
fn the_length_of_a_damaged_log_survives_a_restart() {
    let mut cluster = the_only_other_copy_is_damaged(&|_| {});
    let reach = vsr(&cluster, 3).last_before_damage;
    assert!(reach > vsr(&cluster, 3).log.last());
    cluster.crash(3);
    cluster.restart(3);
    assert_eq!(vsr(&cluster, 3).last_before_damage, reach);
    assert!(!cluster.try_commit("instead", SETTLE_TIME));
    cluster.assert_safe();
}
