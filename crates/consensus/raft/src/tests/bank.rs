//! Regression tests for known bugs in Raft. Correct replicas survive each scenario, and the same scenario exposes the bug once that is
//! switched on (*planted*).
//!
//! Each `regression_test!` lists the test's name, its bug, and its scenario, which receives `plant` to apply to every node's settings.
//! `Bug trips Name` means that a replica must report the invariant `Name` as broken. The bugs are described in `planted.rs`, in this crate
//! and in `leader-log`. Most scenarios need no final assertion, because the cluster's `checker` records any violation of safety. A *slot*
//! is a log index, and an *epoch* is a term. Slot 1 holds the first leader's first entry, so the first command gets slot 2.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `fixture.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `elect` runs an election for the given node and delivers all messages. `elect_silently` stops delivering as soon as the node has won.
//! `with_spares` takes the number of voters, and of further nodes that are not members yet. `give_logs` takes each node's log as the terms
//! of its entries, and then the current term. `time_out` jumps to a node's next deadline and fires its timer. `deliver_until` stops before
//! the first matching message. `take` removes and returns the matching messages. While a node's `auto_sync` is off, its writes are not
//! durable until `sync`, and a crash loses them. `disk.damage` makes the entry at the given log index unreadable. `assert_safe` fails if
//! the cluster's checker has seen a broken invariant.

use leader_log::Common;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Change, Role};

use super::fixture::Cluster;
use super::fixture::n;
use crate::{Config, Message};

/// Runs a scenario on correct replicas and, in a development build, again with the bug. `Bug trips Name` also requires that the
/// replica stops itself with that invariant, before the cluster's checker sees any effect.
macro_rules! regression_test {
    ($(#[$doc:meta])* $name:ident, $bug:ident $(trips $invariant:ident)?, $scenario:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let scenario: fn(&dyn Fn(&mut Config)) -> Cluster = $scenario;
            scenario(&|_| {}).assert_safe();
            #[cfg(development)]
            {
                #[allow(unused_imports)]
                use {crate::Planted::*, leader_log::Planted::*};
                let cluster = scenario(&|config| config.planted = Some($bug.id()));
                let violation = cluster.checker.violation.as_ref();
                assert!(violation.is_some(), "{:?} went unnoticed", $bug);
                $(assert!(violation.is_some_and(|it| it.contains(stringify!($invariant))), "{violation:?}");)?
            }
        }
    };
}

