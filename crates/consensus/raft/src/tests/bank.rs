//! The bug bank: for each bug one story that healthy replicas survive, and that shows the bug where it is planted.

use leader_log::Common;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Change, Role};

use super::stage::Cluster;
use super::stage::n;
use crate::{Config, Message};

/// Tells a story to healthy replicas, and to ones with the bug if bugs can be planted.
macro_rules! story {
    ($(#[$doc:meta])* $name:ident, $bug:ident, $tell:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let tell: fn(&dyn Fn(&mut Config)) -> Cluster = $tell;
            tell(&|_| {}).assert_safe();
            #[cfg(feature = "planted")]
            {
                #[allow(unused_imports)]
                use {crate::Planted::*, leader_log::Planted::*};
                let cluster = tell(&|config| config.planted = Some($bug.id()));
                assert!(cluster.checker.violation.is_some(), "{:?} went unnoticed", $bug);
            }
        }
    };
}

story! {
    /// Figure 8 of the Raft paper, from (c) on: S1 leads again in term 4 and brings its old entry of term 2 to a
    /// majority. It must not count it, because S5 can still overwrite it (d).
    figure_8, CommitsOldTerms, |plant| {
        let mut cluster = Cluster::with(5, |config| {
            config.append_bytes_max = 1; // one entry at a time
            plant(config);
        });
        cluster.give_logs(&[&[1, 2], &[1, 2], &[1], &[1], &[1, 3]], 3);
        cluster.crash(2);
        cluster.crash(5);
        cluster.elect(1);
        // Everything up to the answers for the old entry; its own no-op of term 4 gets nowhere.
        while let Some(next) = cluster.in_flight.pop_front() {
            match &next.message {
                Message::Common(Common::Append { entries, .. }) if entries.iter().any(|record| record.epoch.number == 4) => {}
                _ => cluster.deliver(next),
            }
        }
        cluster.crash(1);
        cluster.restart(5);
        cluster.elect(5);
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// Two candidates of one term ask the same voter; it crashes between its answers.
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

story! {
    /// The same, and the voter crashes before its first vote is on disk: then nobody may have seen it.
    a_vote_waits_for_the_disk, AnswersBeforeMeta, |plant| voter_dies_before_its_disk_is_done(plant)
}

story! {
    /// The same, where only votes are careless.
    only_a_vote_waits_for_the_disk, VotesEarly, |plant| voter_dies_before_its_disk_is_done(plant)
}

fn voter_dies_before_its_disk_is_done(plant: &dyn Fn(&mut Config)) -> Cluster {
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

/// Nodes 1 and 3 stand in term 1, node 2 has answered node 1. Returns what node 3 asks node 2.
fn two_candidates(cluster: &mut Cluster) -> Vec<super::stage::Envelope> {
    cluster.cut(1, 3);
    cluster.time_out(1);
    cluster.time_out(3);
    let is_vote = |it: &super::stage::Envelope| matches!(it.message, Message::RequestVote { pre: false, .. });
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

story! {
    /// An append that comes late says nothing about what came after it.
    an_old_append_cuts_nothing_off, OldAppendTruncates, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.isolate(3);
        cluster.propose(1, "a");
        let old = cluster.in_flight.iter().find(|it| it.to == n(2)).cloned().expect("an append for node 2");
        cluster.deliver_all();
        cluster.propose(1, "b");
        // Node 2 acknowledges "b"; node 1 commits it, but its word of that is lost.
        cluster.deliver_until(|it| matches!(it.message, Message::Common(Common::Commit { .. })));
        cluster.in_flight.clear();
        assert_eq!(cluster.applied(1), ["a", "b"]);
        cluster.deliver(old);
        cluster.crash(1);
        cluster.heal();
        cluster.elect(2);
        cluster
    }
}

story! {
    /// The one with the longer log is a term behind, the other can never win: it must be told.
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

story! {
    /// A new leader does not know yet what its predecessor committed.
    a_new_leader_reads_after_its_first_commit, ReadsBeforeOwnCommit, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.propose(1, "a");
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

story! {
    /// A leader that has been asleep does not know that it is one no more.
    a_deposed_leader_answers_no_reads, ReadsWithoutRound, |plant| {
        let mut cluster = deposed_leader(plant);
        cluster.read(1);
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// Nor does an answer to an earlier question tell it that it still is.
    a_late_answer_confirms_no_later_read, ReusesReadRounds, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.read(1);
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

story! {
    /// A leader that was suspended beyond its lease, and the follower that was cut off with it.
    an_expired_lease_serves_no_follower, AnswersFollowersWithoutLease, |plant| {
        let mut cluster = Cluster::with(5, |config| {
            (config.lease_drift_ppm, config.lease_serves_followers) = (Some(10_000), true);
            plant(config);
        });
        cluster.elect(1);
        cluster.run_for(Duration::from_secs(2));
        cluster.isolate(5);
        cluster.now = cluster.now + Duration::from_secs(5);
        depose(&mut cluster);
        cluster.heal();
        (2..=4).for_each(|id| cluster.isolate(id));
        cluster.read_with(5, consensus::ReadLevel::Lease);
        cluster.deliver_all();
        cluster
    }
}

/// Node 1 sleeps while node 2 is elected and commits.
fn deposed_leader(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    cluster.elect(1);
    depose(&mut cluster);
    cluster
}

fn depose(cluster: &mut Cluster) {
    cluster.isolate(1);
    cluster.elect(2);
    cluster.propose(2, "new");
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), ["new"]);
}

story! {
    /// A group of one has committed nothing before its only disk has it.
    a_group_of_one_waits_for_its_disk, CountsUnsynced, |plant| {
        let mut cluster = Cluster::with(1, plant);
        cluster.time_out(1);
        cluster.node(1).auto_sync = false;
        cluster.propose(1, "a");
        cluster.crash(1);
        cluster.restart(1);
        cluster.node(1).auto_sync = true;
        cluster.time_out(1);
        cluster.propose(1, "b");
        cluster
    }
}

story! {
    /// An empty log takes nothing that does not begin at its end.
    an_empty_log_has_no_gaps, AcksGap, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.isolate(3);
        cluster.elect(1);
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.crash(1);
        cluster.restart(1);
        cluster.heal();
        cluster.elect(1);
        cluster.propose(1, "b");
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// An acknowledgement is a promise that a crash cannot take back.
    an_acknowledgement_waits_for_the_disk, AcksBeforeDurable, |plant| {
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

story! {
    /// What is damaged may have been acknowledged: its owner must not vote as if it had never been there.
    a_damaged_replica_does_not_vote, DamageIsTruncation, |plant| damaged_voter(plant)
}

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

/// A led group of 1, 2 and 3 that is about to be replaced by `voters`: the joint configuration is in the leader's log.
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

story! {
    /// 1 is joined by 4 and 5, while 2 and 3 know nothing of it: they are the old majority, and choose again.
    the_new_majority_does_not_decide_alone, CountsNewAlone, |plant| {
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

story! {
    /// 1 and 2 settle on a joint configuration, 1 goes on with 4 and 5; but 2 and 3 are an old majority.
    the_old_majority_does_not_decide_alone, CountsOldAlone, |plant| {
        let mut cluster = replacement(plant, &[2], [3, 4, 5]);
        while let Some(next) = cluster.in_flight.pop_front() {
            let is_further = next.to == n(2) && cluster.raft(2).membership().is_joint();
            if !is_further {
                cluster.deliver(next);
            }
        }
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

story! {
    /// 1 makes 5 a voter and is cut off; 2 leads and removes 1 before it has committed anything of its own. One step
    /// each: {2, 3} decides for 2, {1, 4, 5} for 1.
    two_single_steps_from_one_configuration, SkipsJoint, |plant| {
        let mut cluster = Cluster::with_spares(4, 1, plant);
        cluster.elect(1);
        cluster.reconfigure(1, &[Change::AddLearner { node: n(5), context: Bytes::new() }]);
        cluster.run_for(Duration::from_secs(1));
        cluster.isolate(1);
        cluster.reconfigure(1, &[Change::Promote { node: n(5) }]);
        cluster.elect_silently(2);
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

story! {
    /// A candidate that dies may stand in the same term again, and vote for somebody else in it.
    a_candidate_waits_for_its_disk, StandsEarly, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.node(1).auto_sync = false;
        cluster.time_out(1);
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// Nobody else has to be asked, and its own vote must last all the same.
    a_lone_candidate_waits_for_its_disk, CountsOwnVoteEarly, |plant| {
        let mut cluster = Cluster::with(1, plant);
        cluster.node(1).auto_sync = false;
        cluster.time_out(1);
        cluster.sync(1);
        cluster
    }
}

story! {
    /// Whoever answers in a term stays in it.
    an_answer_to_a_heartbeat_waits_for_the_disk, AnswersHeartbeatsEarly, |plant| {
        let mut cluster = follower_with_a_slow_disk(plant);
        cluster.take(|it| !matches!(it.message, Message::Common(Common::Heartbeat { .. })));
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// So does whoever refuses in it.
    a_rejection_waits_for_the_disk, RejectsEarly, |plant| {
        let mut cluster = follower_with_a_slow_disk(plant);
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

story! {
    /// Node 3 hears nobody, and is heard. It must not depose a leader that the others hear.
    whoever_hears_nobody_deposes_nobody, FollowsWhoeverStands, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.cut_one_way(1, 3);
        cluster.cut_one_way(2, 3);
        let before = cluster.raft(1).term();
        cluster.run_for(Duration::from_secs(30));
        if cluster.raft(1).term() != before {
            cluster.checker.violation.get_or_insert("a leader that was heard is deposed".into());
        }
        cluster
    }
}

story! {
    /// Node 1 is heard, and hears nobody. It must make room for somebody who does.
    a_leader_that_hears_nobody_makes_room, LeadsUnheard, |plant| {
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

story! {
    /// What is left below the damage is no shorter log, and neither is the state without it.
    damage_is_no_reason_to_fall_back, DamageFallsBack, |plant| damaged_voter(plant)
}

story! {
    /// Two of five vote for node 1, itself included, and one of them says so twice.
    a_vote_counts_once, CountsVotesTwice, |plant| {
        let mut cluster = Cluster::with(5, plant);
        cluster.time_out(1);
        let asks = |it: &super::stage::Envelope| matches!(it.message, Message::RequestVote { pre: false, .. });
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

story! {
    /// The leader has said up to where the log must be whole, and nothing of it has come yet.
    a_repair_is_over_when_the_log_is_whole, RepairEndsEarly, |plant| {
        let mut cluster = Cluster::with(3, plant);
        cluster.elect(1);
        cluster.isolate(2);
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.crash(3);
        cluster.node(3).disk.damage(2);
        cluster.restart(3);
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
