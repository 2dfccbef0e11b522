//! What a damaged replica may do in a change of view (R9).

use std::time::Duration;

use consensus::Role;
use consensus::conformance::World;

use super::stage::{Plant, led, vsr, write_alone};
use crate::Vsr;

const SOON: Duration = Duration::from_secs(20);

/// Nodes 1 and 3 have committed something that node 2 lacks. Both crash, and node 3 loses it.
fn the_only_other_copy_is_damaged(plant: Plant<'_>) -> World<Vsr> {
    let mut world = led(3, plant);
    world.isolate(2);
    world.try_commit("acknowledged", SOON);
    world.run_for(Duration::from_millis(500));
    world.crash(1);
    world.crash(3);
    let last = world.machine(3).disk.last();
    world.machine(3).disk.damage(last.0);
    world.heal();
    world.restart(3);
    world.try_commit("instead", SOON);
    world
}

/// It lost more than the others have, so that they must wait for whoever has it.
#[test]
fn what_may_be_lost_is_waited_for() {
    let mut world = the_only_other_copy_is_damaged(&|_| {});
    assert!(world.leader().is_none() && world.role(3) == Role::Recovering);
    world.restart(1);
    world.commit("after");
    world.await_agreement();
    assert!((1..=3).all(|id| world.has(id, "acknowledged") && world.role(id) != Role::Recovering));
}

#[cfg(feature = "planted")]
#[test]
fn a_damaged_replica_that_counts_costs_what_was_acknowledged() {
    let plant = |config: &mut consensus::Config| config.planted = Some(crate::Planted::CountsDamaged.id());
    let mut world = the_only_other_copy_is_damaged(&plant);
    world.restart(1);
    world.run_for(SOON);
    assert!(!world.is_sound());
}

/// The others have all that it can have lost: a group of three goes on although one is down and one is damaged.
#[test]
fn a_replica_that_lost_what_others_have_helps_to_begin_a_view() {
    let mut world = led(3, |_| {});
    world.commit("acknowledged");
    world.await_agreement();
    world.crash(1);
    world.crash(3);
    world.machine(3).disk.damage(2);
    world.restart(3);
    world.commit("after");
    world.await_agreement();
    assert!(world.has(3, "acknowledged") && world.role(3) != Role::Recovering);
}

/// A record that only its writer had was acknowledged by nobody else. Two others say so, and it is gone.
#[test]
fn what_a_quorum_never_had_is_given_up() {
    let mut world = led(3, |_| {});
    write_alone(&mut world, 1, "in vain");
    world.crash(1);
    let last = world.machine(1).disk.last();
    world.machine(1).disk.damage(last.0);
    world.restart(1);
    world.commit("after");
    world.await_agreement();
    assert!((1..=3).all(|id| world.applied(id) == ["before", "after"]));
}

/// How far the log once reached is remembered until it is whole again: the damage itself is overwritten before that.
#[test]
fn a_damaged_replica_remembers_how_far_it_reached() {
    let mut world = the_only_other_copy_is_damaged(&|_| {});
    let reach = vsr(&world, 3).reach;
    assert!(reach > vsr(&world, 3).log.last());
    world.crash(3);
    world.restart(3);
    assert_eq!(vsr(&world, 3).reach, reach);
    assert!(!world.try_commit("instead", SOON));
    world.assert_sound();
}