regression_test! {
    /// Figure 8 of the Raft paper, from (c) on: S1 leads again in term 4, and replicates its entry of term 2 to a majority. It must
    /// not commit that entry, because S5 can still overwrite it (d).
    figure_8, CommitsOldTerms trips CommitByQuorum, |plant| {
        let mut cluster = Cluster::with(5, |config| {
            config.append_bytes_max = 1; // one entry at a time
            plant(config);
        });
        cluster.give_logs(&[&[1, 2], &[1, 2], &[1], &[1], &[1, 3]], 3);
        cluster.crash(2);
        cluster.crash(5);
        cluster.elect(1);
        // Deliver the old entry and its acknowledgements, but drop the no-op of term 4.
        while let Some(next) = cluster.in_flight.pop_front() {
            match &next.message {
                Message::Common(Common::Append { entries, .. }) if entries.iter().any(|record| record.epoch.number == 4) => {}
                _ => cluster.deliver(next),
            }
        }
        // Step (d): S5 wins with its entry of term 3, and overwrites slot 2.
        cluster.crash(1);
        cluster.restart(5);
        cluster.elect(5);
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Two candidates of one term ask the same voter, which crashes between the two requests.
    a_vote_survives_a_crash, ForgetsVote, |plant| {
        let mut cluster = Cluster::with(3, plant);
        let from_third = two_candidates(&mut cluster);
        cluster.crash(2);
        cluster.restart(2);
        from_third.into_iter().for_each(|it| cluster.deliver(it));
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// The voter crashes before its first vote is durable, so that vote must not have been sent.
    a_vote_waits_for_the_disk, AnswersBeforeMeta trips DurableBeforeReply, |plant| voter_crashes_before_its_sync(plant)
}

regression_test! {
    /// The voter again crashes before its vote is durable. This bug releases only votes early, not the other replies.
    only_a_vote_waits_for_the_disk, VotesEarly trips DurableBeforeReply, |plant| voter_crashes_before_its_sync(plant)
}

/// Node 2 votes for node 1 and crashes before the vote is durable. After its restart, it receives node 3's request for the same term.
fn voter_crashes_before_its_sync(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    cluster.node(2).auto_sync = false;
    let from_third = two_candidates(&mut cluster);
    cluster.crash(2);
    cluster.restart(2);
    cluster.node(2).auto_sync = true;
    from_third.into_iter().for_each(|it| cluster.deliver(it));
    cluster.deliver_all();
    cluster
}

/// Makes nodes 1 and 3 candidates in term 1, and delivers the request of node 1 to node 2. Returns the undelivered request of node 3.
fn two_candidates(cluster: &mut Cluster) -> Vec<super::fixture::Envelope> {
    cluster.cut(1, 3);
    cluster.time_out(1);
    cluster.time_out(3);
    let is_vote =
        |it: &super::fixture::Envelope| matches!(it.message, Message::RequestVote { pre: false, .. });
    // Complete both pre-votes, but hold back the real vote requests.
    while let Some(next) = cluster.take_first(|it| !is_vote(it)) {
        cluster.deliver(next);
    }
    let from_third = cluster.take(|it| it.from == n(3) && it.to == n(2));
    for vote in cluster.take(|it| it.from == n(1) && it.to == n(2)) {
        cluster.deliver(vote);
    }
    assert_eq!((cluster.role(1), cluster.role(3)), (Role::Candidate, Role::Candidate));
    from_third
}

regression_test! {
    /// A delayed append must not truncate the entries that arrived after it.
    a_stale_append_truncates_nothing, OldAppendTruncates trips VerifiedNeverTruncated, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.isolate(3);
        cluster.propose(1, "a");
        let old = cluster.in_flight.iter().find(|it| it.to == n(2)).cloned().expect("an append for node 2");
        cluster.deliver_all();
        cluster.propose(1, "b");
        // Node 2 acknowledges "b" and node 1 commits it, but the commit notice is lost.
        cluster.deliver_until(|it| matches!(it.message, Message::Common(Common::Commit { .. })));
        cluster.in_flight.clear();
        assert_eq!(cluster.applied(1), ["a", "b"]);
        // The first append arrives again. If it made node 2 truncate "b", node 2 would then lead without a committed entry.
        cluster.deliver(old);
        cluster.crash(1);
        cluster.heal();
        cluster.elect(2);
        cluster
    }
}

regression_test! {
    /// Node 1 has the longer log but an old term. Node 2 cannot win with its shorter log, and node 3 is down. No leader is elected unless
    /// node 1 is told the current term.
    a_pre_candidate_of_an_old_term_catches_up, PreVoteHidesTerm, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.give_logs(&[&[1, 1], &[1], &[1]], 1);
        cluster.set_term(2, 5);
        cluster.crash(3);
        cluster.run_for(Duration::from_secs(30));
        if cluster.leader().is_none() {
            cluster.checker.violation = Some("no leader in 30 s".into());
        }
        cluster
    }
}

regression_test! {
    /// A new leader does not know yet what its predecessor committed, so it must serve no read before it commits an entry of its own term.
    a_new_leader_reads_after_its_first_commit, ReadsBeforeOwnCommit trips ReadIndexCoversCommit, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.propose(1, "a");
        // Node 1 commits "a", but the followers never hear of the commit.
        cluster.deliver_until(|it| matches!(it.message, Message::Common(Common::Commit { .. })));
        assert_eq!(cluster.applied(1), ["a"]);
        cluster.in_flight.clear();
        cluster.crash(1);
        cluster.elect_silently(2);
        cluster.in_flight.clear(); // its no-op is lost
        cluster.read(2);
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// An isolated leader does not know that it has been replaced, so it must confirm each read.
    a_deposed_leader_answers_no_reads, ReadsWithoutRound trips ReadIndexCoversCommit, |plant| {
        let mut cluster = deposed_leader(plant);
        cluster.read(1);
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// A delayed reply to the heartbeat of an earlier read must not confirm a deposed leader's read.
    a_late_answer_confirms_no_later_read, ReusesReadRounds, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.read(1);
        // Keep a copy of a follower's reply to this read's heartbeat, to deliver it again after node 1 has been deposed.
        cluster.deliver_until(|it| matches!(it.message, Message::Common(Common::HeartbeatAck { .. })));
        let late = cluster.in_flight.front().cloned().expect("an answer");
        cluster.deliver_all();
        depose(&mut cluster);
        cluster.read(1);
        cluster.in_flight.clear();
        cluster.heal();
        cluster.deliver(late);
        cluster
    }
}

