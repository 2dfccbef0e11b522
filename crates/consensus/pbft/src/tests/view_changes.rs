//! A primary that fails, and what the next one begins with.

use std::time::Duration;

use consensus::{Consensus, Input};
use types::{NodeId, Slot};

use super::byzantine;
use super::world::{World, is_commit};
use crate::{Body, Digest, Message, NewView};

#[test]
fn a_primary_that_is_gone_is_replaced_and_nothing_is_lost() {
    let mut world = World::new(4);
    world.propose(1, "before");
    world.deliver_all();
    world.crash(1);
    world.propose(3, "after");
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    for id in 2..=4 {
        assert_eq!((world.view(id), world.applied(id)), (1, vec!["before".to_owned(), "after".to_owned()]));
    }
    world.restart(1);
    world.run_for(Duration::from_secs(5));
    assert_eq!(
        (world.view(1), world.applied(1).len()),
        (1, 2),
        "it hears of the view, and of what it missed"
    );
}

/// Two primaries in a row lie: of seven replicas two may.
#[test]
fn views_change_until_a_primary_works() {
    let mut world = World::new(7);
    world.liars.insert(1, byzantine::silent);
    world.liars.insert(2, byzantine::silent);
    world.propose(5, "a");
    world.run_for(Duration::from_secs(20));
    world.assert_sound();
    assert_eq!((world.view(5), world.applied(5)), (2, vec!["a".to_owned()]));
}

/// Found by `althing sim --protocol pbft --seed 600205725 --buggify`: whatever was executed set the time-out back, and a group that was
/// slower changed views for ever.
#[test]
fn the_view_timeout_stays_while_somebody_is_left_out() {
    let mut world = World::new(7);
    world.liars.insert(1, byzantine::censoring_node_3);
    world.liars.insert(2, byzantine::censoring_node_3);
    world.propose(3, "left out");
    let one_view = world.machines[&4].config.common.election_timeout;
    let mut unfair_view = Vec::new();
    for number in 0..60 {
        world.propose(4, &number.to_string());
        world.run_for(Duration::from_millis(100));
        if world.view(4) == 1 {
            unfair_view.push(world.pbft(4).view_timeout());
        }
    }
    world.assert_sound();
    assert!(!unfair_view.is_empty() && unfair_view.iter().all(|it| *it == one_view * 2), "{unfair_view:?}");
    assert!(world.applied(4).contains(&"left out".to_owned()));
    assert_eq!(world.pbft(4).view_timeout(), one_view, "view 2 is fair");
}

/// Slot 3 was prepared and slot 2 was not: slot 2 gets the null request, and slot 3 keeps what it had.
#[test]
fn gaps_are_filled_with_the_null_request() {
    let mut world = World::new(4);
    world.propose(1, "lost");
    world.bag.clear();
    world.propose(1, "kept");
    world.deliver_only(|it| it.to != 1 && !matches!(it.body, Body::Status(_)));
    assert_eq!(world.slots_applied(2), 1, "slot 2 is missing");
    world.crash(1);
    world.pass(Duration::from_secs(10), |_| true);
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    for id in 2..=4 {
        assert_eq!(world.applied(id), ["kept"]);
        assert_eq!(world.slots_applied(id), 3);
    }
}

/// One that leaves may be a liar; f + 1 are not all.
#[test]
fn one_that_leaves_is_not_followed_and_two_are() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.deliver_all();
    let leave = |world: &mut World, id: u64| {
        // It alone waits for something.
        world.propose(id, "unheard");
        world.bag.clear();
        world.now = world.now + Duration::from_secs(3);
        world.step(id, Input::Timer);
        world.deliver_only(|it| matches!(it.body, Body::ViewChange(_)));
        world.bag.clear();
    };
    leave(&mut world, 3);
    assert_eq!([1, 2, 3, 4].map(|id| world.view(id)), [0, 0, 1, 0]);
    leave(&mut world, 4);
    assert_eq!([1, 2, 3, 4].map(|id| world.view(id)), [1; 4]);
}

/// A replica that left alone learns what the others order, and what it wants is ordered.
#[test]
fn who_left_alone_is_served_all_the_same() {
    let mut world = World::new(4);
    world.isolate(3);
    world.propose(3, "unheard");
    world.now = world.now + Duration::from_secs(3);
    world.step(3, Input::Timer);
    world.heal();
    assert_eq!(world.view(3), 1);
    world.propose(2, "a");
    world.propose(3, "b");
    let read = world.read(3);
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    assert_eq!(world.view(1), 0);
    assert_eq!(world.pbft(3).status().leader, Some(NodeId(1)), "it knows who serves it");
    assert_eq!(world.applied(3).len(), 3, "{:?}", world.applied(3));
    assert!(world.answer(3, read).is_some());
}

