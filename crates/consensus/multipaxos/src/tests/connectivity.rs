//! Networks that are neither whole nor split: who reaches whom is not transitive.
//!
//! ```text
//!   quorum loss, constrained election          chain
//!           2   3                              1 ── 2 ── 3
//!            \ /
//!             1                                node 1 leads; 3 does not hear it
//!            / \
//!           4   5      only node 1 reaches a quorum
//! ```
//!
//! # Source
//! Ng, Haridi and Carbone, "Omni-Paxos: Breaking the Barriers of Partial Connectivity" (EuroSys'23) §2, for the three cases;
//! Howard and Abraham, "Raft does not Guarantee Liveness in the face of Network Faults" (2020).

use std::time::Duration;

use super::stage::{Stage, elect, stage};

/// Election time-outs within which a group goes on that has a replica connected to a quorum.
const TIMEOUTS_MAX: u32 = 6;

/// Leaves five nodes connected through node 1 only.
fn star(cluster: &mut Stage) {
    cluster.heal();
    for a in 2..=5 {
        (a + 1..=5).for_each(|b| cluster.cut(a, b));
    }
}

/// Claims that commands are committed again soon, and by node 1.
#[track_caller]
fn assert_goes_on(cluster: &mut Stage) {
    let limit = Duration::from_secs(1) * TIMEOUTS_MAX;
    assert!(cluster.until_within(limit, |cluster| cluster.leader() == Some(1)), "{}", cluster.describe());
    assert!(cluster.try_commit("after", Duration::from_secs(1)), "{}", cluster.describe());
    let epoch = cluster.status(1).epoch;
    cluster.run_for(Duration::from_secs(30));
    assert_eq!((cluster.leader(), cluster.status(1).epoch), (Some(1), epoch), "and it stays");
    cluster.assert_safe();
}

/// The leader lost its quorum but not the only node that has one: that one hears a leader, and must be freed of it.
#[test]
fn a_leader_without_a_quorum_makes_room_for_the_hub() {
    for delay in 0..40 {
        let mut cluster = stage(5, |_| {});
        elect(&mut cluster, 5);
        cluster.commit("before");
        cluster.run_for(Duration::from_millis(50 * delay));
        star(&mut cluster);
        assert_goes_on(&mut cluster);
        assert!(cluster.has(1, "before"));
    }
}

/// The leader is gone, and the only node that could be elected lacks what the others have: phase 1 brings it. With logs that
/// must be up to date to be elected, as in Raft, nobody could lead.
#[test]
fn the_hub_leads_although_it_lags() {
    for delay in 0..40 {
        let mut cluster = stage(5, |_| {});
        elect(&mut cluster, 5);
        cluster.isolate(1);
        (0..50).for_each(|number| cluster.commit(&format!("{number}")));
        cluster.run_for(Duration::from_millis(50 * delay));
        star(&mut cluster);
        cluster.crash(5);
        assert_goes_on(&mut cluster);
        assert_eq!(cluster.applied(1).len(), 51);
    }
}

/// Whoever does not hear the leader asks in vain, as long as the others do: no leader is replaced without need.
#[test]
fn a_chain_keeps_its_leader() {
    let mut cluster = stage(3, |_| {});
    elect(&mut cluster, 1);
    cluster.cut(1, 3);
    let epoch = cluster.status(1).epoch;
    for round in 0..20 {
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.try_commit(&format!("{round}"), Duration::from_secs(1)));
    }
    assert_eq!((cluster.leader(), cluster.status(1).epoch), (Some(1), epoch));
    cluster.heal();
    cluster.await_agreement();
}
