//! Everything at once: loss, doubling, reordering, cut links, slow disks, crashes and damage. Whatever happens, all
//! replicas agree and reads are fresh; when it stops, all of them go on.

use std::time::Duration;

use types::{NodeId, Rng, SlotState};

use super::{Cluster, Harness};
use crate::{Consensus, Input, Membership, ReadLevel, Role};

const ROUNDS: u64 = 600;
const SEEDS: u64 = 300;

/// Agreement, durability and progress, in groups of one to five or more.
pub fn replicas_agree_under_random_faults<P: Consensus>(harness: &Harness<P>) {
    for seed in 0..SEEDS {
        assert_eq!(run(harness, seed), Ok(()));
    }
}

/// Runs a group through the weather of `seed`.
///
/// # Errors
/// What went wrong.
pub fn run<P: Consensus>(harness: &Harness<P>, seed: u64) -> Result<(), String> {
    let nodes = 1 + seed % harness.replicas(2);
    let mut cluster = harness.cluster(nodes, 0, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        config.cache_bytes_max = 300;
        config.inflight_messages_max = 4;
        if seed.is_multiple_of(2) {
            config.membership = Membership::of((1..=nodes).map(NodeId)); // to be founded yet
        }
    });
    let mut rng = Rng::new(seed);
    for round in 0..ROUNDS {
        let pause = if rng.chance_ppm(30_000) { 1500 } else { 20 };
        cluster.now = cluster.now + Duration::from_millis(rng.below(pause));
        gust(harness, &mut cluster, &mut rng, round);
        if let Some(broken) = cluster.checker.violation {
            return Err(format!("seed {seed}, round {round}: {broken}"));
        }
    }
    calm(harness, &mut cluster).map_err(|error| format!("seed {seed}, afterwards: {error}"))
}

/// One random thing happens.
fn gust<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>, rng: &mut Rng, round: u64) {
    let nodes = cluster.nodes.len() as u64;
    let node = rng.between(1, nodes);
    match rng.below(100) {
        0..60 => some_message(cluster, rng),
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

/// One message arrives, perhaps twice, or is lost.
pub(super) fn some_message<P: Consensus>(cluster: &mut Cluster<P>, rng: &mut Rng) {
    let Some(envelope) = cluster.pick_message(rng) else { return };
    if rng.chance_ppm(100_000) {
        cluster.in_flight.push_back(envelope.clone());
    }
    if !rng.chance_ppm(50_000) {
        cluster.deliver(envelope);
    }
}

fn crash_or_restart<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>, rng: &mut Rng, node: u64) {
    if !cluster.node(node).is_up {
        return cluster.restart(node);
    }
    cluster.crash(node);
    // No more replicas are damaged at a time than the group survives, and none before it is founded.
    let nodes = cluster.nodes.len() as u64;
    let is_whole = |other| cluster.nodes[&NodeId(other)].core.is_founded() && !is_damaged(cluster, other);
    let is_bearable = harness.faults(nodes) >= 1 && (1..=nodes).all(is_whole);
    if is_bearable && rng.chance_ppm(30_000) {
        cluster.node(node).wipe();
    } else if is_bearable && rng.chance_ppm(300_000) {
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

/// The weather clears up: a leader is elected, everybody catches up, and all serve reads.
fn calm<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>) -> Result<(), String> {
    let nodes = cluster.nodes.len() as u64;
    cluster.heal();
    for node in 1..=nodes {
        recover(cluster, node);
    }
    cluster.run_for(Duration::from_secs(30));
    cluster.leader().ok_or_else(|| format!("no leader\n{}", cluster.describe()))?;
    let level = harness.fresh_levels().find(|level| *level != ReadLevel::Lease);
    for node in 1..=nodes {
        let Some(level) = level else { break };
        let answer = cluster.try_read(node, level, Duration::from_secs(10));
        answer.ok_or_else(|| format!("node {node} did not answer a read\n{}", cluster.describe()))?;
    }
    let end = cluster.committed_last().ok_or("nothing is committed")?;
    for node in 1..=nodes {
        if cluster.status(node).applied < end {
            return Err(format!(
                "node {node} has not applied everything up to {end:?}\n{}",
                cluster.describe()
            ));
        }
    }
    cluster.checker.violation.take().map_or(Ok(()), Err)
}

/// A node works as it should, and has done what it was slow with.
pub(super) fn recover<P: Consensus>(cluster: &mut Cluster<P>, node: u64) {
    cluster.node(node).auto_sync = true;
    cluster.sync(node);
    while cluster.handle_deferred(node) {}
    cluster.node(node).defers_events = false;
    if !cluster.node(node).is_up {
        cluster.restart(node);
    }
}
