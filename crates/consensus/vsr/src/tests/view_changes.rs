//! How views change (Liskov and Cowling 2012, §4.2).

use std::time::Duration;

use consensus::conformance::{World, n};
use consensus::{Change, Role};

use super::stage::{deliver_but, led, primary, time_out, vsr};
use crate::{Message, Vsr};

/// All who miss the primary ask for the same view, whoever is first.
#[test]
fn views_are_led_in_turn() {
    let mut world = led(3, |_| {});
    for (round, next) in [2, 3, 1, 2].into_iter().enumerate() {
        let old = world.await_leader();
        world.crash(old);
        world.commit(&format!("{round}: without {old}"));
        assert_eq!(world.leader(), Some(next));
        world.restart(old);
        world.await_agreement();
        world.run_for(Duration::from_secs(3));
    }
    assert_eq!(vsr(&world, 1).epoch.number, 5, "one view for each");
}

/// The next in turn is down too: whoever notices asks for a view of its own, much sooner than for a lost primary.
#[test]
fn a_useless_primary_is_skipped_soon() {
    let mut world = led(5, |_| {});
    world.crash(1);
    world.crash(2);
    let timeout = vsr(&world, 3).config.election_timeout;
    assert!(world.until_within(timeout * 3, |world| world.leader().is_some()), "{}", world.portrait());
    assert!(vsr(&world, 3).epoch.number <= 4);
}

/// Nobody's view changes because somebody asks.
#[test]
fn a_view_begins_only_where_a_quorum_hears_no_primary() {
    let mut world = led(3, |_| {});
    world.isolate(3);
    world.run_for(Duration::from_secs(60));
    assert_eq!((world.role(3), vsr(&world, 3).epoch.number), (Role::PreCandidate, 1));
    world.heal();
    world.run_for(Duration::from_secs(5));
    assert_eq!((world.leader(), vsr(&world, 3).epoch.number), (Some(1), 1));
}

/// Its word that it takes part in a view, and in none before it, must survive a crash.
#[test]
fn do_view_change_waits_for_the_disk() {
    let mut world = led(3, |_| {});
    world.crash(1);
    world.machine(3).disk_is_fast = false;
    time_out(&mut world, 3);
    world.deliver_all();
    assert_eq!((vsr(&world, 3).epoch.number, vsr(&world, 2).epoch.number), (2, 1));
    world.sync(3);
    world.deliver_all();
    assert_eq!((primary(&world, 2), world.leader()), (2, Some(2)));
}

/// What it would begin with may be another history by then.
#[test]
fn a_primary_that_restarts_does_not_lead_its_view_again() {
    let mut world = led(3, |_| {});
    let view = vsr(&world, 1).epoch;
    world.crash(1);
    world.restart(1);
    world.await_leader();
    assert!(vsr(&world, 1).epoch > view);
    world.commit("after");
}

/// Its view was asked for by a quorum, and it knows at once that it cannot lead it any longer.
#[test]
fn a_primary_that_hears_no_quorum_abdicates() {
    let mut world = led(3, |_| {});
    world.isolate(1);
    let timeout = vsr(&world, 1).config.election_timeout;
    world.run_for(timeout + vsr(&world, 1).config.heartbeat_interval * 2);
    assert_eq!(world.role(1), Role::PreCandidate);
}

/// R4: copies count only once they are part of the history of the view.
#[test]
fn nothing_is_committed_before_a_quorum_took_over_the_history() {
    let mut world = led(3, |_| {});
    world.crash(1);
    world.machine(3).disk_is_fast = false;
    time_out(&mut world, 3);
    for _ in 0..3 {
        world.deliver_all();
        if world.leader().is_none() {
            world.sync(3);
        }
    }
    assert_eq!(world.leader(), Some(2));
    world.propose(2, "a");
    world.deliver_all();
    assert!(!world.has(2, "a") && vsr(&world, 3).log_view == vsr(&world, 2).epoch);
    world.machine(3).disk_is_fast = true;
    world.sync(3);
    world.deliver_all();
    assert!(world.has(2, "a"));
}

/// The target needs nobody's leave, and what its predecessor was promised is void.
#[test]
fn the_primary_sends_another_into_a_view_of_its_own() {
    let mut world = led(3, |config| config.lease_drift_ppm = Some(1_000));
    world.run_for(Duration::from_secs(2));
    world.transfer(1, Some(3));
    let asked = deliver_but(&mut world, |message| matches!(message, Message::StartViewChange { .. }));
    assert!(asked.is_empty());
    assert_eq!((world.leader(), vsr(&world, 1).epoch.number), (Some(3), 2));
}

/// Seed 273 of the simulator: the only one who knows that a learner votes now needs its vote to go on.
#[test]
fn whoever_does_not_know_that_it_votes_has_a_voice_all_the_same() {
    let mut world = World::<Vsr>::with_spares(1, 1, |_| {});
    world.commit("before");
    world.reconfigure(1, &[Change::AddVoter { node: n(2), context: Default::default() }]);
    for _ in 0..1000 {
        if vsr(&world, 1).membership().is_joint() {
            break;
        }
        world.advance();
    }
    world.bag.clear();
    world.crash(1);
    world.restart(1);
    assert!(!vsr(&world, 2).membership().votes(n(2)));
    world.commit("after");
    assert_eq!(world.voters(1), [1, 2]);
}
