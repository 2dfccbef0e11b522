//! Bytes from liars: no message makes a replica panic, believe, or keep more than its share.

use std::time::Duration;

use bytes::Bytes;
use consensus::{Input, Protocol};
use types::{NodeId, Rng, Slot, Wire};

use super::byzantine;
use super::world::{Envelope, World};
use crate::{Body, Digest, Message, Pbft, Signature, Statement};

/// Everything that replicas said to each other in a few seconds with a liar, a change of view and a state for who lagged.
fn conversation() -> Vec<Envelope> {
    let mut world = World::new(4);
    let mut heard = Vec::new();
    for round in 0..120 {
        match round {
            20 => world.isolate(4),
            70 => world.heal(),
            80 => drop(world.liars.insert(2, byzantine::arbitrary)),
            100 => world.crash(1),
            _ => {}
        }
        world.propose(3, &round.to_string());
        world.now = world.now + Duration::from_millis(150);
        (1..=4).for_each(|key| world.step(key, Input::Timer));
        while let Some(next) = world.bag.pop_front() {
            heard.push(next.clone());
            world.deliver(next);
        }
    }
    world.assert_sound();
    heard
}

fn kind(body: &Body) -> u8 {
    body.to_bytes()[0]
}

#[test]
fn every_message_survives_the_trip_and_no_broken_one_is_anything_but_an_error() {
    let heard = conversation();
    let mut rng = Rng::new(1);
    for wanted in 1..=13 {
        let sample: Vec<_> = heard.iter().filter(|it| kind(&it.body) == wanted).take(10).collect();
        assert!(!sample.is_empty(), "no message of kind {wanted}");
        for it in sample {
            let message = Message::new(it.body.clone());
            let bytes = message.to_bytes();
            assert_eq!(Message::from_bytes(bytes.clone()), Ok(message));
            let cut = rng.below(bytes.len() as u64) as usize;
            assert!(Message::from_bytes(bytes.slice(..cut)).is_err());
        }
    }
}

/// Bits that turn over on the way, or on purpose.
#[test]
fn no_bytes_make_a_replica_panic_or_agree_to_anything_wrong() {
    let heard = conversation();
    let mut world = World::new(4);
    world.liars.insert(2, |_, _, _, body| vec![body]);
    let mut rng = Rng::new(2);
    for it in heard.iter().cycle().take(6_000) {
        let mut bytes = Message::new(it.body.clone()).to_bytes().to_vec();
        for _ in 0..rng.below(4) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = if rng.chance_ppm(300_000) { 0xff } else { rng.next_u64() as u8 };
        }
        if let Ok(message) = Message::from_bytes(Bytes::from(bytes)) {
            world.step(1, Input::Recv { from: NodeId(2), message });
            world.bag.clear();
        }
    }
    assert_eq!(world.violation.take_if(|it| !it.starts_with("nobody proposed")), None);
}

/// Checking is a function of the message alone, so that a driver may do it on any thread; a replica does it otherwise.
#[test]
fn a_message_counts_the_same_whether_the_driver_checked_it_or_not() {
    let world = World::new(4);
    let config = world.machines[&1].config.clone();
    let statement = Statement::Prepare { view: 0, slot: Slot(1), digest: Digest::NULL };
    let by = |id| statement.sign(&crate::Keys::simulated(NodeId(id)));
    let vote = |signature| Message::new(Body::Votes(vec![(statement, signature)]));
    let check = |message| Pbft::verify(&config, NodeId(2), message);
    let good = check(vote(by(2))).expect("node 2 signed it");
    assert_ne!(good, vote(by(2)), "it remembers that it was checked");
    assert_eq!(good.to_bytes(), vote(by(2)).to_bytes(), "and tells nobody");
    assert_eq!(check(vote(by(3))), None);
    assert_eq!(check(vote(Signature([0; 64]))), None);
}

/// A liar votes for every slot there is, in every view, and for many digests.
#[test]
fn votes_for_what_is_far_away_are_not_kept() {
    let mut world = World::new(4);
    let keys = crate::Keys::simulated(NodeId(4));
    let mut rng = Rng::new(3);
    for _ in 0..2_000 {
        let slot = Slot(rng.below(1_000_000));
        let digest = Digest::of(&rng.next_u64().to_le_bytes());
        for slot in [slot, Slot(slot.0 % 40)] {
            let statement = Statement::Prepare { view: rng.below(9), slot, digest };
            let message = Message::new(Body::Votes(vec![(statement, statement.sign(&keys))]));
            world.step(1, Input::Recv { from: NodeId(4), message });
        }
    }
    assert!(world.pbft(1).log.above(Slot(1)).count() <= 32, "two windows of 16");
}

/// A primary fills node 4 with batches that nobody else hears of. The next one finds room there all the same.
#[test]
fn proposals_that_go_nowhere_take_no_room_from_the_next_primary() {
    let mut world = World::with(4, |config| config.common.unapplied_bytes_max = 2_000);
    world.liars.insert(1, |_, _, to, body| match body {
        Body::PrePrepare { .. } if to != 4 => Vec::new(),
        body => vec![body],
    });
    for number in 0..10 {
        world.propose(1 + number % 4, &"x".repeat(500));
        world.deliver_all();
    }
    assert_eq!(world.pbft(4).log.above(Slot(1)).count(), 4, "so much has room");
    world.propose(3, "a");
    world.run_for(Duration::from_secs(10));
    world.assert_sound();
    assert!([2, 3, 4].iter().all(|id| world.applied(*id).contains(&"a".to_owned())));
}

/// Real signatures, from end to end.
#[test]
fn a_group_with_ed25519_keys_agrees() {
    let secret = |node: NodeId| [node.0 as u8; 32];
    let mut world = World::with(4, |config| {
        let public = (1..=4).map(|id| (NodeId(id), crate::Keys::public(secret(NodeId(id)))));
        config.common.keys = crate::Keys::ed25519(secret(config.common.id), public).expect("sound keys");
    });
    world.propose(3, "a");
    world.deliver_all();
    world.crash(1);
    world.propose(4, "b");
    world.run_for(Duration::from_secs(3));
    world.assert_sound();
    assert_eq!((world.applied(2), world.view(2)), (vec!["a".to_owned(), "b".to_owned()], 1));
}
