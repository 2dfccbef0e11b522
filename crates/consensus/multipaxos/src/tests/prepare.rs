//! Phase 1: what a new leader learns, and what it proposes.

use std::time::Duration;

use consensus::conformance::{Envelope, n};
use consensus::{Event, Protocol, Role};
use leader_log::Common;
use types::Rng;

use super::stage::{Stage, ballot, deliver_but, elect, elect_silently, give, stage, take};
use crate::Message;

/// Of three replicas the first is down after so many commands, which the third has not heard of.
fn lose_leader_while_one_lags(world: &mut Stage, commands: u64) {
    elect(world, 1);
    world.isolate(3);
    (0..commands).for_each(|number| world.commit(&format!("{number}")));
    world.crash(1);
    world.heal();
}

/// "Paxos Made Simple" §3: phase 1 is executed for infinitely many instances at once; each command then costs phase 2 only.
#[test]
fn phase_1_is_once_for_all_slots() {
    let mut world = stage(3, |_| {});
    elect(&mut world, 1);
    for number in 0..20 {
        world.propose(1, &format!("{number}"));
        assert!(world.bag.iter().all(|it| matches!(it.message, Message::Common(Common::Append { .. }))));
        world.deliver_all();
    }
    assert_eq!(world.applied(2).len(), 20);
    world.assert_sound();
}

/// X1, the table in `prepare`: the highest ballot wins at each slot by itself, and no-ops fill the gaps.
#[test]
fn the_value_of_the_highest_ballot_is_proposed_again() {
    let mut world = stage(5, |_| {});
    let (two, three, four, five) = (ballot(2, 1), ballot(3, 2), ballot(4, 3), ballot(5, 2));
    give(&mut world, 1, five, &[Some((three, "a")), None, Some((two, "old"))]);
    give(&mut world, 2, five, &[Some((three, "a")), Some((four, "b"))]);
    give(&mut world, 3, five, &[None, None, Some((five, "new")), None, Some((two, "e"))]);
    (4..=5).for_each(|id| world.crash(id));
    elect(&mut world, 1);
    assert_eq!(world.applied(1), ["a", "b", "new", "e"]);
    assert!(world.committed_last().is_some_and(|last| last.0 >= 5), "with a no-op at 4");
    assert!((2..=3).all(|id| world.applied(id) == world.applied(1)));
    world.assert_sound();
}

/// Paxi's leaders reused slots that others had executed: a promise tells of these too (X2).
#[test]
fn whoever_lagged_learns_in_phase_1_what_is_chosen() {
    let mut world = stage(3, |_| {});
    lose_leader_while_one_lags(&mut world, 10);
    elect(&mut world, 3);
    assert_eq!((world.leader(), world.applied(3).len()), (Some(3), 10));
    world.assert_sound();
}

/// A promise of many slots comes in as many messages as it takes.
#[test]
fn a_long_promise_is_told_in_pieces() {
    let mut world = stage(3, |config| config.append_bytes_max = 200);
    lose_leader_while_one_lags(&mut world, 10);
    world.witness = Some(|_, _, message| match message {
        Message::Promise { accepted, .. } if accepted.len() > 3 => Err(format!("{} at once", accepted.len())),
        _ => Ok(()),
    });
    elect(&mut world, 3);
    assert_eq!(world.applied(3).len(), 10);
    world.assert_sound();
}

/// Each part of a long promise is a reason to wait for the next: whoever began again would never hear the end.
#[test]
fn a_candidate_waits_while_it_is_told_more() {
    let mut world = stage(3, |config| config.append_bytes_max = 1);
    lose_leader_while_one_lags(&mut world, 20);
    world.now = world.now + Duration::from_secs(3);
    world.timer(3);
    for _ in 0..1_000 {
        let Some(next) = world.bag.pop_front() else { break };
        world.now = world.now + world.machine(3).config.election_timeout / 4;
        if world.machine(3).core.deadline().is_some_and(|deadline| world.world_time(3, deadline) <= world.now)
        {
            world.timer(3);
        }
        world.deliver(next);
        if world.role(3) == Role::Leader {
            return;
        }
    }
    panic!("{}", world.portrait());
}

/// X2: what is no longer in memory cannot be told. Whoever knows it leads instead.
#[test]
fn whoever_cannot_be_told_everything_lets_others_lead() {
    let mut world = stage(3, |config| {
        config.cache_bytes_max = 0;
        config.checkpoint_entries = 5;
        config.retained_entries = 0;
    });
    lose_leader_while_one_lags(&mut world, 10);
    elect_silently(&mut world, 3);
    assert_ne!(world.role(3), Role::Leader, "node 2 has more than it can tell");
    assert_eq!(world.await_leader(), 2);
    world.await_agreement();
    assert_eq!(world.applied(3).len(), 10);
}

