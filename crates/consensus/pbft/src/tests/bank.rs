//! One regression test for each *planted* bug of PBFT: a known bug that a test can switch on, described in `planted.rs`. `regression_test!`
//! runs a scenario twice. Correct replicas must pass it, and replicas with the bug, which `plant` puts in their configuration, must fail
//! it. `[Bug => Name]` also requires that a replica itself reports the invariant `Name` as broken. Most scenarios need no final assertion,
//! because the cluster's `checker` records any violation of safety.
//!
//! Node 1 is the primary (leader) of view 0, node 2 of view 1, and so on. Slot (sequence number) 1 holds the membership, so the first
//! request gets slot 2. A checkpoint is taken every 4 slots, and a replica's *low water mark* is its last stable one. A *twin* is a second
//! node with the same identity and keys, numbered `id + TWIN`. Tests use it to make the primary equivocate.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `cluster.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `skip_time` moves the clock in one jump, fires every timer, and delivers the messages that match. `deliver_only` leaves the messages
//! that do not match in flight. `take` removes and returns the matching messages. `make_byzantine` exempts a node from the checks, and
//! passes each message that it sends through the given function. `executed` lists the commands that a node has applied. While a node's
//! `auto_sync` is off, its writes are not durable until `sync`, and a crash loses them.

use std::time::Duration;

use consensus::conformance::{self, TWIN, command_of, n};
use consensus::{Config, Input, regression_test};
use types::{NodeId, Slot, SlotState};

use super::byzantine;
use super::cluster::{Cluster, Envelope, is_commit, unchanged};
#[cfg(development)]
use crate::Planted;
use crate::{Body, Pbft, Signature};

regression_test! {
    /// Only node 2 sees a quorum of COMMITs and executes the request. It is then isolated, and the others change view.
    an_executed_request_survives_a_view_change, [Planted::DropsPrepared], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.propose(1, "a");
        cluster.deliver_only(|it| !is_commit(&it.message.body) || it.to == n(2));
        assert_eq!([1, 2, 3, 4].map(|id| cluster.executed(id).len()), [0, 1, 0, 0]);
        cluster.in_flight.clear();
        cluster.isolate(2);
        cluster.skip_time(Duration::from_secs(10), |_| true);
        cluster.run_for(Duration::from_secs(10));
        assert!(cluster.view(3) >= 2, "the isolated node 2 is the primary of view 1");
        cluster.into_inner()
    }
}

regression_test! {
    /// Node 4 has missed a stable checkpoint. The primary crashes, so the next view needs node 4, and starts above its low water mark.
    a_lagging_replica_joins_a_later_view, [Planted::RefusesLaterCheckpoint], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.isolate(4);
        for number in 0..4 {
            cluster.propose(2, &number.to_string());
            cluster.deliver_all();
        }
        assert_eq!([1, 2, 3, 4].map(|id| cluster.pbft(id).low_water_mark().0), [4, 4, 4, 0]);
        cluster.crash(1);
        cluster.heal();
        cluster.propose(2, "b");
        // Withhold retransmissions, so that node 4 learns of the checkpoint only from the view change.
        let is_retransmission = |body: &Body| matches!(body, Body::Status(_) | Body::Stable(_) | Body::Committed(_));
        for _ in 0..80 {
            cluster.skip_time(Duration::from_millis(50), |it| it.to != n(4) || !is_retransmission(&it.message.body));
            cluster.take(|it| is_retransmission(&it.message.body));
        }
        if cluster.view(2) != 1 || !cluster.executed(2).contains(&"b".to_owned()) {
            let stalled = format!("view {} has executed {:?}", cluster.view(2), cluster.executed(2));
            cluster.checker.report(stalled);
        }
        cluster.into_inner()
    }
}

regression_test! {
    /// Node 4 gets a read before it learns of a request that the others have executed.
    a_read_at_a_lagging_replica_sees_earlier_writes, [Planted::ReadsUnordered], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.isolate(4);
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.heal();
        cluster.read(4);
        cluster.run_for(Duration::from_secs(5));
        cluster.into_inner()
    }
}

regression_test! {
    /// The primary orders every request except those of node 3.
    censored_requests_are_executed, [Planted::IgnoresCensorship], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.make_byzantine(1, byzantine::censoring_node_3);
        cluster.propose(3, "left out");
        for number in 0..60 {
            cluster.propose(2, &number.to_string());
            cluster.run_for(Duration::from_millis(200));
        }
        if !cluster.executed(2).contains(&"left out".to_owned()) {
            cluster.checker.report("a replica was left out for 12 s".to_owned());
        }
        cluster.into_inner()
    }
}

regression_test! {
    /// The primary sends node 2 one proposal, and after node 2's restart another for the same slot.
    an_accepted_proposal_survives_a_restart, [Planted::ForgetsAccepted], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.add_twin(1);
        cluster.propose(1, "a");
        let first = cluster.take(|it| it.to == n(2) && matches!(it.message.body, Body::PrePrepare { .. }));
        cluster.in_flight.clear();
        cluster.propose(1 + TWIN, "b");
        let second = cluster.take(|it| it.to == n(2) && matches!(it.message.body, Body::PrePrepare { .. }));
        first.into_iter().for_each(|it| cluster.deliver(it));
        cluster.crash(2);
        cluster.restart(2);
        second.into_iter().for_each(|it| cluster.deliver(it));
        cluster.into_inner()
    }
}

