//! Everybody comes and goes in any weather: changes of membership, transfers, loss, cuts and crashes at once. In the end those
//! who are left agree and go on.

use std::time::Duration;

use types::{NodeId, Rng};

use super::membership::{add_learner, add_voter, promote, remove};
use super::random_faults::{recover, some_message};
use super::{Cluster, Harness, n};
use crate::{Consensus, ReadLevel};

const ROUNDS: u64 = 700;
const SEEDS: u64 = 300;

/// Replicas that may join, besides those that begin.
const SPARES: u64 = 3;

/// Agreement, durability and progress, whoever takes part.
pub fn replicas_agree_under_membership_churn<P: Consensus>(harness: &Harness<P>) {
    for seed in 0..SEEDS {
        assert_eq!(run(harness, seed), Ok(()));
    }
}

/// Runs a group through the changes of `seed`.
///
/// # Errors
/// What went wrong.
pub fn run<P: Consensus>(harness: &Harness<P>, seed: u64) -> Result<(), String> {
    let nodes = 1 + seed % (harness.replicas(1) + 1);
    let mut cluster = harness.cluster(nodes, SPARES, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        config.promotion_lag_max = seed % 7;
    });
    let mut rng = Rng::new(seed);
    for round in 0..ROUNDS {
        let pause = if rng.chance_ppm(30_000) { 1500 } else { 20 };
        cluster.now = cluster.now + Duration::from_millis(rng.below(pause));
        trouble(&mut cluster, &mut rng, round);
        if let Some(broken) = cluster.checker.violation {
            return Err(format!("seed {seed}, round {round}: {broken}"));
        }
    }
    settle(&mut cluster).map_err(|error| format!("seed {seed}, afterwards: {error}\n{}", cluster.describe()))
}

/// One random thing happens.
fn trouble<P: Consensus>(cluster: &mut Cluster<P>, rng: &mut Rng, round: u64) {
    let all = cluster.nodes.len() as u64;
    let (node, other) = (rng.between(1, all), rng.between(1, all));
    match rng.below(100) {
        0..58 => some_message(cluster, rng),
        58..66 => _ = cluster.propose(node, &format!("{round}")),
        66..70 => _ = cluster.read_with(node, ReadLevel::ReadIndex),
        70..74 => cluster.sync(node),
        74..80 => change(cluster, rng, node, other),
        80..82 => _ = cluster.transfer(node, rng.chance_ppm(500_000).then_some(other)),
        82 => cluster.node(node).auto_sync = rng.chance_ppm(500_000),
        83..85 if cluster.node(node).is_up => cluster.crash(node),
        83..86 if !cluster.node(node).is_up => cluster.restart(node),
        86..88 => cluster.heal(),
        88 => cluster.cut(node, other),
        89 if rng.chance_ppm(500_000) => cluster.isolate(node),
        _ => cluster.timer(node),
    }
}

/// `node` is asked for a random change, or for two at once.
fn change<P: Consensus>(cluster: &mut Cluster<P>, rng: &mut Rng, node: u64, other: u64) {
    let changes = [add_voter(other), add_learner(other), promote(other), remove(other)];
    let first = rng.pick(&changes).cloned().unwrap_or_else(|| remove(other));
    let both = [first, remove(rng.between(1, cluster.nodes.len() as u64))];
    let count = if rng.chance_ppm(200_000) { 2 } else { 1 };
    cluster.reconfigure(node, &both[..count]);
}

/// Everybody is up and connected: those who are members by then agree, and go on.
fn settle<P: Consensus>(cluster: &mut Cluster<P>) -> Result<(), String> {
    cluster.heal();
    for node in cluster.nodes.keys().copied().collect::<Vec<NodeId>>() {
        recover(cluster, node.0);
    }
    cluster.run_for(Duration::from_secs(30));
    let leader = cluster.leader().ok_or("no leader")?;
    cluster.propose(leader, "the end");
    cluster.run_for(Duration::from_secs(2));
    let leader = cluster.leader().ok_or("no leader at the end")?;
    let membership = cluster.status(leader).membership;
    if membership.is_joint() || !membership.votes(n(leader)) {
        return Err(format!("unsettled: {membership:?}, led by {leader}"));
    }
    let end = cluster.committed_last().ok_or("nothing is committed")?;
    for node in membership.members.keys() {
        let status = cluster.status(node.0);
        if status.applied < end || status.membership != membership {
            return Err(format!(
                "member {node:?} is at {:?} of {end:?} with {:?}",
                status.applied, status.membership
            ));
        }
    }
    cluster.checker.violation.take().map_or(Ok(()), Err)
}