regression_test! {
    /// A leader is suspended until its lease has expired. A follower that was cut off with it then asks for a read index, and must not
    /// get one.
    an_expired_lease_serves_no_follower, AnswersFollowersWithoutLease, |plant| {
        let mut cluster = Cluster::with(5, |config| {
            (config.lease_drift_ppm, config.lease_serves_followers) = (Some(10_000), true);
            plant(config);
        });
        cluster.elect(1);
        cluster.run_for(Duration::from_secs(2));
        cluster.isolate(5);
        // The clock jumps without firing node 1's timer, as if its process were suspended.
        cluster.now = cluster.now + Duration::from_secs(5);
        depose(&mut cluster);
        cluster.heal();
        (2..=4).for_each(|id| cluster.isolate(id));
        cluster.read_with(5, consensus::ReadLevel::Lease);
        cluster.deliver_all();
        cluster
    }
}

/// Node 1 is isolated while node 2 is elected and commits.
fn deposed_leader(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    cluster.elect(1);
    depose(&mut cluster);
    cluster
}

/// Isolates the leader, node 1. Node 2 is then elected, and commits the command "new".
fn depose(cluster: &mut Cluster) {
    cluster.isolate(1);
    cluster.elect(2);
    cluster.propose(2, "new");
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), ["new"]);
}

regression_test! {
    /// A sole voter must not commit an entry before it is on its disk.
    a_group_of_one_waits_for_its_disk, CountsUnsynced trips CommitByQuorum, |plant| {
        let mut cluster = Cluster::with(1, plant);
        cluster.time_out(1);
        cluster.node(1).auto_sync = false;
        cluster.propose(1, "a");
        cluster.crash(1);
        cluster.restart(1);
        cluster.node(1).auto_sync = true;
        cluster.time_out(1);
        // This takes the slot of the lost "a". If "a" had been committed, the checker would see two different entries committed there.
        cluster.propose(1, "b");
        cluster
    }
}

regression_test! {
    /// A follower with an empty log must reject an append that starts after slot 1.
    an_empty_log_has_no_gaps, AcksGap trips LogContiguous, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.isolate(3);
        cluster.elect(1);
        cluster.propose(1, "a");
        cluster.deliver_all();
        // A new term makes node 1 forget how much of the log node 3 has, so its first append to node 3 starts at the end of its own log.
        cluster.crash(1);
        cluster.restart(1);
        cluster.heal();
        cluster.elect(1);
        cluster.propose(1, "b");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// An acknowledged entry must survive a crash of the follower.
    an_acknowledgement_waits_for_the_disk, AcksBeforeDurable trips DurableBeforeReply, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.isolate(3);
        cluster.node(2).auto_sync = false;
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.crash(1);
        cluster.crash(2);
        cluster.restart(2);
        cluster.node(2).auto_sync = true;
        cluster.heal();
        cluster.elect(2);
        cluster
    }
}

regression_test! {
    /// A damaged entry may have been acknowledged, so the replica must not vote as if its log were only shorter.
    a_damaged_replica_does_not_vote, DamageIsTruncation, |plant| damaged_voter(plant)
}

regression_test! {
    /// Node 2 holds another entry in slot 2 than the one that was committed, and a heartbeat reaches it before any append. It must not
    /// apply the heartbeat's commit index to that entry.
    a_follower_commits_only_verified_entries, TrustsCommitIndex trips CommitWithinVerified, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.give_logs(&[&[1, 2], &[1, 1], &[1, 2]], 2);
        cluster.isolate(2);
        cluster.elect(1);
        cluster.heal();
        // A leader's timer sends a heartbeat.
        cluster.time_out(1);
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Only the leader and node 3 hold the entry, so it must not commit. The bug takes the middle of the unsorted match indexes, which is
    /// node 3's.
    two_copies_of_five_commit_nothing, CountsUnsorted trips CommitByQuorum, |plant| {
        let mut cluster = Cluster::with(5, plant);
        cluster.elect(1);
        [2, 4, 5].into_iter().for_each(|id| cluster.isolate(id));
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// The followers commit an entry that is not on the leader's disk yet. The leader must not apply it.
    an_entry_is_applied_only_once_it_is_locally_durable, EmitsEarly trips DurableBeforeApply, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.node(1).auto_sync = false;
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Node 1 lacks an entry that the others hold, so they must refuse it their votes.
    a_candidate_with_a_shorter_log_gets_no_vote, SkipsLogComparison trips LeaderCompleteness, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.give_logs(&[&[1], &[1, 1], &[1, 1]], 1);
        cluster.elect(1);
        cluster
    }
}

