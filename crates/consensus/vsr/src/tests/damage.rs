//! What a damaged replica may do in a change of view (R9).

use std::time::Duration;

use consensus::Role;
use consensus::conformance::Cluster;

use super::stage::{Plant, led, vsr, write_alone};
use crate::Vsr;

const SOON: Duration = Duration::from_secs(20);

/// Nodes 1 and 3 have committed something that node 2 lacks. Both crash, and node 3 loses it.
fn the_only_other_copy_is_damaged(plant: Plant<'_>) -> Cluster<Vsr> {
    let mut cluster = led(3, plant);
    cluster.isolate(2);
    cluster.try_commit("acknowledged", SOON);
    cluster.run_for(Duration::from_millis(500));
    cluster.crash(1);
    cluster.crash(3);
    let last = cluster.node(3).disk.last();
    cluster.node(3).disk.damage(last.0);
    cluster.heal();
    cluster.restart(3);
    cluster.try_commit("instead", SOON);
    cluster
}

/// It lost more than the others have, so that they must wait for whoever has it.
#[test]
fn what_may_be_lost_is_waited_for() {
    let mut cluster = the_only_other_copy_is_damaged(&|_| {});
    assert!(cluster.leader().is_none() && cluster.role(3) == Role::Recovering);
    cluster.restart(1);
    cluster.commit("after");
    cluster.await_agreement();
    assert!((1..=3).all(|id| cluster.has(id, "acknowledged") && cluster.role(id) != Role::Recovering));
}

#[cfg(feature = "planted")]
#[test]
fn a_damaged_replica_that_counts_costs_what_was_acknowledged() {
    let plant = |config: &mut consensus::Config| config.planted = Some(crate::Planted::CountsDamaged.id());
    let mut cluster = the_only_other_copy_is_damaged(&plant);
    cluster.restart(1);
    cluster.run_for(SOON);
    assert!(!cluster.is_safe());
}

/// The others have all that it can have lost: a group of three goes on although one is down and one is damaged.
#[test]
fn a_replica_that_lost_what_others_have_helps_to_begin_a_view() {
    let mut cluster = led(3, |_| {});
    cluster.commit("acknowledged");
    cluster.await_agreement();
    cluster.crash(1);
    cluster.crash(3);
    cluster.node(3).disk.damage(2);
    cluster.restart(3);
    cluster.commit("after");
    cluster.await_agreement();
    assert!(cluster.has(3, "acknowledged") && cluster.role(3) != Role::Recovering);
}

/// A record that only its writer had was acknowledged by nobody else. Two others say so, and it is gone.
#[test]
fn what_a_quorum_never_had_is_given_up() {
    let mut cluster = led(3, |_| {});
    write_alone(&mut cluster, 1, "in vain");
    cluster.crash(1);
    let last = cluster.node(1).disk.last();
    cluster.node(1).disk.damage(last.0);
    cluster.restart(1);
    cluster.commit("after");
    cluster.await_agreement();
    assert!((1..=3).all(|id| cluster.applied(id) == ["before", "after"]));
}

/// How far the log once reached is remembered until it is whole again: the damage itself is overwritten before that.
#[test]
fn a_damaged_replica_remembers_how_far_it_reached() {
    let mut cluster = the_only_other_copy_is_damaged(&|_| {});
    let reach = vsr(&cluster, 3).last_before_damage;
    assert!(reach > vsr(&cluster, 3).log.last());
    cluster.crash(3);
    cluster.restart(3);
    assert_eq!(vsr(&cluster, 3).last_before_damage, reach);
    assert!(!cluster.try_commit("instead", SOON));
    cluster.assert_safe();
}