/// R1: nobody proposes twice in one ballot, whatever it forgets when it crashes.
#[test]
fn no_ballot_is_used_twice() {
    let mut world = stage(3, |_| {});
    let mut ballots = Vec::new();
    for round in 0..6 {
        world.machine(1).disk_is_fast = round % 2 == 0;
        elect_silently(&mut world, 1);
        ballots.extend(world.bag.drain(..).filter_map(|it| match it.message {
            Message::Prepare { ballot, .. } => Some(ballot),
            Message::Common(Common::Append { epoch, .. }) => Some(epoch),
            _ => None,
        }));
        world.crash(1);
        world.restart(1);
        world.machine(1).disk_is_fast = true;
        world.machine(1).disk.sync();
    }
    ballots.dedup();
    assert!(ballots.len() >= 3 && ballots.is_sorted_by(|a, b| a < b), "{ballots:?}");
    world.assert_sound();
}

/// "Paxos Made Simple" §2.5: an acceptor that ignores a proposer should tell it of the higher ballot.
#[test]
fn a_refusal_names_the_higher_ballot() {
    let mut world = stage(3, |_| {});
    let high = ballot(9, 2);
    give(&mut world, 2, high, &[]);
    give(&mut world, 3, high, &[]);
    world.now = world.now + Duration::from_secs(3);
    world.timer(1);
    deliver_but(&mut world, |_| false);
    assert_eq!(world.status(1).epoch, high);
    elect(&mut world, 1);
    assert_eq!(world.status(1).epoch, ballot(10, 1));
}

/// R10: a replica that is alone in its opinion raises nobody's ballot, its own included.
#[test]
fn whoever_hears_a_leader_supports_nobody() {
    let mut world = stage(3, |_| {});
    elect(&mut world, 1);
    let before = world.status(3).epoch;
    world.cut(1, 3);
    for _ in 0..10 {
        world.run_for(Duration::from_secs(1));
        assert_eq!((world.leader(), world.status(3).epoch), (Some(1), before));
    }
    world.commit("a");
}

/// Dueling proposers, who outbid each other for ever in the paper's example: here whoever has just promised waits as long as
/// whoever has just asked.
#[test]
fn proposers_do_not_duel_for_long() {
    let mut world = stage(5, |_| {});
    let mut rng = Rng::new(1);
    for round in 0..100 {
        world.run_for(Duration::from_secs(3));
        let leader = world.leader().expect("somebody leads");
        // It is gone for a moment, everybody asks at once, and what they say crosses.
        world.crash(leader);
        world.now = world.now + Duration::from_secs(2);
        let started = world.now;
        (1..=5).for_each(|id| world.timer(id));
        while let Some(next) = world.pick_message(&mut rng) {
            world.deliver(next);
        }
        world.until("a leader", |world| world.leader().is_some());
        assert!(world.now.since(started) < Duration::from_secs(8), "round {round}");
        world.restart(leader);
    }
}

/// The leader asks its successor to take over; whoever hears the old leader promises all the same.
#[test]
fn leadership_moves_to_whom_the_leader_chooses() {
    let mut world = stage(3, |_| {});
    elect(&mut world, 1);
    world.commit("a");
    world.transfer(1, Some(3));
    world.deliver_all();
    assert_eq!((world.leader(), world.role(1)), (Some(3), Role::Follower));
    world.commit("b");
    let led = world.machines[&n(3)]
        .events
        .iter()
        .filter(|it| matches!(it, Event::Leadership { role: Role::Leader, .. }));
    assert_eq!(led.count(), 1);
}

/// A promise that arrives after another ballot has begun belongs to nobody.
#[test]
fn late_promises_count_for_nothing() {
    let mut world = stage(3, |_| {});
    world.now = world.now + Duration::from_secs(3);
    world.timer(1);
    deliver_but(&mut world, |it| matches!(it.message, Message::Promise { .. }));
    assert_eq!(world.role(1), Role::Candidate);
    world.now = world.now + Duration::from_secs(3);
    world.timer(1);
    let support = take(&mut world, |it| matches!(it.message, Message::Canvass { .. }));
    support.into_iter().for_each(|it| world.deliver(it));
    let is_promise = |it: &Envelope<_>| matches!(it.message, Message::Promise { .. });
    while !world.bag.front().is_some_and(is_promise)
        && let Some(next) = world.bag.pop_front()
    {
        world.deliver(next);
    }
    let promise = world.bag.pop_front().expect("a promise");
    let mut old = promise.clone();
    if let Message::Promise { ballot, .. } = &mut old.message {
        ballot.number -= 1;
    }
    world.deliver(old);
    assert_eq!(world.role(1), Role::Candidate);
    world.deliver(promise);
    assert_eq!(world.role(1), Role::Leader);
    world.assert_sound();
}

/// Every write says how much was chosen. So a restarted replica lacks nothing that others have thrown away, and can lead again at
/// once; here it is the only one who may. (A storm of seed 1980 found a group that waited for ever.)
#[test]
fn a_restart_remembers_what_is_chosen() {
    let mut world = stage(3, |config| {
        config.priority = u64::from(config.id == n(1));
        config.cache_bytes_max = 300; // the last few
        config.checkpoint_entries = 100;
    });
    elect(&mut world, 1);
    (0..10).for_each(|number| world.commit(&format!("{number}")));
    world.await_agreement();
    world.crash(1);
    world.restart(1);
    assert_eq!(world.applied(1).len(), 9, "all but what no later write told of");
    world.commit("after");
    assert_eq!(world.leader(), Some(1));
    world.await_agreement();
}
