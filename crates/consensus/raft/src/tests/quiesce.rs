//! Silence of an idle group.

use std::time::Duration;

use consensus::{Protocol, Role};

use super::stage::Cluster;

fn silent() -> Cluster {
    let mut cluster = Cluster::with(3, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    cluster.elect(1);
    cluster.run_for(Duration::from_secs(5));
    cluster
}

#[test]
fn a_member_that_starts_is_told_who_leads() {
    let mut cluster = silent();
    cluster.crash(3);
    cluster.restart(3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!((cluster.leader(), cluster.raft(1).term()), (Some(1), 1));
    assert_eq!(cluster.raft(3).leader, Some(types::NodeId(1)));
    cluster.run_for(Duration::from_secs(10));
    assert!((1..=3).all(|node| cluster.raft(node).deadline().is_none()), "silent again");
}

/// Found by the simulator: nobody woke the leader, because whoever is damaged does not stand.
#[test]
fn a_member_that_starts_and_may_not_stand_is_told_who_leads() {
    let mut cluster = silent();
    cluster.crash(3);
    cluster.run_for(Duration::from_secs(10));
    cluster.node(3).disk.tail_damaged = true;
    cluster.restart(3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(
        (cluster.raft(3).leader, cluster.role(3)),
        (Some(types::NodeId(1)), Role::Follower),
        "repaired"
    );
    cluster.run_for(Duration::from_secs(10));
    assert!((1..=3).all(|node| cluster.raft(node).deadline().is_none()), "silent again");
}

#[test]
fn nobody_rests_while_a_member_is_missing() {
    let mut cluster = Cluster::with(3, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    cluster.elect(1);
    cluster.crash(3);
    cluster.propose(1, "a");
    cluster.run_for(Duration::from_secs(60));
    assert!(cluster.raft(1).deadline().is_some());
}
