//! Claims: a read sees everything that was committed when it was asked for. The judge looks at each answer.

use std::time::Duration;

use super::{Cluster, Harness, elections::others};
use crate::{Config, Consensus, Event, ReadLevel};

/// Wherever a client asks.
pub fn every_replica_serves_reads_of_what_is_committed<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running_with(0, vouch_for_clocks);
    for level in harness.fresh_levels() {
        for id in 1..=harness.replicas(1) {
            cluster.commit(&format!("{level:?} at {id}"));
            let at = cluster.read_within_timeout(id, level);
            assert!(Some(at) >= cluster.committed_last());
        }
    }
}

/// Cut off from those who have replaced it, it cannot know what they have committed.
pub fn a_replaced_leader_serves_no_old_reads<P: Consensus>(harness: &Harness<P>) {
    for level in harness.fresh_levels() {
        let mut cluster = harness.running_with(0, vouch_for_clocks);
        let old = cluster.await_leader();
        cluster.run_for(Duration::from_secs(5));
        cluster.isolate(old);
        let mut answered = None;
        for round in 0..100 {
            let token = cluster.read_with(old, level);
            for id in others(&cluster, old) {
                cluster.propose(id, &format!("{round}"));
            }
            cluster.run_for(Duration::from_millis(50));
            answered = cluster.answer(old, token).cloned();
            cluster.assert_safe();
        }
        assert!(!matches!(answered, Some(Event::ReadReady { .. })), "{level:?}: there is another leader");
        assert!(cluster.committed_last().is_some_and(|last| last.0 > 50), "the others went on");
    }
}

/// Its process stood still, and it does not know for how long: nobody has told it anything, and no time-out has rung.
pub fn a_leader_that_was_suspended_serves_no_old_reads<P: Consensus>(harness: &Harness<P>) {
    for level in harness.fresh_levels() {
        let mut cluster = harness.running_with(0, vouch_for_clocks);
        let old = cluster.await_leader();
        cluster.run_for(Duration::from_secs(5));
        cluster.isolate(old);
        cluster.node(old).is_suspended = true;
        cluster.commit("meanwhile");
        cluster.node(old).is_suspended = false;
        let token = cluster.read_with(old, level);
        assert!(!matches!(cluster.answer(old, token), Some(Event::ReadReady { .. })), "{level:?}");
        cluster.heal();
        cluster.read_within_timeout(old, level);
        cluster.assert_safe();
    }
}

/// It may not know yet what is committed; whoever asks it at once must wait until it does.
pub fn a_new_leader_serves_no_old_reads<P: Consensus>(harness: &Harness<P>) {
    for level in harness.fresh_levels() {
        let mut cluster = harness.running_with(0, vouch_for_clocks);
        for round in 0..5 {
            let old = cluster.await_leader();
            // All have it, and only the old leader knows that it is committed.
            cluster.propose(old, &format!("{round}"));
            while !cluster.has(old, &format!("{round}"))
                && let Some(next) = cluster.in_flight.pop_front()
            {
                cluster.deliver(next);
            }
            cluster.in_flight.clear();
            cluster.crash(old);
            for _ in 0..80 {
                for id in others(&cluster, old) {
                    cluster.read_with(id, level);
                }
                cluster.run_for(Duration::from_millis(50));
            }
            cluster.restart(old);
            cluster.assert_safe();
        }
    }
}

/// Whoever gets no answer asks again, and an answer that comes late serves no later question.
pub fn reads_survive_the_loss_of_messages<P: Consensus>(harness: &Harness<P>) {
    for level in harness.fresh_levels() {
        let mut cluster = harness.running_with(0, vouch_for_clocks);
        for round in 0..10 {
            ask_all(&mut cluster, level);
            let late = std::mem::take(&mut cluster.in_flight);
            cluster.commit(&format!("{round}"));
            ask_all(&mut cluster, level);
            cluster.in_flight.clear();
            late.into_iter().for_each(|it| cluster.deliver(it));
            for id in 1..=harness.replicas(1) {
                cluster.read_within_timeout(id, level);
            }
        }
        cluster.assert_safe();
    }
}

fn ask_all<P: Consensus>(cluster: &mut Cluster<P>, level: ReadLevel) {
    for id in cluster.up().collect::<Vec<_>>() {
        cluster.read_with(id, level);
    }
}

/// What a replica happens to have is there for the asking.
pub fn local_reads_need_no_peer<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    for id in 1..=harness.replicas(1) {
        cluster.isolate(id);
        let token = cluster.read_with(id, ReadLevel::Local);
        let at = cluster.status(id).applied;
        assert_eq!(cluster.answer(id, token), Some(&Event::ReadReady { token, at }));
    }
}

/// Lets leases be, where there are any.
pub(super) fn vouch_for_clocks(config: &mut Config) {
    config.lease_drift_ppm = Some(10_000);
}
