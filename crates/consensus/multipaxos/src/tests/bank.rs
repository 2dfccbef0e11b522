//! Regression tests for the known bugs of Multi-Paxos that a test can plant. They are described in `planted.rs`.
//!
//! `regression_test!` runs a scenario with correct replicas, which must survive it, and then with each listed bug injected through `plant`,
//! which must be detected. `Bug => Name` names the invariant that the bug must break. Most scenarios need no final assertion: the cluster's
//! `checker` records any violation of safety, including a message that is sent before the state that it reports is durable. A *slot* is a
//! log index, a *ballot* is like a Raft term, and *chosen* means committed. Phase 1 (`Prepare`, `Promise`) is the election.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `helpers.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `elect` runs an election for the given node and delivers all messages. `win_phase1` stops delivering as soon as the node has won.
//! `with_spares` takes the number of voters, and of further nodes that are not members yet. `ballot(2, 1)` is ballot 2 of node 1.
//! `restart_with` takes a node, its promised ballot, and the ballot and command that it has accepted at each slot from 1 on (`None` is a
//! gap). `is_accept_for(message, node, slot)` matches an append that carries that slot to that node. `commit` and `try_commit` propose a
//! command, and run the cluster until it is applied; `try_commit` may give up. `await_agreement` runs until all running members have
//! applied all that is committed. `deliver_except` removes and returns the matching messages, and delivers the rest. `take` removes and
//! returns the matching messages. A request returns a token, by which `answer` finds its result. While a node's `auto_sync` is off, its
//! writes are not durable until `sync`, and a crash loses them. `disk.damage` makes the entry at the given log index unreadable.

use std::time::Duration;

use consensus::conformance::Envelope;
use consensus::regression_test;
use consensus::{Change, Config, Role};
use leader_log::Common;

use super::helpers::{
    Cluster, ballot, check_leaders_are_durable, elect, is_accept_for, new_cluster, restart_with, win_phase1,
};
use crate::{Message, MultiPaxos};

/// Reports a violation if the group cannot commit a command.
fn check_progress(cluster: &mut Cluster) {
    if !cluster.try_commit("after", Duration::from_secs(20)) {
        let state = cluster.describe();
        cluster.checker.report(format!("nothing is committed\n{state}"));
    }
}

fn is_append(envelope: &Envelope<MultiPaxos>) -> bool {
    matches!(envelope.message, Message::Common(Common::Append { .. }))
}

regression_test! {
    /// Node 3 misses two values that the others execute, and then becomes the leader.
    a_lagging_leader_does_not_reuse_executed_slots, [crate::Planted::PromiseOmitsChosen], |plant| {
        let mut cluster = new_cluster(3, plant);
        elect(&mut cluster, 1);
        cluster.isolate(3);
        cluster.propose(1, "a");
        cluster.propose(1, "b");
        cluster.deliver_all();
        cluster.crash(1);
        cluster.heal();
        elect(&mut cluster, 3);
        cluster.propose(3, "c");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Slots 1 to 3 were lost with their leader, but node 2 has accepted slot 4.
    a_new_leader_fills_gaps, [crate::Planted::LeavesGaps => NoGapsAfterPhase1], |plant| {
        let mut cluster = new_cluster(3, plant);
        let one = ballot(1, 1);
        restart_with(&mut cluster, 2, one, &[None, None, None, Some((one, "second"))]);
        cluster.crash(1);
        elect(&mut cluster, 3);
        let read = cluster.read_with(3, consensus::ReadLevel::ReadIndex);
        cluster.run_for(Duration::from_millis(500));
        if cluster.answer(3, read).is_none() {
            cluster.checker.report("the leader never answers a read".to_owned());
        }
        cluster
    }
}

regression_test! {
    /// Only node 1 reaches a quorum, and it lacks values that the others have executed.
    a_lagging_proposer_gets_promises, [crate::Planted::IgnoresLaggingProposer], |plant| {
        let mut cluster = new_cluster(5, plant);
        elect(&mut cluster, 5);
        cluster.isolate(1);
        (0..5).for_each(|number| cluster.commit(&format!("{number}")));
        cluster.heal();
        // Leave only the links of node 1.
        for (a, b) in [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)] {
            cluster.cut(a, b);
        }
        cluster.crash(5);
        check_progress(&mut cluster);
        cluster
    }
}

