//! What clients ask for, and what a replica does not offer.

use std::time::Duration;

use consensus::{Change, Event, Input, ReadLevel, Refusal, Request as Ask, Token};
use types::NodeId;

use super::world::{World, command};
use crate::Body;

#[test]
fn reads_of_a_flush_share_one_request() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.deliver_all();
    let reads = [world.read(2), world.read(2)];
    world.run_for(Duration::from_secs(1));
    world.assert_sound();
    for read in reads {
        let answer = world.answer(2, read);
        assert!(matches!(answer, Some(Event::ReadReady { at, .. }) if at.0 >= 2), "{answer:?}");
    }
}

/// A primary that never got a request gets it from everybody, and is not replaced.
#[test]
fn a_request_that_got_lost_takes_another_way() {
    let mut world = World::new(4);
    world.cut(1, 3);
    world.propose(3, "a");
    world.run_for(Duration::from_secs(3));
    world.assert_sound();
    assert_eq!(world.applied(2), ["a"]);
    assert_eq!(world.view(2), 0);
}

/// What is ordered for the same replica meanwhile does not make it forget: a new member's name took seconds to appear.
#[test]
fn a_request_that_got_lost_does_not_wait_until_its_replica_is_idle() {
    let mut world = World::new(4);
    world.cut(1, 3);
    world.propose(3, "lost");
    world.deliver_all();
    world.heal();
    for number in 0..10 {
        world.propose(3, &number.to_string());
        world.run_for(Duration::from_millis(100));
    }
    world.assert_sound();
    assert!(world.applied(2).contains(&"lost".to_owned()), "{:?}", world.applied(2));
    assert_eq!(world.view(2), 0);
}

/// Node 4 was cut off when it was asked, and is so far behind when it comes back that it gets a state.
#[test]
fn a_request_outlives_the_state_that_replaces_its_replicas() {
    let mut world = World::new(4);
    world.isolate(4);
    world.propose(4, "a");
    for number in 0..60 {
        world.propose(2, &number.to_string());
        world.run_for(Duration::from_millis(5));
    }
    world.heal();
    world.run_for(Duration::from_secs(10));
    world.assert_sound();
    assert!(world.machines[&4].events.iter().any(|it| matches!(it, Event::InstallCheckpoint { .. })));
    assert!((1..=4).all(|id| world.applied(id).contains(&"a".to_owned())));
}

/// Where there is much to do, everybody asks again, and whatever that added would make it more.
#[test]
fn who_asks_again_takes_no_other_slot() {
    let mut world = World::with(4, |config| config.common.entry_bytes_max = 1);
    for _ in 0..10 {
        world.propose_all(3, vec![command(3, 0, ""), command(3, 1, "a")]);
    }
    world.run_for(Duration::from_secs(1));
    world.assert_sound();
    assert_eq!(world.slots_applied(3), 2, "who takes part, and the command");
}

/// Reads that come while others wait share the next request.
#[test]
fn reads_take_a_few_slots_however_many_they_are() {
    let mut world = World::with(4, |config| config.common.entry_bytes_max = 1);
    let reads: Vec<_> = (0..100).map(|_| world.read(3)).collect();
    world.run_for(Duration::from_secs(1));
    world.assert_sound();
    assert!(reads.iter().all(|read| matches!(world.answer(3, *read), Some(Event::ReadReady { .. }))));
    assert!(world.slots_applied(3) <= 10, "{}", world.slots_applied(3));
}

/// Whatever is sent again, by whomever, is executed once.
#[test]
fn a_replayed_request_is_not_executed_again() {
    let mut world = World::new(4);
    world.propose(3, "a");
    let asked = world.bag.iter().find(|it| matches!(it.body, Body::Requests(_))).cloned().expect("a request");
    world.deliver_all();
    for _ in 0..3 {
        for to in 1..=4 {
            world.deliver(super::world::Envelope { from: 2, to, body: asked.body.clone() });
        }
        world.run_for(Duration::from_secs(3));
    }
    world.assert_sound();
    assert_eq!((world.applied(1), world.view(1)), (vec!["a".to_owned()], 0));
}

#[test]
fn what_is_not_offered_is_refused() {
    let mut world = World::new(4);
    let foreign = vec![command(2, 1, "for a client of node 2")];
    let asked = [
        Ask::Read { token: Token(900), level: ReadLevel::Lease },
        Ask::Reconfigure { token: Token(900), changes: vec![Change::Remove { node: NodeId(2) }] },
        Ask::TransferLeadership { token: Token(900), to: None },
        Ask::Propose { token: Token(900), commands: foreign },
    ];
    for request in asked {
        world.machine(1).events.clear();
        world.step(1, Input::Request(request));
        let refused = Event::Refused { token: Token(900), refusal: Refusal::Unsupported };
        assert_eq!(world.machines[&1].events, [refused]);
    }
}

#[test]
fn a_replica_takes_no_more_than_its_credit() {
    let mut world = World::with(4, |config| config.common.inflight_bytes_max = 1_000);
    world.isolate(2);
    let tokens: Vec<_> = (0..10).map(|_| world.propose(2, &"x".repeat(100))).collect();
    let refused = |token: &&Token| {
        let busy = Event::Refused { token: **token, refusal: Refusal::Busy };
        world.answer(2, **token) == Some(&busy)
    };
    assert_eq!(tokens.iter().filter(refused).count(), 7, "each costs 264 bytes");
}