/// Nodes 1 and 2 commit an entry. Node 1 then crashes, and the copy on node 2 is damaged. Nodes 2 and 3 must not elect a leader, because
/// it would lack the entry.
fn damaged_voter(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    cluster.elect(1);
    cluster.isolate(3);
    cluster.propose(1, "a");
    cluster.deliver_all();
    cluster.crash(2);
    cluster.node(2).disk.damage(2);
    cluster.crash(1);
    cluster.restart(2);
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    cluster
}

/// Starts to replace the voters 1, 2 and 3 with `voters`, after adding nodes 4 and 5 as learners. Leader 1 appends the joint configuration,
/// and can reach only the nodes in `reaches`.
fn replacement(plant: &dyn Fn(&mut Config), reaches: &[u64], voters: [u64; 3]) -> Cluster {
    let mut cluster = Cluster::with_spares(3, 2, plant);
    cluster.elect(1);
    let add = |node| Change::AddLearner { node: n(node), context: Bytes::new() };
    cluster.reconfigure(1, &[add(4), add(5)]);
    cluster.run_for(Duration::from_secs(1));
    for node in (2..=5).filter(|node| !reaches.contains(node)) {
        cluster.isolate(node);
    }
    let promote = voters.iter().filter(|node| **node > 3).map(|node| Change::Promote { node: n(*node) });
    let remove = (1..=3).filter(|node| !voters.contains(node)).map(|node| Change::Remove { node: n(node) });
    cluster.reconfigure(1, &promote.chain(remove).collect::<Vec<_>>());
    cluster
}