regression_test! {
    /// Node 1 wins the pre-vote, but only node 2 receives its `Prepare`. Node 2's promise arrives three times; it must count once, because
    /// two of five are not a quorum.
    a_promise_counts_once, [crate::Planted::CountsPromisesTwice], |plant| {
        let mut cluster = new_cluster(5, plant);
        elect(&mut cluster, 3);
        // Let node 1's election timeout expire.
        cluster.now = cluster.now + Duration::from_secs(3);
        cluster.timer(1);
        while cluster.role(1) == Role::PreCandidate && let Some(next) = cluster.in_flight.pop_front() {
            cluster.deliver(next);
        }
        let prepare = cluster.take(|it| matches!(it.message, Message::Prepare { .. }) && it.to.0 == 2);
        cluster.in_flight.clear();
        // Meanwhile the old leader chooses "a" with nodes 4 and 5.
        cluster.propose(3, "a");
        cluster.deliver_except(|it| it.to.0 <= 2);
        prepare.into_iter().for_each(|it| cluster.deliver(it));
        let promises = cluster.take(|it| matches!(it.message, Message::Promise { .. }));
        assert_eq!(promises.len(), 1);
        for _ in 0..3 {
            promises.iter().for_each(|it| cluster.deliver(it.clone()));
        }
        cluster.propose(1, "b");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Node 1 has accepted "old" in ballot 1, but "new" was chosen for the same slot in ballot 2. Then node 1 leads again.
    the_highest_ballot_decides, [crate::Planted::TakesFirstValue, crate::Planted::IgnoresAccepted], |plant| {
        let mut cluster = new_cluster(3, plant);
        elect(&mut cluster, 1);
        cluster.propose(1, "old");
        cluster.in_flight.clear();
        cluster.isolate(1);
        cluster.commit("new");
        let leader = cluster.leader().expect("a leader");
        cluster.crash(leader);
        cluster.heal();
        elect(&mut cluster, 1);
        cluster.propose(1, "c");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Two leaders each change the configuration {1, 2, 3}. Node 1 is isolated, and its change follows two unchosen values. Node 3
    /// completes its change to {3, 4, 5}. Nodes 1 and 2 must then be unable to choose anything.
    conflicting_configurations_are_never_merged, [crate::Planted::ReconfiguresEarly], |plant| {
        let mut cluster = with_two_learners(plant);
        cluster.propose(1, "x");
        cluster.propose(1, "y");
        cluster.reconfigure(1, &[Change::Remove { node: types::NodeId(3) }]);
        cluster.in_flight.clear();
        cluster.isolate(1);
        elect(&mut cluster, 3);
        let [one, two, four, five] = [1, 2, 4, 5].map(types::NodeId);
        let changes = [
            Change::Promote { node: four },
            Change::Promote { node: five },
            Change::Remove { node: one },
            Change::Remove { node: two },
        ];
        cluster.run_for(Duration::from_millis(500));
        cluster.reconfigure(3, &changes);
        // Node 2 receives the joint configuration, but nothing after it.
        while cluster.voters(3) != [3, 4, 5] || cluster.status(3).membership.is_joint() {
            let Some(next) = cluster.in_flight.pop_front() else { break };
            cluster.deliver(next);
        }
        assert_eq!(cluster.voters(3), [3, 4, 5]);
        cluster.cut(2, 3);
        cluster.deliver_except(|it| it.to == two);
        cluster.heal();
        (3..=5).for_each(|id| cluster.isolate(id));
        elect(&mut cluster, 1);
        cluster.propose(1, "z");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Nodes 4 and 5 are promoted while they lack an earlier chosen value. Then all old voters crash. Had the two accepted the
    /// configuration beyond that gap, they would be a quorum that could choose another value for the missing slot.
    new_voters_hold_all_slots_before_their_configuration, [crate::Planted::AcceptsConfigurationsAhead], |plant| {
        let mut cluster = with_two_learners(plant);
        let slot = cluster.status(1).last.0 + 1;
        cluster.propose(1, "x");
        let changes = [4, 5].map(|node| Change::Promote { node: types::NodeId(node) });
        let gone = [2, 3].map(|node| Change::Remove { node: types::NodeId(node) });
        // The learners miss "x". From then on, they receive only the entries after it.
        cluster.deliver_except(|it| is_accept_for(it, 4, slot) || is_accept_for(it, 5, slot));
        cluster.reconfigure(1, &[changes, gone].concat());
        for _ in 0..20 {
            deliver_without(&mut cluster, slot);
            cluster.now = cluster.now + Duration::from_millis(100);
            cluster.timer(1);
        }
        (1..=3).for_each(|id| cluster.crash(id));
        cluster.try_commit("z", Duration::from_secs(20));
        cluster
    }
}

/// Delivers all messages, but removes `slot` and the entries before it from appends to nodes 4 and 5.
fn deliver_without(cluster: &mut Cluster, slot: u64) {
    while let Some(mut next) = cluster.in_flight.pop_front() {
        let is_cut = is_accept_for(&next, 4, slot) || is_accept_for(&next, 5, slot);
        if let Message::Common(Common::Append { prev, entries, .. }) = &mut next.message
            && is_cut
        {
            entries.drain(..(slot - prev.0) as usize);
            *prev = types::Slot(slot);
        }
        cluster.deliver(next);
    }
}

/// Node 1 leads {1, 2, 3}, and nodes 4 and 5 are up-to-date learners.
fn with_two_learners(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with_spares(3, 2, plant);
    elect(&mut cluster, 1);
    let learner = |node| Change::AddLearner { node: types::NodeId(node), context: bytes::Bytes::new() };
    cluster.change(&[learner(4), learner(5)]);
    cluster.await_agreement();
    assert_eq!(cluster.leader(), Some(1));
    cluster
}

regression_test! {
    /// Nodes 1 and 2 choose "a". Then node 1 crashes, node 2's copy is damaged, and node 3, which never received it, tries to lead. If node
    /// 2 promised without reporting "a", node 3 would choose another value for its slot.
    an_acceptor_with_an_unreadable_value_does_not_promise, [crate::Planted::DamageIsBlank], |plant| {
        let mut cluster = new_cluster(3, plant);
        elect(&mut cluster, 1);
        cluster.isolate(3);
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.crash(1);
        cluster.crash(2);
        let last = cluster.node(2).disk.last().0;
        cluster.node(2).disk.damage(last);
        cluster.heal();
        cluster.restart(2);
        elect(&mut cluster, 3);
        cluster.propose(3, "b");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// An acceptor with a slow disk could lose its promise in a crash, so it must not send the promise before it is durable.
    a_promise_waits_for_the_disk, [crate::Planted::PromisesEarly], |plant| {
        let mut cluster = new_cluster(3, plant);
        cluster.node(2).auto_sync = false;
        elect(&mut cluster, 1);
        cluster
    }
}

regression_test! {
    /// A proposer with a slow disk could lose its ballot in a crash and use it again, so it must not send `Prepare` before the ballot is
    /// durable.
    a_ballot_waits_for_the_disk, [crate::Planted::PreparesEarly], |plant| {
        let mut cluster = new_cluster(3, plant);
        cluster.node(1).auto_sync = false;
        elect(&mut cluster, 1);
        cluster
    }
}

regression_test! {
    /// The proposer's own promise must be durable too. In a group of one, it is the whole quorum.
    an_own_promise_waits_for_the_disk, [crate::Planted::CountsOwnPromiseEarly], |plant| {
        let mut cluster = new_cluster(1, plant);
        cluster.node(1).auto_sync = false;
        win_phase1(&mut cluster, 1);
        check_leaders_are_durable(&mut cluster);
        cluster
    }
}

regression_test! {
    /// The leader counts `Accepted` towards a quorum, so the value must be durable first.
    a_value_beyond_a_gap_waits_for_the_disk, [crate::Planted::AcceptsAheadEarly], |plant| {
        let mut cluster = new_cluster(3, plant);
        elect(&mut cluster, 1);
        cluster.node(2).auto_sync = false;
        // The appends with "a" are lost, so "b" lies beyond a gap.
        cluster.propose(1, "a");
        cluster.in_flight.clear();
        cluster.propose(1, "b");
        let appends = cluster.take(is_append);
        appends.into_iter().for_each(|it| cluster.deliver(it));
        cluster
    }
}
