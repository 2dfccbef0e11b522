//! A randomised conformance test: lost, duplicated and reordered messages, partitions, slow disks, crashes and disk damage. Safety must
//! hold throughout, and every replica must make progress once the faults end.

use std::time::Duration;

use types::{NodeId, Rng, SlotState};

use super::{Cluster, Harness};
use crate::{Consensus, Input, Membership, ReadLevel, Role};

const ROUNDS: u64 = 600;
const SEEDS: u64 = 300;

/// Safety holds under random faults, and the group recovers afterwards. Group sizes range from one replica to the size that tolerates two
/// faults.
pub fn replicas_agree_under_random_faults<P: Consensus>(harness: &Harness<P>) {
    for seed in 0..SEEDS {
        assert_eq!(run(harness, seed), Ok(()));
    }
}

/// Runs a group through the random faults of `seed`.
///
/// # Errors
/// The seed, and the invariant that was broken or the reason why the group did not recover.
pub fn run<P: Consensus>(harness: &Harness<P>, seed: u64) -> Result<(), String> {
    let nodes = 1 + seed % harness.replicas(2);
    let mut cluster = harness.cluster(nodes, 0, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        config.cache_bytes_max = 300;
        config.inflight_messages_max = 4;
        if seed.is_multiple_of(2) {
            config.membership = Membership::of((1..=nodes).map(NodeId)); // not bootstrapped yet
        }
    });
    let mut rng = cluster.rng(seed);
    cluster.run_rounds(&mut rng, ROUNDS, |cluster, rng, round| random_step(harness, cluster, rng, round))?;
    cluster.check_recovery(|cluster| check_progress(harness, cluster))
}

/// Performs one random action or fault. A node without `auto_sync` has a slow disk, and one that defers events has a slow state machine.
fn random_step<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>, rng: &mut Rng, round: u64) {
    let nodes = cluster.nodes.len() as u64;
    let node = rng.between(1, nodes);
    match rng.below(100) {
        0..60 => cluster.deliver_random(rng),
        60..73 => drop(cluster.propose(node, &format!("{round}"))),
        73..79 => drop(rng.pick(P::CAPABILITIES.reads).map(|level| cluster.read_with(node, *level))),
        79..83 => cluster.sync(node),
        83..86 => drop(cluster.handle_deferred(node)),
        86 => cluster.node(node).auto_sync = rng.chance_ppm(500_000),
        87 => cluster.node(node).defers_events = rng.chance_ppm(300_000),
        88..90 => crash_or_restart(harness, cluster, rng, node),
        90 => cluster.heal(),
        91 => cluster.cut(node, rng.between(1, nodes)),
        92 if rng.chance_ppm(500_000) => cluster.isolate(node),
        92 => cluster.step(node, Input::Unreachable { peer: NodeId(rng.between(1, nodes)) }),
        _ => cluster.timer(node),
    }
}

fn crash_or_restart<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>, rng: &mut Rng, node: u64) {
    if !cluster.node(node).is_up {
        return cluster.restart(node);
    }
    cluster.crash(node);
    // Damage a disk only if the group can survive it: bootstrap is complete (the group has recorded its members' disks), and no replica is
    // damaged already.
    let nodes = cluster.nodes.len() as u64;
    let is_intact =
        |other| cluster.nodes[&NodeId(other)].core.is_bootstrapped() && !is_damaged(cluster, other);
    let is_survivable = harness.faults(nodes) >= 1 && (1..=nodes).all(is_intact);
    if is_survivable && rng.chance_ppm(30_000) {
        cluster.node(node).wipe();
    } else if is_survivable && rng.chance_ppm(300_000) {
        let disk = &mut cluster.node(node).disk;
        if rng.chance_ppm(100_000) && matches!(disk.meta, SlotState::Ok(_)) {
            disk.meta = SlotState::Damaged;
        }
        let slots: Vec<u64> = disk.log.keys().map(|slot| slot.0).collect();
        if let Some(slot) = rng.pick(&slots) {
            disk.damage(*slot);
        }
    }
}

fn is_damaged<P: Consensus>(cluster: &Cluster<P>, node: u64) -> bool {
    let node = &cluster.nodes[&NodeId(node)];
    let is_wiped = matches!(node.disk.meta, SlotState::Missing | SlotState::Damaged);
    node.disk.is_damaged() || is_wiped || node.core.status().role == Role::Recovering
}

/// Checks that a leader is elected, and that every replica serves reads and catches up.
fn check_progress<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>) -> Result<(), String> {
    let nodes = cluster.nodes.len() as u64;
    cluster.run_for(Duration::from_secs(30));
    cluster.leader().ok_or("no leader")?;
    if let Some(level) = harness.fresh_levels().find(|level| *level != ReadLevel::Lease) {
        for node in 1..=nodes {
            let answer = cluster.try_read(node, level, Duration::from_secs(10));
            answer.ok_or_else(|| format!("node {node} did not answer a read"))?;
        }
    }
    let end = cluster.committed_last().ok_or("nothing is committed")?;
    match (1..=nodes).find(|node| cluster.status(*node).applied < end) {
        Some(node) => Err(format!("node {node} has not applied everything up to {end:?}")),
        None => Ok(()),
    }
}
