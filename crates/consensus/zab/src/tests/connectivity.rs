//! Who hears whom is not always transitive. Somebody leads all the same, within a few election time-outs, as long as
//! anybody hears a quorum.
//!
//! # Source
//! Ng, Haridi and Carbone, "Omni-Paxos: Breaking the Barriers of Partial Connectivity", EuroSys'23, for the cases.

use std::time::Duration;

use super::stage::{Cluster, go_on};

/// Cuts all links but these.
pub fn connect(cluster: &mut Cluster, links: &[(u64, u64)]) {
    let nodes = cluster.nodes.len() as u64;
    let is_cut = |a: u64, b: u64| !links.contains(&(a, b)) && !links.contains(&(b, a));
    for (a, b) in (1..=nodes).flat_map(|a| (a + 1..=nodes).map(move |b| (a, b))) {
        if is_cut(a, b) {
            cluster.cut(a, b);
        }
    }
}

/// Commits something within so many election time-outs, and then keeps its leader. Returns who leads.
fn goes_on(cluster: &mut Cluster, timeouts: u32) -> u64 {
    let timeout = cluster.node(1).config.election_timeout;
    assert!(cluster.try_commit("after", timeout * timeouts), "{}", cluster.describe());
    let before = cluster.leader().map(|leader| (leader, cluster.status(leader).epoch));
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(cluster.leader().map(|leader| (leader, cluster.status(leader).epoch)), before);
    cluster.assert_safe();
    before.expect("somebody leads").0
}

/// Only one hears a quorum: it gets to lead, whoever led before.
#[test]
fn the_hub_of_a_star_leads() {
    for hub in 1..=5 {
        let mut cluster = Cluster::new(5);
        cluster.await_leader();
        let links: Vec<_> = (1..=5).filter(|id| *id != hub).map(|id| (hub, id)).collect();
        connect(&mut cluster, &links);
        assert_eq!(goes_on(&mut cluster, 5), hub);
    }
}

story! {
    /// Were it enough to have the best history, all would vote for somebody who hears one other only, again and again.
    whoever_hears_no_quorum_does_not_stand, crate::Planted::StandsUnheard, |plant| {
        let mut cluster = Cluster::with(5, plant);
        connect(&mut cluster, &[(1, 2), (1, 3), (1, 4), (1, 5)]);
        go_on(cluster)
    }
}

/// The leader lives and is heard by the only one that hears a quorum ("quorum loss").
#[test]
fn a_leader_without_a_quorum_makes_room() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(5);
        let old = cluster.await_leader();
        let hub = 1 + (old + seed) % 5;
        let links: Vec<_> = (1..=5).filter(|id| *id != hub).map(|id| (hub, id)).collect();
        connect(&mut cluster, &links);
        assert_eq!(goes_on(&mut cluster, 5), hub);
    }
}

/// The only one that hears a quorum has missed something, and the leader is gone ("constrained election").
#[test]
fn a_hub_that_lacks_something_leads_in_the_end() {
    let mut cluster = Cluster::new(5);
    let old = cluster.await_leader();
    let hub = if old == 1 { 2 } else { 1 };
    cluster.isolate(hub);
    cluster.commit("missed");
    cluster.heal();
    let links: Vec<_> = (1..=5).filter(|id| ![old, hub].contains(id)).map(|id| (hub, id)).collect();
    connect(&mut cluster, &links);
    assert_eq!(goes_on(&mut cluster, 8), hub);
    assert!(cluster.has(hub, "missed"));
}

/// Neighbours hear each other only; at each end of a chain of three is somebody who cannot hear the other ("chained").
#[test]
fn a_chain_does_not_change_its_leader_for_ever() {
    for nodes in [3, 5] {
        for rotation in 0..nodes {
            let mut cluster = Cluster::new(nodes);
            cluster.await_leader();
            let place = |at: u64| 1 + (at + rotation) % nodes;
            let links: Vec<_> = (1..nodes).map(|at| (place(at - 1), place(at))).collect();
            connect(&mut cluster, &links);
            goes_on(&mut cluster, 5);
        }
    }
}
