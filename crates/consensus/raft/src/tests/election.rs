//! Tests of elections: who may win, when a leader steps down, and when a working leader must stay.
//!
//! The election timeout is 1 s, and the heartbeat interval 100 ms. `give_logs` takes each node's log as the terms of its entries, and
//! then the current term. With `auto_sync` off, a node's writes become durable only at `sync`.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `fixture.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `elect` runs an election for the given node and delivers all messages. `time_out` jumps to a node's next deadline and fires its timer.
//! `assert_safe` fails if the cluster's checker has seen a broken invariant.

use leader_log::Common;
use std::time::Duration;

use consensus::{Consensus, Input, Protocol, Role};
use types::{Epoch, Slot, Time};

use super::fixture::Cluster;
use super::fixture::n;
use crate::Message;

/// The current term of node `id`.
fn term(cluster: &Cluster, id: u64) -> u64 {
    cluster.raft(id).status().epoch.number
}

#[test]
fn a_single_node_elects_itself_at_once_and_needs_no_timer() {
    let mut cluster = Cluster::new(1);
    assert_eq!(cluster.raft(1).deadline(), Some(cluster.now));
    cluster.timer(1);
    assert_eq!(cluster.role(1), Role::Leader);
    assert_eq!(cluster.raft(1).deadline(), None);
    assert!(cluster.in_flight.is_empty());
}

/// Ongaro's Raft dissertation §4.2.3: a node that hears a leader ignores vote requests, even those with a later term and a better log.
/// (`told` would mark the target of a leadership transfer, which is exempt.)
#[test]
fn a_follower_that_hears_its_leader_ignores_candidates() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let (incarnation, last, last_term) = (3, Slot(99), 8);
    let vote = Message::RequestVote { term: 9, pre: false, told: false, incarnation, last, last_term };
    for node in [1, 2] {
        cluster.step(node, Input::Recv { from: n(3), message: vote.clone() });
        assert_eq!(term(&cluster, node), 1);
    }
    cluster.isolate(2);
    cluster.now = cluster.now + Duration::from_secs(1);
    cluster.step(2, Input::Recv { from: n(3), message: vote });
    assert_eq!(term(&cluster, 2), 9, "it adopts the term after an election timeout without a leader");
}

/// Ongaro's dissertation §6.2: clients of a leader that is cut off must not wait for ever.
#[test]
fn a_leader_without_a_quorum_steps_down_within_an_election_timeout() {
    let mut cluster = Cluster::new(5);
    cluster.elect(1);
    cluster.crash(2);
    cluster.crash(3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.leader(), Some(1), "three of five are enough");
    cluster.crash(4);
    cluster.run_for(Duration::from_millis(1000));
    assert_eq!(cluster.role(1), Role::Follower);
    cluster.assert_safe();
}

/// hashicorp/raft #605: the followers have recently heard from the restarted node as their leader. That must not make them refuse its own
/// candidacy.
#[test]
fn a_leader_that_restarts_may_be_elected_again_at_once() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.crash(1);
    cluster.restart(1);
    // Hand each follower a heartbeat from node 1 in term 1, so that they regard it as their leader. Then fire its election timer.
    let deadline = cluster.raft(1).deadline().expect("an election deadline");
    let step = |cluster: &mut Cluster, node| cluster.step(node, Input::Timer);
    for node in [2, 3] {
        cluster.now = cluster.now + Duration::from_millis(1);
        let (verified, round) = (Slot(0), 0);
        let (term, incarnation) = (1, 1);
        let alive = Message::Common(Common::Heartbeat {
            epoch: Epoch::of(term),
            incarnation,
            commit: verified,
            round,
            sent: Time(0),
            rest: false,
        });
        cluster.step(node, Input::Recv { from: n(1), message: alive });
    }
    cluster.now = cluster.now.max(deadline);
    step(&mut cluster, 1);
    cluster.deliver_all();
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn a_shorter_or_older_log_does_not_win() {
    // Node 1's log is `[1, 1]`. Each case gives the log of both other nodes, and whether node 1 wins against it.
    for (other, wins) in [(&[1, 1][..], true), (&[1][..], true), (&[1, 1, 1][..], false), (&[2][..], false)] {
        let mut cluster = Cluster::new(3);
        cluster.give_logs(&[&[1, 1], other, other], 2);
        cluster.elect(1);
        assert_eq!(cluster.leader() == Some(1), wins, "against {other:?}");
        cluster.assert_safe();
    }
}

