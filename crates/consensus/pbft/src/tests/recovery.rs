//! Restarts, and what a replica that forgot something may still do.

use std::time::Duration;

use consensus::{Consensus, Role};
use types::SlotState;

use super::world::World;
use crate::{Body, Integrity};

#[test]
fn a_whole_group_goes_on_after_a_power_failure() {
    let mut world = World::new(4);
    for number in 0..11 {
        world.propose(1, &number.to_string());
        world.deliver_all();
    }
    // Nobody's state machine was durable, and what was under way is lost.
    world.propose(2, "under way");
    world.bag.clear();
    for id in 1..=4 {
        world.crash(id);
    }
    for id in 1..=4 {
        world.restart(id);
    }
    world.run_for(Duration::from_secs(5));
    world.propose(3, "afterwards");
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    for id in 1..=4 {
        assert_eq!(world.applied(id).len(), 12);
        assert_eq!(world.view(id), 0, "nobody had to be replaced");
    }
}

/// A replica that left its view must not forget it: what it proved then may already begin the next.
#[test]
fn a_restart_does_not_bring_a_replica_back_into_a_view_that_it_left() {
    let mut world = World::new(4);
    world.isolate(3);
    world.propose(3, "unheard");
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.view(3), 1);
    world.crash(3);
    world.restart(3);
    assert_eq!((world.view(3), world.pbft(3).status().role), (1, Role::Candidate));
    world.heal();
    world.bag.clear();
    world.run_for(Duration::from_secs(3));
    let known = world.pbft(2).views.change_of(types::NodeId(3)).map(|change| change.view);
    assert_eq!(known, Some(1), "and it says so again");
}

#[test]
fn who_lost_its_view_signs_nothing_ever_again_and_still_serves_its_clients() {
    for loses in [(|world| world.machine(2).disk.meta = SlotState::Damaged) as fn(&mut World), |world| {
        world.machine(2).wipe()
    }] {
        let mut world = World::new(4);
        world.propose(1, "a");
        world.deliver_all();
        world.crash(2);
        loses(&mut world);
        world.restart(2);
        assert_eq!(world.pbft(2).meta.integrity, Integrity::Lost);
        let command = world.propose(2, "b");
        let read = world.read(2);
        let mut signed = 0;
        for _ in 0..100 {
            world.propose(3, "c");
            while let Some(next) = world.bag.pop_front() {
                signed +=
                    usize::from(next.from == 2 && matches!(next.body, Body::Votes(_) | Body::ViewChange(_)));
                world.deliver(next);
            }
            world.run_for(Duration::from_millis(50));
        }
        world.assert_sound();
        assert_eq!(signed, 0);
        assert_eq!(world.pbft(2).status().role, Role::Recovering);
        assert!(world.applied(2).contains(&"b".to_owned()));
        assert!(world.answer(2, read).is_some() && world.answer(2, command).is_none());
        assert_eq!(world.applied(2), world.applied(4));
    }
}

#[test]
fn a_damaged_tail_is_damage_too() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.deliver_all();
    world.crash(2);
    world.machine(2).disk.tail_damaged = true;
    world.restart(2);
    assert!(matches!(world.pbft(2).meta.integrity, Integrity::LostUpTo(_)));
    assert!(!world.machines[&2].disk.tail_damaged, "it is cut off");
    // Another restart must not make it forget that it forgot.
    world.crash(2);
    world.restart(2);
    assert!(matches!(world.pbft(2).meta.integrity, Integrity::LostUpTo(_)));
}
