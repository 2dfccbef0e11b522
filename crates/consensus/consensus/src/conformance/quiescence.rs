//! Conformance tests of quiescence: an idle group sends no messages and sets no timers, and wakes when it gets a request.
//!
//! `running_with(0, …)` starts the smallest group that tolerates one fault, with no spare nodes, and commits the command "before" in it.
//! The size of that group is `harness.replicas(1)`.

use std::time::Duration;

use types::NodeId;

use super::{Cluster, Harness};
use crate::{Consensus, ReadLevel, Request};

/// A group that has been idle long enough to quiesce.
#[track_caller]
fn quiescent<P: Consensus>(harness: &Harness<P>) -> Cluster<P> {
    let mut cluster = harness.running_with(0, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    cluster.run_for(Duration::from_secs(10));
    cluster
}

/// A quiescent group sends no message for an hour, and has no timer set.
pub fn an_idle_group_quiesces<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = quiescent(harness);
    let before = cluster.sent;
    cluster.run_for(Duration::from_secs(3600));
    assert_eq!(cluster.sent, before);
    assert_eq!(cluster.next_deadline(), None);
    cluster.assert_safe();
}

/// A proposal or a read at any replica wakes the group.
pub fn a_request_at_any_replica_wakes_a_quiescent_group<P: Consensus>(harness: &Harness<P>) {
    for id in 1..=harness.replicas(1) {
        let mut cluster = quiescent(harness);
        cluster.propose(id, "after");
        cluster.until("it is applied", |cluster| cluster.up().all(|id| cluster.has(id, "after")));
        cluster.run_for(Duration::from_secs(10));
        // Choose a linearizable read that needs a quorum. A lease read might be answered without waking anyone.
        if let Some(level) = harness.fresh_levels().find(|level| *level != ReadLevel::Lease) {
            cluster.read_within_timeout(id, level);
        }
    }
}

/// The followers do not notice that a quiescent leader has crashed, and elect another on the next request.
pub fn a_crashed_quiescent_leader_is_replaced_on_demand<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = quiescent(harness);
    let leader = cluster.leader().expect("a leader");
    cluster.crash(leader);
    cluster.run_for(Duration::from_secs(10));
    cluster.commit("after");
    cluster.restart(leader);
    cluster.await_agreement();
    assert!(cluster.has(leader, "after"));
}

/// A restarted replica must wake the group, because no heartbeat will tell it the commit slot.
pub fn a_replica_that_restarts_in_a_quiescent_group_catches_up<P: Consensus>(harness: &Harness<P>) {
    for id in 1..=harness.replicas(1) {
        let mut cluster = quiescent(harness);
        cluster.crash(id);
        cluster.restart(id);
        cluster.until("the restarted replica has applied its log", |cluster| cluster.has(id, "before"));
    }
}

/// The leader can send to all followers but receives from only one. If it woke for each request and quiesced again before it checked for a
/// quorum, it would never step down. The simulator found this bug in ZAB (seed 511004786).
pub fn quiescence_does_not_hide_a_lost_quorum<P: Consensus>(harness: &Harness<P>) {
    let quiesce = |config: &mut crate::Config| config.quiesce_after = Some(config.heartbeat_interval * 3);
    let mut cluster = harness.cluster(5, 0, quiesce);
    let leader = cluster.await_leader();
    cluster.commit("before");
    cluster.run_for(Duration::from_secs(60));
    let others: Vec<u64> = cluster.up().filter(|id| *id != leader).collect();
    let unheard = &others[1..];
    unheard.iter().for_each(|other| cluster.cut_one_way(*other, leader));
    let is_done = |cluster: &Cluster<P>| unheard.iter().all(|id| cluster.has(*id, "after"));
    for _ in 0..100 {
        if is_done(&cluster) {
            break;
        }
        cluster.propose(unheard[0], "after");
        cluster.run_for(Duration::from_secs(1));
    }
    assert!(is_done(&cluster), "{}", cluster.describe());
    cluster.assert_safe();
}

/// Tells every running replica that the replicas `absent` cannot be reached.
fn report_absent<P: Consensus>(cluster: &mut Cluster<P>, absent: &[u64]) {
    for id in Vec::from_iter(cluster.up().filter(|id| !absent.contains(id))) {
        cluster.request(id, Request::Absent(absent.iter().copied().map(NodeId).collect()));
    }
}

/// A follower is cut off while it is quiescent, so it never asks for what it has missed. The leader sends that when the follower is back.
pub fn a_group_quiesces_without_an_absent_replica_and_brings_it_up_to_date_later<P: Consensus>(
    harness: &Harness<P>,
) {
    let mut cluster = quiescent(harness);
    let leader = cluster.leader().expect("a leader");
    let follower = cluster.up().find(|id| *id != leader).expect("a follower");
    cluster.isolate(follower);
    report_absent(&mut cluster, &[follower]);
    cluster.propose(leader, "after");
    cluster.run_for(Duration::from_secs(10));
    assert!(cluster.has(leader, "after") && !cluster.has(follower, "after"));
    assert_eq!(cluster.next_deadline(), None);
    cluster.heal();
    report_absent(&mut cluster, &[]);
    cluster.until("the follower has caught up", |cluster| cluster.has(follower, "after"));
    cluster.assert_safe();
}

/// An absent follower wakes nobody. An absent leader is replaced without a request, and a leader without a quorum steps down.
pub fn only_an_absent_leader_or_quorum_wakes_a_quiescent_group<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = quiescent(harness);
    let leader = cluster.leader().expect("a leader");
    let followers = Vec::from_iter(cluster.up().filter(|id| *id != leader));
    report_absent(&mut cluster, &followers[..1]);
    assert_eq!(cluster.next_deadline(), None);

    cluster.isolate(leader);
    report_absent(&mut cluster, &followers);
    report_absent(&mut cluster, &[leader]);
    cluster.run_for(Duration::from_secs(10));
    assert_ne!(cluster.status(leader).role, crate::Role::Leader);
    assert!(cluster.leader().is_some_and(|new| new != leader), "{}", cluster.describe());
    cluster.assert_safe();
}