#[test]
fn nothing_that_reveals_a_vote_leaves_before_it_is_durable() {
    let mut cluster = Cluster::new(3);
    for node in 1..=3 {
        cluster.node(node).auto_sync = false;
    }
    cluster.time_out(1);
    cluster.deliver_all();
    assert_eq!(cluster.role(1), Role::Candidate, "it has won the pre-vote");
    assert!(cluster.in_flight.is_empty(), "but its own vote is not durable");
    cluster.sync(1);
    cluster.deliver_all();
    assert_eq!(cluster.role(1), Role::Candidate, "the other votes are not durable");
    cluster.sync(2);
    cluster.deliver_all();
    assert_eq!(cluster.role(1), Role::Leader);
}

/// Each node's randomised election timeout lies between 1 s and 2 s, differs from its neighbours', and is the same in every run.
#[test]
fn waits_are_drawn_from_the_seed_between_one_and_two_timeouts() {
    let waits =
        |cluster: &Cluster| (1..=5).map(|node| cluster.raft(node).election_timer.wait).collect::<Vec<_>>();
    let (first, again) = (Cluster::new(5), Cluster::new(5));
    assert_eq!(waits(&first), waits(&again));
    let range = Duration::from_secs(1)..Duration::from_secs(2);
    assert!(waits(&first).iter().all(|wait| range.contains(wait)), "{:?}", waits(&first));
    assert!(waits(&first).windows(2).all(|pair| pair[0] != pair[1]));
}

/// A process that ends closes its connections; its followers then need not wait for an election timeout.
#[test]
fn a_leader_whose_connections_all_break_is_replaced_early() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.run_for(Duration::from_millis(500));
    cluster.crash(1);
    for node in [2, 3] {
        cluster.step(node, Input::Unreachable { peer: n(1) });
    }
    cluster.run_for(Duration::from_millis(400));
    assert!(cluster.leader().is_some());
    cluster.assert_safe();
}

#[test]
fn one_broken_connection_does_not_depose_the_leader() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.run_for(Duration::from_millis(500));
    cluster.cut(1, 3);
    for _ in 0..5 {
        cluster.step(3, Input::Unreachable { peer: n(1) });
        cluster.run_for(Duration::from_millis(500));
        assert_eq!((cluster.leader(), term(&cluster, 1)), (Some(1), 1));
    }
    cluster.assert_safe();
}

#[test]
fn repeated_writes_of_the_vote_do_not_put_off_the_next_election_for_ever() {
    let mut cluster = Cluster::new(3);
    cluster.isolate(1);
    // Two failed rounds, so that the node backs off.
    for term in [1, 2] {
        let message = Message::RequestVote {
            term,
            pre: false,
            told: false,
            incarnation: 3,
            last: Slot(0),
            last_term: 0,
        };
        cluster.step(1, Input::Recv { from: n(3), message });
    }
    for _ in 0..10 {
        cluster.node(1).core.save_meta();
        cluster.step(1, Input::Timer);
        cluster.run_for(Duration::from_secs(1));
    }
    assert_eq!(cluster.role(1), Role::PreCandidate);
}

/// Pre-votes that cannot succeed must not raise any node's term.
#[test]
fn a_minority_never_raises_the_term() {
    let mut cluster = Cluster::new(5);
    cluster.crash(3);
    cluster.crash(4);
    cluster.crash(5);
    cluster.run_for(Duration::from_secs(60));
    assert_eq!((term(&cluster, 1), term(&cluster, 2)), (0, 0));
}

#[test]
fn every_change_of_leadership_is_announced_once() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.isolate(1);
    cluster.run_for(Duration::from_secs(5));
    let announced = |id: u64| {
        let events = cluster.nodes[&n(id)].events.iter();
        let leaderships = events.filter_map(|event| match event {
            consensus::Event::Leadership { role, epoch, leader } => Some((*role, *epoch, *leader)),
            _ => None,
        });
        leaderships.collect::<Vec<_>>()
    };
    // Each announcement is the node's role, its term, and the leader that it knows of.
    assert_eq!(
        announced(1)[..5],
        [
            (Role::Follower, Epoch::of(0), None),
            (Role::PreCandidate, Epoch::of(0), None),
            (Role::Candidate, Epoch::of(1), None),
            (Role::Leader, Epoch::of(1), Some(n(1))),
            (Role::Follower, Epoch::of(1), None),
        ]
    );
}
