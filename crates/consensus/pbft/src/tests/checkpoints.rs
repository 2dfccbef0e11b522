//! Stable checkpoints, and states for those who lag.

use std::time::Duration;

use bytes::Bytes;
use consensus::Event;
use types::{Slot, SlotState};

use super::byzantine;
use super::world::World;
use crate::{Body, Integrity};

fn busy(world: &mut World, asked: u64, commands: u64) {
    for number in 0..commands {
        world.propose(asked, &number.to_string());
        world.run_for(Duration::from_millis(20));
    }
}

/// A quorum has to have executed a slot before anybody forgets it.
#[test]
fn a_checkpoint_is_stable_once_a_quorum_is_there() {
    let mut world = World::new(4);
    (3..=4).for_each(|id| world.isolate(id));
    busy(&mut world, 2, 8);
    assert_eq!(world.pbft(1).low_water_mark(), Slot(0), "nothing is even ordered");
    world.heal();
    world.isolate(4);
    world.run_for(Duration::from_secs(10));
    busy(&mut world, 2, 8);
    world.assert_sound();
    let low = world.pbft(2).low_water_mark();
    assert!(low > Slot(0) && low.0 <= world.slots_applied(2));
    assert_eq!(world.pbft(4).low_water_mark(), Slot(0));
}

#[test]
fn who_lags_gets_a_state_and_then_the_log() {
    let mut world = World::new(4);
    world.isolate(4);
    busy(&mut world, 2, 60);
    world.heal();
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    assert_eq!(world.applied(4), world.applied(1));
    let installed = |event: &Event| matches!(event, Event::InstallCheckpoint { .. });
    assert_eq!(world.machines[&4].events.iter().filter(|it| installed(it)).count(), 1);
    busy(&mut world, 4, 3);
    assert_eq!(world.applied(4).len(), 63);
}

/// The liar offers chunks of its own making: not one of them gets as far as the driver, and somebody else is asked.
#[test]
fn no_chunk_is_staged_that_does_not_fit_the_certified_digest() {
    let mut world = World::new(4);
    world.liars.insert(1, |_, _, _, body| match body {
        Body::Chunk { slot, index, .. } => {
            vec![Body::Chunk { slot, index, chunk: Bytes::from_static(b"what I like") }]
        }
        body => vec![body],
    });
    world.isolate(4);
    busy(&mut world, 2, 60);
    world.heal();
    world.run_for(Duration::from_secs(10));
    world.assert_sound();
    assert_eq!(world.applied(4), world.applied(2));
    let wrong =
        |it: &Event| matches!(it, Event::StageChunk { chunk, .. } if chunk.as_ref() == b"what I like");
    assert!(!world.machines[&4].events.iter().any(wrong));
}

/// Nobody has a view of an old state after a restart, and nothing moves that would make a new one.
#[test]
fn a_state_is_to_be_had_although_everybody_restarted() {
    let mut world = World::new(4);
    world.liars.insert(1, |_, _, _, body| vec![body]);
    world.isolate(4);
    busy(&mut world, 2, 45);
    // The liar helped them to get this far, and from now on it does not.
    world.liars.insert(1, byzantine::silent);
    for id in 2..=3 {
        world.machine(id).state_durable = world.slots_applied(id) as usize;
        world.crash(id);
        world.restart(id);
    }
    world.heal();
    world.run_for(Duration::from_secs(30));
    world.assert_sound();
    assert_eq!(world.applied(4).len(), 45);
    world.propose(4, "needs all three");
    world.run_for(Duration::from_secs(30));
    assert_eq!(world.applied(4).len(), 46);
}

#[test]
fn a_damaged_replica_is_silent_until_all_that_it_may_have_signed_is_history() {
    let mut world = World::new(4);
    busy(&mut world, 1, 6);
    world.crash(3);
    world.machine(3).disk.log.insert(Slot(6), SlotState::Damaged);
    world.restart(3);
    let until = match world.pbft(3).meta.integrity {
        Integrity::LostUpTo(slot) => slot,
        other => panic!("{other:?}"),
    };
    assert_eq!(until, Slot(world.pbft(3).low_water_mark().0 + 16), "all that its window held");
    let signs = |world: &mut World| {
        world.propose(2, "x");
        let mut signed = false;
        while let Some(next) = world.bag.pop_front() {
            signed |= next.from == 3 && matches!(next.body, Body::Votes(_) | Body::ViewChange(_));
            world.deliver(next);
        }
        signed
    };
    while world.pbft(1).low_water_mark() < until {
        assert!(!signs(&mut world), "at {:?}", world.pbft(1).low_water_mark());
    }
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.pbft(3).meta.integrity, Integrity::Intact);
    assert!(signs(&mut world));
    world.assert_sound();
}
