//! Everything at once: liars, loss, doubling, reordering, cut links, slow disks, crashes and damage. Whatever happens, the
//! honest agree; when the rest stops, they go on, although the liars still lie.

use std::time::Duration;

use consensus::{Consensus, Event, Input, Role};
use types::{Rng, SlotState};

use super::byzantine;
use super::world::{Lie, TWIN, World};
use crate::Config;

const ROUNDS: u64 = 500;

/// Who may be how faulty under one seed.
struct Cast {
    nodes: u64,
    /// Honest replicas whose disk may be damaged; together with the liars no more than `f`.
    damaged: Option<u64>,
}

/// Runs a cluster through the weather of `seed`. Returns what went wrong.
pub fn weather(seed: u64, adjust: impl Fn(&mut Config)) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let nodes = if seed.is_multiple_of(8) { 7 } else { 4 };
    let mut world = World::with(nodes, adjust);
    let mut cast = Cast { nodes, damaged: None };
    for _ in 0..(nodes - 1) / 3 {
        let faulty = rng.between(1, nodes);
        let lies: [Lie; 4] =
            [byzantine::silent, byzantine::equivocating, byzantine::arbitrary, byzantine::arbitrary];
        match rng.below(6) {
            0 => cast.damaged = Some(faulty),
            1 if !world.liars.contains_key(&faulty) => world.add_twin(faulty),
            _ => drop(world.liars.insert(faulty, *rng.pick(&lies).expect("a lie"))),
        }
    }
    for round in 0..ROUNDS {
        let pause = if rng.chance_ppm(30_000) { 1500 } else { 20 };
        world.now = world.now + Duration::from_millis(rng.below(pause));
        gust(&mut world, &mut rng, &cast, round);
        if let Some(broken) = world.violation {
            return Err(format!("seed {seed}, round {round}: {broken}"));
        }
    }
    calm(&mut world).map_err(|error| format!("seed {seed}, afterwards: {error}"))
}

/// One random thing happens.
fn gust(world: &mut World, rng: &mut Rng, cast: &Cast, round: u64) {
    let keys: Vec<u64> = world.machines.keys().copied().collect();
    let node = *rng.pick(&keys).expect("a machine");
    match rng.below(100) {
        0..70 => (0..4).for_each(|_| some_message(world, rng)),
        70..79 => drop(world.propose(node, &format!("{round}"))),
        79..82 => drop(world.read(node)),
        82..85 => world.sync(node),
        85 => world.machine(node).is_lazy = rng.chance_ppm(300_000),
        86 => world.machine(node).disk_is_fast = rng.chance_ppm(500_000),
        87..89 => crash_or_restart(world, rng, node, cast),
        89 => world.heal(),
        90 => world.cut(node % TWIN, rng.between(1, cast.nodes)),
        91 if rng.chance_ppm(300_000) => world.isolate(node),
        92..95 => drop(world.work(node)),
        _ => world.step(node, Input::Timer),
    }
}

fn some_message(world: &mut World, rng: &mut Rng) {
    let Some(envelope) = world.pick_message(rng) else { return };
    if rng.chance_ppm(100_000) {
        world.bag.push_back(envelope.clone());
    }
    if !rng.chance_ppm(50_000) {
        world.deliver(envelope);
    }
}

fn crash_or_restart(world: &mut World, rng: &mut Rng, node: u64, cast: &Cast) {
    if !world.machine(node).is_up {
        return world.restart(node);
    }
    // A state machine may make itself durable whenever it likes.
    if rng.chance_ppm(300_000) {
        let machine = world.machine(node);
        machine.state_durable = machine.state.len();
    }
    world.crash(node);
    let machine = world.machine(node);
    if cast.damaged == Some(node) {
        match rng.below(8) {
            0 => machine.wipe(),
            1 => machine.disk.meta = SlotState::Damaged,
            2 => machine.disk.tail_damaged = true,
            _ => {
                let slots: Vec<_> = machine.disk.log.keys().copied().collect();
                let slot = rng.pick(&slots).copied();
                slot.into_iter().for_each(|it| drop(machine.disk.log.insert(it, SlotState::Damaged)));
            }
        }
    }
}

/// The weather clears up, and only the liars go on: everybody honest catches up, and gets done what it is asked for.
fn calm(world: &mut World) -> Result<(), String> {
    world.heal();
    for node in world.machines.keys().copied().collect::<Vec<_>>() {
        world.machine(node).disk_is_fast = true;
        world.sync(node);
        while world.work(node) {}
        world.machine(node).is_lazy = false;
        if !world.machine(node).is_up {
            world.restart(node);
        }
    }
    world.run_for(Duration::from_secs(100));
    let honest = world.honest();
    let reads: Vec<_> = honest.iter().map(|node| (*node, world.read(*node))).collect();
    for node in &honest {
        world.propose(*node, &format!("in the end, from {node}"));
    }
    world.run_for(Duration::from_secs(100));
    if let Some(broken) = world.violation.take() {
        return Err(broken);
    }
    for (node, token) in reads {
        let answer = world.answer(node, token);
        if !matches!(answer, Some(Event::ReadReady { .. })) {
            return Err(format!("node {node} answers a read with {answer:?}: {:?}", standings(world)));
        }
    }
    let longest = honest.iter().map(|node| world.slots_applied(*node)).max();
    for node in &honest {
        let applied = world.applied(*node);
        let lacks = |from: &&u64| !applied.contains(&format!("in the end, from {from}"));
        if let Some(from) = honest.iter().find(lacks) {
            return Err(format!("node {node} has not executed what {from} wanted: {:?}", standings(world)));
        }
        if Some(world.slots_applied(*node)) != longest {
            return Err(format!("node {node} lags: {:?}", standings(world)));
        }
    }
    Ok(())
}

/// Of each machine its number, role, view and last applied slot.
fn standings(world: &World) -> Vec<(u64, Role, u64, u64)> {
    let standing = |(key, machine): (&u64, &super::machine::Machine)| {
        let status = machine.pbft.status();
        (*key, status.role, status.epoch.number, status.applied.0)
    };
    world.machines.iter().map(standing).collect()
}

/// Seeds to run: `PBFT_SEEDS=1000..2000` for more than the few that every change must pass.
#[allow(clippy::disallowed_methods)] // A test may look around.
fn seeds() -> std::ops::Range<u64> {
    let wanted = std::env::var("PBFT_SEEDS").ok();
    let range = wanted.as_deref().and_then(|it| it.split_once(".."));
    range.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?)).unwrap_or(0..60)
}

#[test]
fn the_honest_agree_and_go_on_in_any_weather() {
    let failures: Vec<String> = seeds().filter_map(|seed| weather(seed, |_| {}).err()).take(5).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// The weather is rough enough to show much of the bank by itself; `bank` tells the story of each.
#[cfg(feature = "planted")]
#[test]
fn bugs_are_caught_in_the_weather() {
    use crate::Planted::*;
    let bugs = [
        DropsPrepared,
        ReadsUnordered,
        ForgetsAccepted,
        CommitsUnprepared,
        ProposesEarly,
        VotesEarly,
        LeavesViewEarly,
    ];
    for bug in bugs {
        let mut results = (0..50).map(|seed| weather(seed, |config| config.common.planted = Some(bug.id())));
        assert!(results.any(|result| result.is_err()), "{bug:?} went unnoticed by 50 seeds");
    }
}