regression_test! {
    /// The primary proposes "a" to nodes 2 and 3, and "b" to node 4, in the same slot.
    a_proposal_that_no_quorum_accepted_is_not_committed, [Planted::CommitsUnprepared => PreparedBeforeCommit], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.add_twin(1);
        cluster.propose(1, "a");
        cluster.in_flight.retain(|it| it.to != n(4));
        cluster.propose(1 + TWIN, "b");
        cluster.in_flight.retain(|it| it.from != n(1 + TWIN) || it.to == n(4));
        cluster.deliver_all();
        cluster.into_inner()
    }
}

regression_test! {
    /// Node 4 sends a request in node 2's name, with an invalid signature.
    a_forged_request_is_not_executed, [Planted::SkipsSignatureCheck], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.make_byzantine(4, unchanged);
        let nothing = Signature([0; 64]);
        let request = crate::Request {
            origin: NodeId(2),
            number: 1,
            at: Slot(0),
            commands: vec![command_of(2, 1, "nobody wanted this")],
            signature: nothing,
        };
        let message = crate::Message::new(Body::Requests(vec![request]));
        cluster.step(1, Input::Recv { from: NodeId(4), message });
        cluster.deliver_all();
        cluster.into_inner()
    }
}

regression_test! {
    /// The primary crashes before its proposal is durable.
    a_proposal_waits_for_the_disk, [Planted::ProposesEarly], |plant| slow_disks(plant)
}

regression_test! {
    /// The backups crash before their votes are durable.
    a_vote_waits_for_the_disk, [Planted::VotesEarly], |plant| slow_disks(plant)
}

/// All replicas crash before the first proposal is durable. The primary then proposes something else in that slot.
fn slow_disks(plant: &dyn Fn(&mut Config)) -> conformance::Cluster<Pbft> {
    let mut cluster = Cluster::with(4, plant);
    (1..=4).for_each(|id| cluster.node(id).auto_sync = false);
    cluster.propose(1, "a");
    cluster.deliver_all();
    for id in 1..=4 {
        cluster.crash(id);
        cluster.node(id).auto_sync = true;
        cluster.restart(id);
    }
    cluster.propose(1, "b");
    cluster.run_for(Duration::from_secs(5));
    cluster.into_inner()
}

/// A replica's own vote is also part of the commit certificate that it sends to lagging peers, so that certificate must wait for the
/// disk too (`althing sim --protocol pbft --seed 34`).
#[test]
fn a_commit_certificate_waits_until_its_own_vote_is_durable() {
    let mut cluster = Cluster::new(4);
    cluster.node(4).auto_sync = false;
    cluster.propose(1, "a");
    cluster.deliver_all();
    cluster.now = cluster.now + Duration::from_secs(1);
    // Node 3 reports that it has executed nothing, so node 4 answers with its commit certificates (`Committed`).
    let status = crate::Status { view: 0, active: true, stable: Slot(0), executed: Slot(0) };
    cluster.step(4, Input::Recv { from: NodeId(3), message: crate::Message::new(Body::Status(status)) });
    let is_proof = |it: &Envelope| it.from == n(4) && matches!(it.message.body, Body::Committed(_));
    assert_eq!(cluster.take(is_proof).len(), 0, "its own COMMIT is not durable yet");
    cluster.sync(4);
    assert_eq!(cluster.take(is_proof).len(), 1);
}

regression_test! {
    /// Node 2 starts a view change while its disk is stalled. A restart would make it forget a VIEW-CHANGE that it had sent.
    leaving_a_view_waits_for_the_disk, [Planted::LeavesViewEarly], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.crash(1);
        cluster.node(2).auto_sync = false;
        cluster.propose(2, "a");
        for _ in 0..3 {
            cluster.skip_time(Duration::from_secs(1), |_| true);
        }
        cluster.into_inner()
    }
}

regression_test! {
    /// Node 2 accepts a proposal in slot 2, whose record is then damaged. The Byzantine primary offers another for that slot.
    damage_is_not_a_shorter_log, [Planted::DamageIsForgotten], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.add_twin(1);
        cluster.propose(1, "a");
        let first = cluster.take(|it| it.to == n(2) && matches!(it.message.body, Body::PrePrepare { .. }));
        cluster.in_flight.clear();
        cluster.propose(1 + TWIN, "b");
        let second = cluster.take(|it| it.to == n(2) && matches!(it.message.body, Body::PrePrepare { .. }));
        first.into_iter().for_each(|it| cluster.deliver(it));
        cluster.crash(2);
        cluster.node(2).disk.log.insert(Slot(2), SlotState::Damaged);
        cluster.restart(2);
        second.into_iter().for_each(|it| cluster.deliver(it));
        cluster.into_inner()
    }
}

regression_test! {
    /// Every sync takes longer than the view timeout, and a request needs several in sequence.
    slow_disks_cause_no_view_change, [Planted::ViewTimerIgnoresDisks], |plant| {
        let mut cluster = Cluster::with(4, plant);
        cluster.run_for(Duration::from_millis(100));
        (1..=4).for_each(|id| cluster.node(id).auto_sync = false);
        cluster.propose(1, "a");
        for _ in 0..6 {
            cluster.run_for(Duration::from_millis(1_200));
            (1..=4).for_each(|id| cluster.sync(id));
        }
        if (1..=4).any(|id| cluster.view(id) > 0 || cluster.executed(id) != ["a"]) {
            cluster.checker.report("slow disks have deposed a correct primary".to_owned());
        }
        cluster.into_inner()
    }
}

/// Every planted bug has a regression test in this file.
#[cfg(development)]
#[test]
fn every_planted_bug_has_a_test() {
    let source = include_str!("bank.rs");
    for bug in Planted::ALL {
        assert!(source.contains(&format!("[Planted::{bug:?}")), "{bug:?} has no regression test");
    }
}