/// What the new primary says the view begins with is computed by everybody from the same proofs; whoever leaves one out is
/// found out by the signatures.
#[test]
fn a_new_view_cannot_hide_what_was_prepared() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.deliver_only(|it| it.to != 1 && !is_commit(&it.body));
    world.bag.clear();
    world.crash(1);
    world.pass(Duration::from_secs(10), |it| !matches!(it.body, Body::NewView(_)));
    let new_view = world.take(|it| it.to == 3 && matches!(it.body, Body::NewView(_)));
    let Some(Body::NewView(new_view)) = new_view.first().map(|it| it.body.clone()) else {
        panic!("node 2 begins view 1");
    };
    assert_eq!(new_view.inherited().len(), 2);
    let mut config = world.machines[&2].config.clone();
    config.common.keys = crate::Keys::simulated(NodeId(2));
    let offer = |world: &mut World, changes| {
        let forged = NewView::signed(&config, 1, changes);
        let message = Message::new(Body::NewView(Box::new(forged)));
        world.step(3, Input::Recv { from: NodeId(2), message });
        world.pbft(3).meta.active
    };
    let mut without_proof = new_view.changes.clone();
    without_proof.iter_mut().for_each(|change| change.prepared.clear());
    assert!(!offer(&mut world, without_proof), "the proofs are signed by those who left");
    assert!(!offer(&mut world, new_view.changes[..2].to_vec()), "too few have left");
    let twice = vec![new_view.changes[0].clone(); 3];
    assert!(!offer(&mut world, twice), "each counts once");
    assert!(offer(&mut world, new_view.changes.clone()));
}

/// Node 1 slept while a view began and ended without it. It still thinks that it is the primary.
#[test]
fn a_primary_that_was_replaced_proposes_nothing_where_something_is_ordered() {
    let mut world = World::new(4);
    world.isolate(1);
    for number in 0..3 {
        world.propose(2, &number.to_string());
        world.run_for(Duration::from_secs(3));
    }
    assert_eq!((world.view(1), world.applied(2).len()), (0, 3));
    world.heal();
    // It hears what is ordered before it hears of the view.
    world.pass(Duration::from_secs(2), |it| !matches!(it.body, Body::NewView(_)));
    world.take(|it| matches!(it.body, Body::NewView(_)));
    assert_eq!((world.view(1), world.applied(1).len()), (0, 3));
    world.propose(1, "too late");
    let proposed = world.take(|it| matches!(it.body, Body::PrePrepare { .. }));
    let slots = proposed.iter().map(|it| match it.body {
        Body::PrePrepare { slot, .. } => slot,
        _ => Slot(0),
    });
    assert!(slots.clone().count() > 0 && slots.clone().all(|slot| slot > Slot(4)));
    world.run_for(Duration::from_secs(5));
    world.assert_sound();
    assert_eq!(world.applied(3).last().map(String::as_str), Some("too late"));
}

#[test]
fn the_view_timeout_doubles_until_something_is_executed() {
    let mut world = World::new(4);
    (2..=3).for_each(|id| world.crash(id));
    let timeout = world.pbft(4).view_timeout();
    world.propose(4, "a");
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.pbft(4).view_timeout(), timeout * 2);
    world.run_for(Duration::from_secs(60));
    assert_eq!(world.view(4), 1, "alone it goes no further");
    (2..=3).for_each(|id| world.restart(id));
    world.run_for(Duration::from_secs(20));
    world.assert_sound();
    assert_eq!(world.applied(4), ["a"]);
    assert_eq!(world.pbft(4).view_timeout(), timeout);
}

#[test]
fn a_batch_keeps_its_name_from_view_to_view() {
    let mut world = World::new(4);
    world.propose(1, "a");
    world.deliver_only(|it| it.to != 1 && !is_commit(&it.body));
    world.bag.clear();
    let before = world.pbft(2).log.get(Slot(2)).and_then(|cell| cell.record.accepted);
    world.crash(1);
    world.pass(Duration::from_secs(10), |_| true);
    world.run_for(Duration::from_secs(3));
    let after = world.pbft(2).log.get(Slot(2)).and_then(|cell| cell.decided());
    assert_eq!(before.map(|vote| vote.digest), after);
    assert_ne!(after, Some(Digest::NULL));
}
