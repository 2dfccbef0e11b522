//! Everybody comes and goes in any weather: changes of membership, transfers, loss, cuts and crashes at once. In the end those
//! who are left agree and go on.

use std::time::Duration;

use types::{NodeId, Rng};

use super::membership::{add_learner, add_voter, promote, remove};
use super::weather::{recover, some_message};
use super::{Lab, World, n};
use crate::{Consensus, ReadLevel};

const ROUNDS: u64 = 700;
const SEEDS: u64 = 300;

/// Replicas that may join, besides those that begin.
const SPARES: u64 = 3;

/// Agreement, durability and progress, whoever takes part.
pub fn all_agree_whoever_comes_and_goes<P: Consensus>(lab: &Lab<P>) {
    for seed in 0..SEEDS {
        assert_eq!(run(lab, seed), Ok(()));
    }
}

/// Runs a group through the changes of `seed`.
///
/// # Errors
/// What went wrong.
pub fn run<P: Consensus>(lab: &Lab<P>, seed: u64) -> Result<(), String> {
    let nodes = 1 + seed % (lab.replicas(1) + 1);
    let mut world = lab.world(nodes, SPARES, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        config.promotion_lag_max = seed % 7;
    });
    let mut rng = Rng::new(seed);
    for round in 0..ROUNDS {
        let pause = if rng.chance_ppm(30_000) { 1500 } else { 20 };
        world.now = world.now + Duration::from_millis(rng.below(pause));
        trouble(&mut world, &mut rng, round);
        if let Some(broken) = world.judge.violation {
            return Err(format!("seed {seed}, round {round}: {broken}"));
        }
    }
    settle(&mut world).map_err(|error| format!("seed {seed}, afterwards: {error}\n{}", world.portrait()))
}

/// One random thing happens.
fn trouble<P: Consensus>(world: &mut World<P>, rng: &mut Rng, round: u64) {
    let all = world.machines.len() as u64;
    let (node, other) = (rng.between(1, all), rng.between(1, all));
    match rng.below(100) {
        0..58 => some_message(world, rng),
        58..66 => _ = world.propose(node, &format!("{round}")),
        66..70 => _ = world.read_with(node, ReadLevel::ReadIndex),
        70..74 => world.sync(node),
        74..80 => change(world, rng, node, other),
        80..82 => _ = world.transfer(node, rng.chance_ppm(500_000).then_some(other)),
        82 => world.machine(node).disk_is_fast = rng.chance_ppm(500_000),
        83..85 if world.machine(node).is_up => world.crash(node),
        83..86 if !world.machine(node).is_up => world.restart(node),
        86..88 => world.heal(),
        88 => world.cut(node, other),
        89 if rng.chance_ppm(500_000) => world.isolate(node),
        _ => world.timer(node),
    }
}

/// `node` is asked for a random change, or for two at once.
fn change<P: Consensus>(world: &mut World<P>, rng: &mut Rng, node: u64, other: u64) {
    let changes = [add_voter(other), add_learner(other), promote(other), remove(other)];
    let first = rng.pick(&changes).cloned().unwrap_or_else(|| remove(other));
    let both = [first, remove(rng.between(1, world.machines.len() as u64))];
    let count = if rng.chance_ppm(200_000) { 2 } else { 1 };
    world.reconfigure(node, &both[..count]);
}

/// Everybody is up and connected: those who are members by then agree, and go on.
fn settle<P: Consensus>(world: &mut World<P>) -> Result<(), String> {
    world.heal();
    for node in world.machines.keys().copied().collect::<Vec<NodeId>>() {
        recover(world, node.0);
    }
    world.run_for(Duration::from_secs(30));
    let leader = world.leader().ok_or("no leader")?;
    world.propose(leader, "the end");
    world.run_for(Duration::from_secs(2));
    let leader = world.leader().ok_or("no leader at the end")?;
    let membership = world.status(leader).membership;
    if membership.is_joint() || !membership.votes(n(leader)) {
        return Err(format!("unsettled: {membership:?}, led by {leader}"));
    }
    let end = world.committed_last().ok_or("nothing is committed")?;
    for node in membership.members.keys() {
        let status = world.status(node.0);
        if status.applied < end || status.membership != membership {
            return Err(format!(
                "member {node:?} is at {:?} of {end:?} with {:?}",
                status.applied, status.membership
            ));
        }
    }
    world.judge.violation.take().map_or(Ok(()), Err)
}
