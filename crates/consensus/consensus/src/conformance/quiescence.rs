//! Claims: a group that has nothing to do costs nothing, and is there when it is wanted.

use std::time::Duration;

use super::{Cluster, Harness};
use crate::{Consensus, ReadLevel};

/// A led group that has had nothing to do for long.
#[track_caller]
fn asleep<P: Consensus>(harness: &Harness<P>) -> Cluster<P> {
    let mut cluster = harness.running_with(0, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    cluster.run_for(Duration::from_secs(10));
    cluster
}

/// Neither messages nor timers.
pub fn an_idle_group_quiesces<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = asleep(harness);
    let before = cluster.sent;
    cluster.run_for(Duration::from_secs(3600));
    assert_eq!(cluster.sent, before);
    assert_eq!(cluster.next_deadline(), None);
    cluster.assert_safe();
}

/// Whoever is asked wakes the others.
pub fn a_request_at_any_replica_wakes_a_quiescent_group<P: Consensus>(harness: &Harness<P>) {
    for id in 1..=harness.replicas(1) {
        let mut cluster = asleep(harness);
        cluster.propose(id, "after");
        cluster.until("it is applied", |cluster| cluster.up().all(|id| cluster.has(id, "after")));
        cluster.run_for(Duration::from_secs(10));
        if let Some(level) = harness.fresh_levels().find(|level| *level != ReadLevel::Lease) {
            cluster.read_within_timeout(id, level);
        }
    }
}

/// Nobody misses it until somebody wants something.
pub fn a_crashed_quiescent_leader_is_replaced_on_demand<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = asleep(harness);
    let leader = cluster.leader().expect("a leader");
    cluster.crash(leader);
    cluster.run_for(Duration::from_secs(10));
    cluster.commit("after");
    cluster.restart(leader);
    cluster.await_agreement();
    assert!(cluster.has(leader, "after"));
}

/// Its state machine forgot what was committed, and nobody would tell it.
pub fn a_replica_that_restarts_in_a_quiescent_group_catches_up<P: Consensus>(harness: &Harness<P>) {
    for id in 1..=harness.replicas(1) {
        let mut cluster = asleep(harness);
        cluster.crash(id);
        cluster.restart(id);
        cluster.until("it has everything again", |cluster| cluster.has(id, "before"));
    }
}

/// Found by the simulator (ZAB, seed 511004786): a leader that was heard by all and heard only one of them was woken again and again, spoke, and
/// fell silent before it had to notice that nobody answers. Everybody went on following it.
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
