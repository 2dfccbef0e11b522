//! Phase 1: what a new leader learns, and what it proposes.

use std::time::Duration;

use consensus::conformance::{Envelope, n};
use consensus::{Event, Protocol, Role};
use leader_log::Common;
use types::Rng;

use super::stage::{Stage, ballot, deliver_but, elect, elect_silently, give, stage, take};
use crate::Message;

/// Of three replicas the first is down after so many commands, which the third has not heard of.
fn lose_leader_while_one_lags(cluster: &mut Stage, commands: u64) {
    elect(cluster, 1);
    cluster.isolate(3);
    (0..commands).for_each(|number| cluster.commit(&format!("{number}")));
    cluster.crash(1);
    cluster.heal();
}

/// "Paxos Made Simple" §3: phase 1 is executed for infinitely many instances at once; each command then costs phase 2 only.
#[test]
fn phase_1_is_once_for_all_slots() {
    let mut cluster = stage(3, |_| {});
    elect(&mut cluster, 1);
    for number in 0..20 {
        cluster.propose(1, &format!("{number}"));
        assert!(
            cluster.in_flight.iter().all(|it| matches!(it.message, Message::Common(Common::Append { .. })))
        );
        cluster.deliver_all();
    }
    assert_eq!(cluster.applied(2).len(), 20);
    cluster.assert_safe();
}

/// X1, the table in `prepare`: the highest ballot wins at each slot by itself, and no-ops fill the gaps.
#[test]
fn the_value_of_the_highest_ballot_is_proposed_again() {
    let mut cluster = stage(5, |_| {});
    let (two, three, four, five) = (ballot(2, 1), ballot(3, 2), ballot(4, 3), ballot(5, 2));
    give(&mut cluster, 1, five, &[Some((three, "a")), None, Some((two, "old"))]);
    give(&mut cluster, 2, five, &[Some((three, "a")), Some((four, "b"))]);
    give(&mut cluster, 3, five, &[None, None, Some((five, "new")), None, Some((two, "e"))]);
    (4..=5).for_each(|id| cluster.crash(id));
    elect(&mut cluster, 1);
    assert_eq!(cluster.applied(1), ["a", "b", "new", "e"]);
    assert!(cluster.committed_last().is_some_and(|last| last.0 >= 5), "with a no-op at 4");
    assert!((2..=3).all(|id| cluster.applied(id) == cluster.applied(1)));
    cluster.assert_safe();
}

/// Paxi's leaders reused slots that others had executed: a promise tells of these too (X2).
#[test]
fn whoever_lagged_learns_in_phase_1_what_is_chosen() {
    let mut cluster = stage(3, |_| {});
    lose_leader_while_one_lags(&mut cluster, 10);
    elect(&mut cluster, 3);
    assert_eq!((cluster.leader(), cluster.applied(3).len()), (Some(3), 10));
    cluster.assert_safe();
}

/// A promise of many slots comes in as many messages as it takes.
#[test]
fn a_long_promise_is_told_in_pieces() {
    let mut cluster = stage(3, |config| config.append_bytes_max = 200);
    lose_leader_while_one_lags(&mut cluster, 10);
    cluster.message_check = Some(|_, _, message| match message {
        Message::Promise { accepted, .. } if accepted.len() > 3 => Err(format!("{} at once", accepted.len())),
        _ => Ok(()),
    });
    elect(&mut cluster, 3);
    assert_eq!(cluster.applied(3).len(), 10);
    cluster.assert_safe();
}

/// Each part of a long promise is a reason to wait for the next: whoever began again would never hear the end.
#[test]
fn a_candidate_waits_while_it_is_told_more() {
    let mut cluster = stage(3, |config| config.append_bytes_max = 1);
    lose_leader_while_one_lags(&mut cluster, 20);
    cluster.now = cluster.now + Duration::from_secs(3);
    cluster.timer(3);
    for _ in 0..1_000 {
        let Some(next) = cluster.in_flight.pop_front() else { break };
        cluster.now = cluster.now + cluster.node(3).config.election_timeout / 4;
        if cluster
            .node(3)
            .core
            .deadline()
            .is_some_and(|deadline| cluster.true_time(3, deadline) <= cluster.now)
        {
            cluster.timer(3);
        }
        cluster.deliver(next);
        if cluster.role(3) == Role::Leader {
            return;
        }
    }
    panic!("{}", cluster.describe());
}

/// X2: what is no longer in memory cannot be told. Whoever knows it leads instead.
#[test]
fn whoever_cannot_be_told_everything_lets_others_lead() {
    let mut cluster = stage(3, |config| {
        config.cache_bytes_max = 0;
        config.checkpoint_entries = 5;
        config.retained_entries = 0;
    });
    lose_leader_while_one_lags(&mut cluster, 10);
    elect_silently(&mut cluster, 3);
    assert_ne!(cluster.role(3), Role::Leader, "node 2 has more than it can tell");
    assert_eq!(cluster.await_leader(), 2);
    cluster.await_agreement();
    assert_eq!(cluster.applied(3).len(), 10);
}

