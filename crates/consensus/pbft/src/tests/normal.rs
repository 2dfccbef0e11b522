//! The normal case: nobody fails.

use std::time::Duration;

use consensus::{Consensus, Event, Role};
use types::{Slot, Wire};

use super::world::{Envelope, World};
use crate::{Body, Statement};

#[test]
fn what_any_replica_is_asked_for_is_executed_by_all() {
    let mut world = World::new(4);
    for id in 1..=4 {
        world.propose(id, &format!("from {id}"));
        world.deliver_all();
    }
    world.assert_sound();
    for id in 1..=4 {
        assert_eq!(world.applied(id), ["from 1", "from 2", "from 3", "from 4"]);
        assert_eq!(world.view(id), 0);
    }
    assert_eq!([1, 2].map(|id| world.pbft(id).status().role), [Role::Leader, Role::Follower]);
    let first = &world.machines[&3].state[0].entry;
    assert_eq!(
        first.membership().as_ref(),
        Some(&*world.pbft(3).status().membership),
        "slot 1 says who takes part"
    );
}

/// Prepared is the primary's proposal and 2f that agree; committed is 2f + 1 that prepared it.
#[test]
fn each_round_waits_for_a_quorum() {
    let mut world = World::new(4);
    world.propose(1, "a");
    let record = |world: &World| world.pbft(2).log.get(Slot(2)).map(|cell| cell.record.clone());
    world.deliver_only(|it| it.to == 2);
    assert!(
        record(&world).is_some_and(|it| it.accepted.is_some() && it.prepared.is_none()),
        "one and itself"
    );
    world.deliver_only(|it| it.to == 3);
    world.deliver_only(|it| it.to == 2);
    assert!(record(&world).is_some_and(|it| it.prepared.is_some() && it.committed.is_none()));
    assert_eq!(world.applied(2), [""; 0]);
    world.deliver_all();
    assert_eq!(world.applied(2), ["a"]);
    world.assert_sound();
}

#[test]
fn slots_are_agreed_on_out_of_order_and_executed_in_order() {
    let mut world = World::new(4);
    world.propose(1, "first");
    let first = world.take(|_| true);
    world.propose(1, "second");
    world.deliver_all();
    assert!(world.pbft(2).log.get(Slot(3)).is_some_and(|cell| cell.decided().is_some()));
    assert_eq!(world.slots_applied(2), 1);
    first.into_iter().for_each(|it| world.deliver(it));
    world.deliver_all();
    assert_eq!(world.applied(2), ["first", "second"]);
    world.assert_sound();
}

/// What is ordered travels once to the primary and once to each backup; everything else is digests.
#[test]
fn a_body_travels_once_to_each() {
    let mut world = World::new(4);
    let text = "x".repeat(10_000);
    world.propose(2, &text);
    let mut sizes = Vec::new();
    while let Some(next) = world.bag.pop_front() {
        sizes.push(next.body.to_bytes().len());
        world.deliver(next);
    }
    assert_eq!(sizes.iter().filter(|size| **size > 5_000).count(), 1 + 3);
    assert!(sizes.iter().filter(|size| **size < 5_000).all(|size| *size < 1_000), "{sizes:?}");
    assert_eq!(world.applied(4), [text]);
}

#[test]
fn a_batch_that_did_not_arrive_is_fetched_by_its_name() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.bag.retain(|it| it.to != 4);
    world.deliver_all();
    world.assert_sound();
    assert_eq!(world.applied(4), ["a"], "node 4 saw only votes");
}

/// Nobody proposes, or accepts, more than a window above the stable checkpoint.
#[test]
fn the_window_is_never_left() {
    let mut world = World::new(4);
    let is_executed = |it: &Envelope| matches!(&it.body, Body::Votes(votes) if votes.iter().any(|(it, _)| matches!(it, Statement::Executed { .. })));
    for number in 0..40 {
        world.propose(1, &number.to_string());
        while let Some(next) = world.bag.pop_front() {
            if !is_executed(&next) {
                world.deliver(next);
            }
        }
    }
    assert_eq!(world.pbft(1).low_water_mark(), Slot(0));
    assert!(world.slots_applied(1) <= 16, "{} slots in a window of 16", world.slots_applied(1));
    world.run_for(Duration::from_secs(10));
    world.assert_sound();
    assert_eq!(world.applied(3).len(), 40, "once checkpoints arrive, it goes on");
}

#[test]
fn a_long_run_is_compacted_and_stays_in_its_view() {
    let mut world = World::new(4);
    for number in 0..100 {
        world.propose(1 + number % 4, &number.to_string());
        world.run_for(Duration::from_millis(10));
    }
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    for id in 1..=4 {
        assert_eq!(world.applied(id).len(), 100);
        assert_eq!(world.view(id), 0);
        let machine = &world.machines[&id];
        assert!(machine.disk.log.len() < 40, "{} records", machine.disk.log.len());
        let opened =
            machine.events.iter().filter(|it| matches!(it, Event::ReadChunk { index: 0, .. })).count();
        let closed = machine.events.iter().filter(|it| matches!(it, Event::CloseTransfer { .. })).count();
        assert!(opened - closed <= 2, "{opened} views were opened, {closed} closed");
    }
}

#[test]
fn an_idle_group_says_little() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.run_for(Duration::from_secs(10));
    let before = world.delivered;
    world.run_for(Duration::from_secs(10));
    assert!(world.delivered - before <= 10 * 4 * 3, "{} messages in 10 s", world.delivered - before);
}

/// The smallest groups survive no liar, and work.
#[test]
fn groups_of_any_size_work() {
    for nodes in 1..=7 {
        let mut world = World::new(nodes);
        for number in 0..20 {
            world.propose(nodes, &number.to_string());
            world.run_for(Duration::from_millis(5));
        }
        world.assert_sound();
        assert_eq!(world.applied(1).len(), 20, "{nodes} replicas");
    }
}

/// What is asked for while some slots are under way gathers in the next ones.
#[test]
fn a_busy_group_has_larger_batches_and_not_more_of_them() {
    let mut world = World::new(4);
    world.propose(1, "first");
    world.deliver_all();
    let before = world.pbft(1).executed;
    for number in 0..40 {
        world.propose(1, &number.to_string());
    }
    world.deliver_all();
    world.assert_sound();
    assert_eq!(world.applied(3).len(), 41);
    let slots = world.pbft(1).executed.above(before);
    assert!(slots <= 2 * world.pbft(1).config.inflight_slots_max, "{slots} slots");
}
