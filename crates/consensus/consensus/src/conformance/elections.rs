//! Claims: somebody leads, whoever is lost, and whoever was lost disturbs nobody.

use std::time::Duration;

use types::Rng;

use super::random_faults::{recover, some_message};
use super::{Cluster, Harness};
use crate::Consensus;

/// In groups of every size, one replica leads and all others know it.
pub fn a_leader_is_elected<P: Consensus>(harness: &Harness<P>) {
    for nodes in 1..=harness.replicas(2) {
        let mut cluster = harness.cluster(nodes, 0, |_| {});
        cluster.await_leader();
        cluster.commit("a");
        cluster.await_agreement();
    }
}

/// The others go on without it, and when it returns it has everything that it missed.
pub fn a_lost_leader_is_replaced<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    let old = cluster.await_leader();
    cluster.crash(old);
    cluster.commit("meanwhile");
    assert_ne!(cluster.leader(), Some(old));
    cluster.restart(old);
    cluster.await_agreement();
    assert!(cluster.has(old, "before") && cluster.has(old, "meanwhile"));
}

/// It cannot know that it was replaced; it must not get anything done, and follows once it hears.
pub fn a_leader_that_is_cut_off_is_replaced<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    let old = cluster.await_leader();
    cluster.isolate(old);
    cluster.propose(old, "in vain");
    cluster.run_for(Duration::from_millis(10));
    assert!(!cluster.has(old, "in vain"), "it is alone");
    cluster.commit("meanwhile");
    assert!(!cluster.has(old, "meanwhile"));
    cluster.heal();
    cluster.await_agreement();
    assert!(cluster.has(old, "meanwhile"));
}

/// Half a connection is none: who hears nobody cannot lead, although all hear it.
pub fn a_leader_that_cannot_receive_is_replaced<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    let old = cluster.await_leader();
    others(&cluster, old).for_each(|other| cluster.cut_one_way(other, old));
    cluster.commit("meanwhile");
    cluster.heal();
    cluster.await_agreement();
}

/// A replica that was alone for long does not depose the leader that everybody else follows.
pub fn a_follower_that_was_cut_off_does_not_disturb<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    let leader = cluster.await_leader();
    let lonely = cluster.follower();
    cluster.isolate(lonely);
    cluster.run_for(Duration::from_secs(30));
    let before = (cluster.leader(), cluster.status(leader).epoch);
    cluster.heal();
    cluster.await_leader();
    cluster.run_for(Duration::from_secs(10));
    assert_eq!((cluster.leader(), cluster.status(leader).epoch), before);
    cluster.assert_safe();
}

/// One more fault than a group survives stops it, and nothing worse.
pub fn nothing_commits_without_a_quorum<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    let leader = cluster.await_leader();
    let lost: Vec<u64> = others(&cluster, leader).take(2).collect();
    lost.iter().for_each(|id| cluster.crash(*id));
    assert!(!cluster.try_commit("too few", Duration::from_secs(20)));
    lost.iter().for_each(|id| cluster.restart(*id));
    cluster.commit("after");
    cluster.await_agreement();
}

/// Whoever leads is lost, again and again, and comes back when the next one is.
pub fn repeated_leader_crashes_lose_nothing<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    for round in 0..10 {
        let leader = cluster.await_leader();
        cluster.crash(leader);
        cluster.commit(&format!("round {round}"));
        cluster.restart(leader);
    }
    cluster.await_agreement();
    let rounds: Vec<String> = (0..10).map(|round| format!("round {round}")).collect();
    assert_eq!(cluster.applied(1)[1..], rounds);
}

/// Everybody wants to lead, and the power goes here and there before a disk is done: nobody is promised the same twice,
/// so that no epoch has two leaders, and nothing is decided twice.
pub fn votes_survive_crashes<P: Consensus>(harness: &Harness<P>) {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut cluster = harness.group(1);
        let replicas = harness.replicas(1);
        (1..=replicas).for_each(|id| cluster.node(id).auto_sync = false);
        for round in 0..400 {
            let id = rng.between(1, replicas);
            match rng.below(100) {
                0..60 => some_message(&mut cluster, &mut rng),
                60..75 => cluster.sync(id),
                75..85 => {
                    cluster.crash(id);
                    cluster.restart(id);
                }
                85..90 => {
                    cluster.propose(id, &format!("{round}"));
                }
                _ => {
                    cluster.now = cluster.now + Duration::from_millis(rng.below(1_500));
                    (1..=replicas).for_each(|id| cluster.timer(id));
                }
            }
            assert!(cluster.is_safe(), "seed {seed}: {:?}", cluster.checker.violation);
        }
        (1..=replicas).for_each(|id| recover(&mut cluster, id));
        cluster.commit("after");
        cluster.await_agreement();
    }
}

/// All replicas but one.
pub(super) fn others<P: Consensus>(cluster: &Cluster<P>, id: u64) -> impl Iterator<Item = u64> + use<P> {
    cluster.up().filter(|other| *other != id).collect::<Vec<_>>().into_iter()
}