regression_test! {
    /// Nodes 1, 4 and 5 are the new majority. Nodes 2 and 3 know nothing of the change, and can still commit as the old majority.
    the_new_majority_does_not_decide_alone, CountsNewAlone trips CommitByQuorum, |plant| {
        let mut cluster = replacement(plant, &[4, 5], [1, 4, 5]);
        cluster.deliver_all();
        cluster.propose(1, "by the new ones");
        cluster.deliver_all();
        cluster.heal();
        cluster.isolate(1);
        cluster.isolate(4);
        cluster.isolate(5);
        cluster.elect(2);
        cluster.propose(2, "by the old ones");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// If 1 and 2 could commit the joint configuration alone, 1 would continue with 4 and 5, while 2 and 3 remain an old majority.
    the_old_majority_does_not_decide_alone, CountsOldAlone trips CommitByQuorum, |plant| {
        let mut cluster = replacement(plant, &[2], [3, 4, 5]);
        // Deliver the joint configuration to node 2, but nothing after it.
        while let Some(next) = cluster.in_flight.pop_front() {
            let is_further = next.to == n(2) && cluster.raft(2).membership().is_joint();
            if !is_further {
                cluster.deliver(next);
            }
        }
        // First let nodes 1, 4 and 5 run on their own, and then nodes 2 and 3.
        cluster.heal();
        cluster.isolate(2);
        cluster.isolate(3);
        cluster.run_for(Duration::from_millis(300));
        cluster.heal();
        cluster.isolate(1);
        cluster.isolate(4);
        cluster.isolate(5);
        cluster.elect(2);
        cluster.propose(2, "by the old ones");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// Leader 1 promotes 5 and is cut off. Leader 2 removes 1 before committing an entry of its own. With single-step changes, {2, 3}
    /// and {1, 4, 5} would be disjoint quorums.
    two_single_steps_from_one_configuration, SkipsJoint trips OneChangeAtATime, |plant| {
        let mut cluster = Cluster::with_spares(4, 1, plant);
        cluster.elect(1);
        cluster.reconfigure(1, &[Change::AddLearner { node: n(5), context: Bytes::new() }]);
        cluster.run_for(Duration::from_secs(1));
        cluster.isolate(1);
        cluster.reconfigure(1, &[Change::Promote { node: n(5) }]);
        cluster.elect_silently(2);
        // Only node 3 receives the new leader's first messages.
        cluster.take(|it| it.to != n(3));
        cluster.isolate(4);
        cluster.isolate(5);
        cluster.reconfigure(2, &[Change::Remove { node: n(1) }]);
        cluster.deliver_all();
        cluster.heal();
        cluster.isolate(2);
        cluster.isolate(3);
        cluster.elect(1);
        cluster.propose(1, "by the others");
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// A candidate that crashed before its own vote was durable could vote for another node in the same term.
    a_candidate_waits_for_its_disk, RequestsVotesEarly trips DurableBeforeReply, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.node(1).auto_sync = false;
        cluster.time_out(1);
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// A sole voter needs no other vote, but its own must be durable before it leads.
    a_lone_candidate_waits_for_its_disk, CountsOwnVoteEarly, |plant| {
        let mut cluster = Cluster::with(1, plant);
        cluster.node(1).auto_sync = false;
        cluster.time_out(1);
        cluster.sync(1);
        cluster
    }
}

regression_test! {
    /// A heartbeat reply carries the follower's term, which must be durable first.
    an_answer_to_a_heartbeat_waits_for_the_disk, AnswersHeartbeatsEarly trips DurableBeforeReply, |plant| {
        let mut cluster = follower_with_a_slow_disk(plant);
        // Drop everything but the heartbeats.
        cluster.take(|it| !matches!(it.message, Message::Common(Common::Heartbeat { .. })));
        cluster.deliver_all();
        cluster
    }
}

regression_test! {
    /// A rejection carries the follower's term, which must be durable first.
    a_rejection_waits_for_the_disk, RejectsEarly trips DurableBeforeReply, |plant| {
        let mut cluster = follower_with_a_slow_disk(plant);
        // Drop everything but the appends. Node 2 must reject its append, because it lacks the preceding entry.
        cluster.take(|it| !matches!(it.message, Message::Common(Common::Append { .. })));
        cluster.deliver_all();
        cluster
    }
}

/// Node 2 lacks an entry, has not heard of the new term of node 1, and its disk is slow.
fn follower_with_a_slow_disk(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    cluster.give_logs(&[&[1, 1], &[1], &[1, 1]], 1);
    cluster.isolate(2);
    cluster.elect_silently(1);
    cluster.heal();
    cluster.node(2).auto_sync = false;
    cluster.time_out(1);
    cluster
}

regression_test! {
    /// Node 3 can send but not receive. It must not depose a leader that the others hear.
    a_node_that_cannot_receive_deposes_no_leader, SkipsPreVoteAndStickiness, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.cut_one_way(1, 3);
        cluster.cut_one_way(2, 3);
        let before = cluster.raft(1).term();
        cluster.run_for(Duration::from_secs(30));
        if cluster.raft(1).term() != before {
            cluster.checker.violation.get_or_insert("a working leader was deposed".into());
        }
        cluster
    }
}

regression_test! {
    /// Leader 1 can send but not receive. It must step down, so that the others can elect a leader.
    a_leader_that_cannot_receive_steps_down, SkipsCheckQuorum, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.cut_one_way(2, 1);
        cluster.cut_one_way(3, 1);
        cluster.run_for(Duration::from_secs(30));
        if cluster.leader() == Some(1) {
            cluster.checker.violation.get_or_insert("nothing can be committed any more".into());
        }
        cluster
    }
}

regression_test! {
    /// A damaged replica must not silently restart from its last checkpoint with an empty log.
    a_damaged_log_is_not_silently_dropped, DamageFallsBack, |plant| damaged_voter(plant)
}

regression_test! {
    /// Node 1 has its own vote and that of node 2, which is delivered twice. Two votes of five must not elect it.
    a_vote_counts_once, CountsVotesTwice, |plant| {
        let mut cluster = Cluster::with(5, plant);
        cluster.time_out(1);
        let asks = |it: &super::fixture::Envelope| matches!(it.message, Message::RequestVote { pre: false, .. });
        // Complete the pre-vote, and then let only node 2 receive the real vote request.
        while let Some(next) = cluster.take_first(|it| !asks(it)) {
            cluster.deliver(next);
        }
        cluster.take(|it| it.to != n(2));
        cluster.deliver_until(|it| matches!(it.message, Message::Vote { pre: false, .. }));
        let vote = cluster.in_flight.pop_front().expect("a vote");
        cluster.deliver(vote.clone());
        cluster.deliver(vote);
        cluster.in_flight.clear();
        cluster.isolate(1);
        cluster.isolate(2);
        cluster.elect(3); // in the same term
        cluster
    }
}

regression_test! {
    /// The damaged replica has learned up to which slot it must restore its log (its *goal*), but has none of the entries, so it must not
    /// vote yet.
    a_repair_ends_only_at_its_goal, RepairEndsEarly trips DamagedReplicaAbstains, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.isolate(2);
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.crash(3);
        cluster.node(3).disk.damage(2);
        cluster.restart(3);
        // Node 1's heartbeat makes node 3 ask for a repair. Deliver the answer, `RepairGoal`, but drop the entries.
        cluster.time_out(1);
        cluster.deliver_until(|it| matches!(it.message, Message::Common(Common::RepairGoal { .. })));
        let goal = cluster.in_flight.pop_front().expect("the leader sets a goal");
        cluster.in_flight.clear();
        cluster.deliver(goal);
        cluster.in_flight.clear();
        cluster.crash(1);
        cluster.heal();
        cluster.run_for(Duration::from_secs(10));
        cluster
    }
}