/// R1: nobody proposes twice in one ballot, whatever it forgets when it crashes.
#[test]
fn no_ballot_is_used_twice() {
    let mut cluster = stage(3, |_| {});
    let mut ballots = Vec::new();
    for round in 0..6 {
        cluster.node(1).auto_sync = round % 2 == 0;
        elect_silently(&mut cluster, 1);
        ballots.extend(cluster.in_flight.drain(..).filter_map(|it| match it.message {
            Message::Prepare { ballot, .. } => Some(ballot),
            Message::Common(Common::Append { epoch, .. }) => Some(epoch),
            _ => None,
        }));
        cluster.crash(1);
        cluster.restart(1);
        cluster.node(1).auto_sync = true;
        cluster.node(1).disk.sync();
    }
    ballots.dedup();
    assert!(ballots.len() >= 3 && ballots.is_sorted_by(|a, b| a < b), "{ballots:?}");
    cluster.assert_safe();
}

/// "Paxos Made Simple" §2.5: an acceptor that ignores a proposer should tell it of the higher ballot.
#[test]
fn a_refusal_names_the_higher_ballot() {
    let mut cluster = stage(3, |_| {});
    let high = ballot(9, 2);
    give(&mut cluster, 2, high, &[]);
    give(&mut cluster, 3, high, &[]);
    cluster.now = cluster.now + Duration::from_secs(3);
    cluster.timer(1);
    deliver_but(&mut cluster, |_| false);
    assert_eq!(cluster.status(1).epoch, high);
    elect(&mut cluster, 1);
    assert_eq!(cluster.status(1).epoch, ballot(10, 1));
}

/// R10: a replica that is alone in its opinion raises nobody's ballot, its own included.
#[test]
fn whoever_hears_a_leader_supports_nobody() {
    let mut cluster = stage(3, |_| {});
    elect(&mut cluster, 1);
    let before = cluster.status(3).epoch;
    cluster.cut(1, 3);
    for _ in 0..10 {
        cluster.run_for(Duration::from_secs(1));
        assert_eq!((cluster.leader(), cluster.status(3).epoch), (Some(1), before));
    }
    cluster.commit("a");
}

/// Dueling proposers, who outbid each other for ever in the paper's example: here whoever has just promised waits as long as
/// whoever has just asked.
#[test]
fn proposers_do_not_duel_for_long() {
    let mut cluster = stage(5, |_| {});
    let mut rng = Rng::new(1);
    for round in 0..100 {
        cluster.run_for(Duration::from_secs(3));
        let leader = cluster.leader().expect("somebody leads");
        // It is gone for a moment, everybody asks at once, and what they say crosses.
        cluster.crash(leader);
        cluster.now = cluster.now + Duration::from_secs(2);
        let started = cluster.now;
        (1..=5).for_each(|id| cluster.timer(id));
        while let Some(next) = cluster.pick_message(&mut rng) {
            cluster.deliver(next);
        }
        cluster.until("a leader", |cluster| cluster.leader().is_some());
        assert!(cluster.now.since(started) < Duration::from_secs(8), "round {round}");
        cluster.restart(leader);
    }
}

/// The leader asks its successor to take over; whoever hears the old leader promises all the same.
#[test]
fn leadership_moves_to_the_transfer_target() {
    let mut cluster = stage(3, |_| {});
    elect(&mut cluster, 1);
    cluster.commit("a");
    cluster.transfer(1, Some(3));
    cluster.deliver_all();
    assert_eq!((cluster.leader(), cluster.role(1)), (Some(3), Role::Follower));
    cluster.commit("b");
    let led = cluster.nodes[&n(3)]
        .events
        .iter()
        .filter(|it| matches!(it, Event::Leadership { role: Role::Leader, .. }));
    assert_eq!(led.count(), 1);
}

/// A promise that arrives after another ballot has begun belongs to nobody.
#[test]
fn late_promises_count_for_nothing() {
    let mut cluster = stage(3, |_| {});
    cluster.now = cluster.now + Duration::from_secs(3);
    cluster.timer(1);
    deliver_but(&mut cluster, |it| matches!(it.message, Message::Promise { .. }));
    assert_eq!(cluster.role(1), Role::Candidate);
    cluster.now = cluster.now + Duration::from_secs(3);
    cluster.timer(1);
    let support = take(&mut cluster, |it| matches!(it.message, Message::Canvass { .. }));
    support.into_iter().for_each(|it| cluster.deliver(it));
    let is_promise = |it: &Envelope<_>| matches!(it.message, Message::Promise { .. });
    while !cluster.in_flight.front().is_some_and(is_promise)
        && let Some(next) = cluster.in_flight.pop_front()
    {
        cluster.deliver(next);
    }
    let promise = cluster.in_flight.pop_front().expect("a promise");
    let mut old = promise.clone();
    if let Message::Promise { ballot, .. } = &mut old.message {
        ballot.number -= 1;
    }
    cluster.deliver(old);
    assert_eq!(cluster.role(1), Role::Candidate);
    cluster.deliver(promise);
    assert_eq!(cluster.role(1), Role::Leader);
    cluster.assert_safe();
}

/// Every write says how much was chosen. So a restarted replica lacks nothing that others have thrown away, and can lead again at
/// once; here it is the only one who may. (A storm of seed 1980 found a group that waited for ever.)
#[test]
fn a_restart_remembers_what_is_chosen() {
    let mut cluster = stage(3, |config| {
        config.priority = u64::from(config.id == n(1));
        config.cache_bytes_max = 300; // the last few
        config.checkpoint_entries = 100;
    });
    elect(&mut cluster, 1);
    (0..10).for_each(|number| cluster.commit(&format!("{number}")));
    cluster.await_agreement();
    cluster.crash(1);
    cluster.restart(1);
    assert_eq!(cluster.applied(1).len(), 9, "all but what no later write told of");
    cluster.commit("after");
    assert_eq!(cluster.leader(), Some(1));
    cluster.await_agreement();
}
