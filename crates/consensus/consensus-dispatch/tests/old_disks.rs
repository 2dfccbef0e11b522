//! A replica that is told that its disk is an old copy, under every protocol.

use std::time::Duration;

use consensus::conformance::{Checker, Cluster, Harness, n};
use consensus::{Consensus, ReadLevel, Role};
use consensus_dispatch::{ProtocolName, dispatch};

const A_WHILE: Duration = Duration::from_secs(10);

#[test]
fn an_old_disk_makes_no_quorum_with_a_replica_that_lags_and_counts_again_once_it_is_repaired() {
    for protocol in ProtocolName::ALL {
        dispatch!(protocol, P => meets_a_laggard::<P>());
    }
}

/// The leader is cut off and paused, so it still believes that it leads.
#[test]
fn an_old_disk_does_not_help_a_deposed_leader() {
    for protocol in ProtocolName::ALL.iter().filter(|it| **it != ProtocolName::Pbft) {
        dispatch!(protocol, P => meets_a_deposed_leader::<P>());
    }
}

#[test]
fn old_disks_that_are_trusted_give_up_their_repair_for_good() {
    for protocol in ProtocolName::ALL {
        dispatch!(protocol, P => are_trusted_later::<P>());
    }
}

#[test]
fn a_replica_notices_that_an_old_disk_has_outvoted_its_history() {
    for protocol in ProtocolName::ALL.iter().filter(|it| **it != ProtocolName::Pbft) {
        dispatch!(protocol, P => is_outvoted::<P>());
    }
}

fn is_outvoted<P: Consensus + Clone>() {
    let mut cluster = running::<P>();
    let leader = cluster.await_leader();
    cluster.commit("shared");
    cluster.await_agreement();
    let others: Vec<_> = cluster.up().filter(|id| *id != leader).collect();
    let snapshots: Vec<_> = others.iter().map(|id| cluster.node(*id).disk.clone()).collect();
    cluster.commit("lost");
    cluster.isolate(leader);
    for (&id, snapshot) in others.iter().zip(snapshots) {
        cluster.crash(id);
        let node = cluster.node(id);
        node.disk = snapshot;
        (node.state_durable, node.state) = (0, Vec::new());
    }
    // The loss is intended, and the checker would stop the cluster for it. From here on it judges only the new history.
    cluster.checker = Checker::default();
    cluster.checker.byzantine.insert(n(leader));
    others.iter().for_each(|id| cluster.restart(*id));
    cluster.run_for(A_WHILE);
    cluster.heal();
    cluster.run_for(A_WHILE);
    assert!(cluster.node(leader).core.diverged_at().is_some(), "{}: {}", P::NAME, cluster.describe());
    assert!(others.iter().all(|id| cluster.node(*id).core.diverged_at().is_none()));
}

fn are_trusted_later<P: Consensus + Clone>() {
    let mut cluster = running::<P>();
    let leader = cluster.await_leader();
    let old: Vec<_> = cluster.up().filter(|id| *id != leader).collect();
    for &id in &old {
        cluster.crash(id);
        restart_on_old_disk(&mut cluster, id);
        // The entry makes the replica record its loss.
        cluster.try_commit(&format!("while {id} abstains"), A_WHILE);
    }
    assert!(!cluster.try_commit("without a quorum", A_WHILE));
    for is_trusted in [true, false] {
        for &id in &old {
            cluster.crash(id);
            let node = cluster.node(id);
            node.config.has_old_disk = false;
            node.config.trusts_old_disk = is_trusted;
            node.disk.tail_damaged = false;
            cluster.restart(id);
            assert_ne!(cluster.role(id), Role::Recovering);
        }
        cluster.commit(&format!("trusted: {is_trusted}"));
    }
    cluster.assert_safe();
}

fn meets_a_laggard<P: Consensus + Clone>() {
    let mut cluster = running::<P>();
    let (leader, id) = (cluster.await_leader(), cluster.follower());
    let laggard = cluster.up().find(|other| ![leader, id].contains(other)).expect("a third replica");
    let snapshot = cluster.node(id).disk.clone();
    cluster.isolate(laggard);
    cluster.commit("acknowledged");
    cluster.crash(leader);
    cluster.crash(id);
    cluster.node(id).disk = snapshot;
    cluster.heal();
    restart_on_old_disk(&mut cluster, id);
    assert!(!cluster.try_commit("instead", A_WHILE));

    cluster.restart(leader);
    cluster.commit("without it");
    cluster.run_for(A_WHILE);
    assert_eq!(cluster.role(id), Role::Recovering, "no read has shown it that the leader is current");
    cluster.read_within_timeout(id, ReadLevel::ReadIndex);
    // PBFT needs further entries.
    for number in 0..1000 {
        if cluster.role(id) == Role::Recovering {
            cluster.commit(&format!("meanwhile {number}"));
        }
    }
    cluster.await_agreement();
    let other =
        cluster.up().find(|other| *other != id && Some(*other) != cluster.leader()).expect("a follower");
    cluster.crash(other);
    cluster.commit("after");
    assert!(cluster.until_within(A_WHILE, |it| it.has(id, "acknowledged")));
    cluster.assert_safe();
}

fn meets_a_deposed_leader<P: Consensus + Clone>() {
    let mut cluster = running::<P>();
    let (deposed, id) = (cluster.await_leader(), cluster.follower());
    let third = cluster.up().find(|other| ![deposed, id].contains(other)).expect("a third replica");
    let snapshot = cluster.node(id).disk.clone();
    cluster.isolate(deposed);
    cluster.node(deposed).is_suspended = true;
    cluster.commit("acknowledged");
    cluster.crash(third);
    cluster.crash(id);
    cluster.node(id).disk = snapshot;
    cluster.heal();
    restart_on_old_disk(&mut cluster, id);
    cluster.node(deposed).is_suspended = false;
    assert_eq!(cluster.try_read(id, ReadLevel::ReadIndex, A_WHILE), None);
    assert!(!cluster.try_commit("instead", A_WHILE));
    assert_eq!(cluster.role(id), Role::Recovering);
    cluster.assert_safe();
}

/// Few entries between checkpoints keep PBFT's window short.
fn running<P: Consensus>() -> Cluster<P> {
    Harness::<P>::default().running_with(0, |config| config.checkpoint_entries = 20)
}

fn restart_on_old_disk<P: Consensus>(cluster: &mut Cluster<P>, id: u64) {
    let node = cluster.node(id);
    (node.config.has_old_disk, node.disk.tail_damaged) = (true, true);
    (node.state_durable, node.state) = (0, Vec::new());
    cluster.restart(id);
}
