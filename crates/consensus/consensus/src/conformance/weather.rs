//! Everything at once: loss, doubling, reordering, cut links, slow disks, crashes and damage. Whatever happens, all
//! replicas agree and reads are fresh; when it stops, all of them go on.

use std::time::Duration;

use types::{NodeId, Rng, SlotState};

use super::{Lab, World};
use crate::{Consensus, Input, Membership, ReadLevel, Role};

const ROUNDS: u64 = 600;
const SEEDS: u64 = 300;

/// Agreement, durability and progress, in groups of one to five or more.
pub fn all_agree_in_any_weather<P: Consensus>(lab: &Lab<P>) {
    for seed in 0..SEEDS {
        assert_eq!(run(lab, seed), Ok(()));
    }
}

/// Runs a group through the weather of `seed`.
///
/// # Errors
/// What went wrong.
pub fn run<P: Consensus>(lab: &Lab<P>, seed: u64) -> Result<(), String> {
    let nodes = 1 + seed % lab.replicas(2);
    let mut world = lab.world(nodes, 0, |config| {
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
        world.now = world.now + Duration::from_millis(rng.below(pause));
        gust(lab, &mut world, &mut rng, round);
        if let Some(broken) = world.judge.violation {
            return Err(format!("seed {seed}, round {round}: {broken}"));
        }
    }
    calm(lab, &mut world).map_err(|error| format!("seed {seed}, afterwards: {error}"))
}

/// One random thing happens.
fn gust<P: Consensus>(lab: &Lab<P>, world: &mut World<P>, rng: &mut Rng, round: u64) {
    let nodes = world.machines.len() as u64;
    let node = rng.between(1, nodes);
    match rng.below(100) {
        0..60 => some_message(world, rng),
        60..73 => drop(world.propose(node, &format!("{round}"))),
        73..79 => drop(rng.pick(P::CAPABILITIES.reads).map(|level| world.read_with(node, *level))),
        79..83 => world.sync(node),
        83..86 => drop(world.work(node)),
        86 => world.machine(node).disk_is_fast = rng.chance_ppm(500_000),
        87 => world.machine(node).is_lazy = rng.chance_ppm(300_000),
        88..90 => crash_or_restart(lab, world, rng, node),
        90 => world.heal(),
        91 => world.cut(node, rng.between(1, nodes)),
        92 if rng.chance_ppm(500_000) => world.isolate(node),
        92 => world.step(node, Input::Unreachable { peer: NodeId(rng.between(1, nodes)) }),
        _ => world.timer(node),
    }
}

/// One message arrives, perhaps twice, or is lost.
pub(super) fn some_message<P: Consensus>(world: &mut World<P>, rng: &mut Rng) {
    let Some(envelope) = world.pick_message(rng) else { return };
    if rng.chance_ppm(100_000) {
        world.bag.push_back(envelope.clone());
    }
    if !rng.chance_ppm(50_000) {
        world.deliver(envelope);
    }
}

fn crash_or_restart<P: Consensus>(lab: &Lab<P>, world: &mut World<P>, rng: &mut Rng, node: u64) {
    if !world.machine(node).is_up {
        return world.restart(node);
    }
    world.crash(node);
    // No more replicas are damaged at a time than the group survives, and none before it is founded.
    let nodes = world.machines.len() as u64;
    let is_whole = |other| world.machines[&NodeId(other)].core.is_founded() && !is_damaged(world, other);
    let is_bearable = lab.faults(nodes) >= 1 && (1..=nodes).all(is_whole);
    if is_bearable && rng.chance_ppm(30_000) {
        world.machine(node).wipe();
    } else if is_bearable && rng.chance_ppm(300_000) {
        let disk = &mut world.machine(node).disk;
        if rng.chance_ppm(100_000) && matches!(disk.meta, SlotState::Ok(_)) {
            disk.meta = SlotState::Damaged;
        }
        let slots: Vec<u64> = disk.log.keys().map(|slot| slot.0).collect();
        if let Some(slot) = rng.pick(&slots) {
            disk.damage(*slot);
        }
    }
}

fn is_damaged<P: Consensus>(world: &World<P>, node: u64) -> bool {
    let machine = &world.machines[&NodeId(node)];
    let is_wiped = matches!(machine.disk.meta, SlotState::Missing | SlotState::Damaged);
    machine.disk.is_damaged() || is_wiped || machine.core.status().role == Role::Recovering
}

/// The weather clears up: a leader is elected, everybody catches up, and all serve reads.
fn calm<P: Consensus>(lab: &Lab<P>, world: &mut World<P>) -> Result<(), String> {
    let nodes = world.machines.len() as u64;
    world.heal();
    for node in 1..=nodes {
        recover(world, node);
    }
    world.run_for(Duration::from_secs(30));
    world.leader().ok_or_else(|| format!("no leader\n{}", world.portrait()))?;
    let level = lab.fresh_levels().find(|level| *level != ReadLevel::Lease);
    for node in 1..=nodes {
        let Some(level) = level else { break };
        let answer = world.try_read(node, level, Duration::from_secs(10));
        answer.ok_or_else(|| format!("node {node} did not answer a read\n{}", world.portrait()))?;
    }
    let end = world.committed_last().ok_or("nothing is committed")?;
    for node in 1..=nodes {
        if world.status(node).applied < end {
            return Err(format!(
                "node {node} has not applied everything up to {end:?}\n{}",
                world.portrait()
            ));
        }
    }
    world.judge.violation.take().map_or(Ok(()), Err)
}

/// A node works as it should, and has done what it was slow with.
pub(super) fn recover<P: Consensus>(world: &mut World<P>, node: u64) {
    world.machine(node).disk_is_fast = true;
    world.sync(node);
    while world.work(node) {}
    world.machine(node).is_lazy = false;
    if !world.machine(node).is_up {
        world.restart(node);
    }
}
