//! Phase 2: whoever takes over a history has all of it, durably, and nothing else.

use std::time::Duration;

use consensus::Config;
use consensus::conformance::{Envelope, TIMEOUT, n};
use types::Slot;

use super::stage::{Cluster, await_message, deliver_until, go_on, histories, is_history, lose, start, take};
use crate::{Message, Zab};

story! {
    /// Node 3 is sent a history that only node 1 has. If it acknowledged that before its disk has it, clients would see
    /// what a loss of power takes away.
    a_history_is_durable_before_it_is_acknowledged, crate::Planted::AcksNewLeaderEarly, |plant| {
        let mut cluster = histories(&[(1, 1, &[1, 1]), (1, 1, &[1]), (1, 1, &[1])], plant);
        start(&mut cluster, &[1, 3]);
        await_message(&mut cluster, is_history);
        cluster.node(3).auto_sync = false;
        cluster.deliver_all();
        lose(&mut cluster, &[1, 3]);
        cluster.node(3).auto_sync = true;
        start(&mut cluster, &[2, 3]);
        go_on(cluster)
    }
}

/// Node 2 has missed "b", which is committed. Node 1 leads, and dies when node 2 has heard of it, but has not got "b" yet.
fn leader_dies_while_another_joins(plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    assert_eq!(cluster.await_leader(), 3);
    cluster.commit("a");
    cluster.await_agreement();
    cluster.isolate(2);
    cluster.commit("b");
    lose(&mut cluster, &[3]);
    cluster.heal();
    await_message(&mut cluster, is_history);
    deliver_until(&mut cluster, is_history);
    let first = cluster.in_flight.pop_front().expect("the leader's first word");
    cluster.deliver(first);
    lose(&mut cluster, &[1]);
    cluster.restart(3);
    go_on(cluster)
}

story! {
    /// Had node 2 written the new epoch first, it would seem to know more than node 3.
    a_history_is_complete_before_its_epoch_is_written, crate::Planted::EpochBeforeHistory, leader_dies_while_another_joins
}

story! {
    /// Not even the last proposal may be missing, which was under way while node 2 was away.
    a_history_is_not_taken_over_in_part, crate::Planted::TakesOverInPart, leader_dies_while_another_joins
}

/// Nothing else happens that would make it count: no entry of its own, no acknowledgement.
#[test]
fn a_lone_leader_commits_what_it_inherits() {
    let mut cluster = histories(&[(1, 1, &[1, 1, 1])], &|_| {});
    start(&mut cluster, &[1]);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!((cluster.status(1).last, cluster.status(1).applied), (Slot(3), Slot(3)));
}

story! {
    /// TRUNC: what an old leader proposed in vain does not come back.
    what_the_leader_lacks_is_cut_off, crate::Planted::KeepsTail, |plant| {
        let mut cluster = Cluster::with(3, plant);
        assert_eq!(cluster.await_leader(), 3);
        cluster.commit("a");
        cluster.isolate(3);
        cluster.propose(3, "in vain");
        cluster.until("another leads", |cluster| cluster.leader().is_some_and(|leader| leader != 3));
        cluster.heal();
        cluster.until_within(TIMEOUT, |cluster| cluster.status(3).last == cluster.status(1).last);
        go_on(cluster)
    }
}

story! {
    /// What the paper leaves open: a follower that joins hears of a COMMIT before it is sent what is committed, and has
    /// something else there.
    a_commit_says_nothing_of_what_was_not_compared, leader_log::Planted::TrustsCommitIndex, |plant| {
        let mut cluster = Cluster::with(3, plant);
        assert_eq!(cluster.await_leader(), 3);
        cluster.isolate(3);
        cluster.propose(3, "in vain");
        cluster.until("another leads", |cluster| cluster.leader().is_some_and(|leader| leader != 3));
        cluster.commit("b");
        cluster.heal();
        let is_history_for_third = |it: &Envelope<Zab>| is_history(it) && it.to == n(3);
        for _ in 0..100 {
            take(&mut cluster, is_history_for_third);
            cluster.advance();
        }
        go_on(cluster)
    }
}

story! {
    /// Figure 8 of the Raft paper, as ZAB tells it: node 1 commits, in epoch 3, what it inherited from epoch 1, without
    /// an entry of its own. Node 2 has a later zxid, from epoch 2, that nobody else ever had.
    an_inherited_history_is_committed_for_good, crate::Planted::ComparesZxids, |plant| {
        let mut cluster = histories(&[(2, 1, &[1, 1]), (2, 2, &[1, 2]), (2, 1, &[1])], plant);
        start(&mut cluster, &[1, 3]);
        cluster.until("it is committed", |cluster| cluster.committed_last() == Some(Slot(2)));
        lose(&mut cluster, &[1]);
        start(&mut cluster, &[2]);
        go_on(cluster)
    }
}

story! {
    /// The same, but the leader's own disk is slow. Its copy must not count before its epoch is written: node 2, which
    /// led epoch 2 in vain, would win against it.
    a_leader_leads_once_its_epoch_is_durable, crate::Planted::LeadsEarly, |plant| {
        let mut cluster = histories(&[(2, 1, &[1, 1]), (2, 2, &[1]), (2, 1, &[1])], plant);
        start(&mut cluster, &[1, 3]);
        await_message(&mut cluster, |it| matches!(it.message, Message::AckEpoch { .. }));
        cluster.node(1).auto_sync = false;
        cluster.deliver_all();
        lose(&mut cluster, &[1, 3]);
        cluster.node(1).auto_sync = true;
        start(&mut cluster, &[1, 2]);
        go_on(cluster)
    }
}
