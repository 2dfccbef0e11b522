//! Claims: nothing that comes over the network breaks a replica.

use std::time::Duration;

use types::{Rng, Wire};

use super::weather::{recover, some_message};
use super::{Envelope, Lab, World, n};
use crate::{Consensus, FaultModel, Protocol};

/// Everything that was said in an eventful while: proposals, reads, a lost leader, a checkpoint.
fn conversation<P: Consensus>(lab: &Lab<P>) -> Vec<Envelope<P>> {
    let mut world = lab.led_with(0, super::checkpoints::small);
    let mut said = Vec::new();
    for round in 0..40 {
        let (leader, follower) = (world.leader().unwrap_or(1), world.follower());
        world.propose(follower, &format!("{round}"));
        ask(lab, &mut world, follower);
        match round {
            10 => world.crash(leader),
            20 => (1..=lab.replicas(1)).for_each(|id| recover(&mut world, id)),
            25 => world.isolate(follower),
            35 => world.heal(),
            _ => (),
        }
        for _ in 0..100 {
            said.extend(world.bag.front().cloned());
            world.advance();
        }
    }
    said
}

/// Contract C9: a message is bytes from somebody else. It can be senseless, and must not make a replica panic, loop, or
/// break a promise about its own state.
pub fn senseless_messages_are_survived<P: Consensus>(lab: &Lab<P>) {
    let said = conversation(lab);
    let mut rng = Rng::new(5);
    for _ in 0..40 {
        let mut world = lab.led_with(0, super::checkpoints::small);
        world.judge.is_hostile = true;
        for _ in 0..300 {
            let Some(message) = rng.pick(&said).and_then(|it| garbled::<P>(&it.message, &mut rng)) else {
                continue;
            };
            let (from, to) = (rng.below(lab.replicas(1) + 2), rng.between(1, lab.replicas(1)));
            world.deliver(Envelope { from: n(from), to: n(to), message });
            world.now = world.now + Duration::from_millis(rng.below(20));
            world.timer(to);
            world.bag.truncate(50);
            world.assert_sound();
        }
    }
}

/// The same message with some of its bytes changed, if that is a message at all.
fn garbled<P: Protocol>(message: &P::Message, rng: &mut Rng) -> Option<P::Message> {
    let mut bytes = message.to_bytes().to_vec();
    for _ in 0..rng.between(1, 3) {
        let at = rng.below(bytes.len() as u64) as usize;
        let extremes = [0, 1, 2, 3, 0x7f, 0xff];
        *bytes.get_mut(at)? = *rng.pick(&extremes)?;
    }
    P::Message::from_bytes(bytes.into()).ok()
}

/// A network may keep a message for as long as it likes, and deliver it more than once: after restarts, under later
/// leaders, when all is long over.
pub fn old_messages_change_nothing<P: Consensus>(lab: &Lab<P>) {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut world = lab.led_with(0, super::checkpoints::small);
        let mut said: Vec<Envelope<P>> = Vec::new();
        let replicas = lab.replicas(1);
        for round in 0..1_000 {
            said.extend(world.bag.back().cloned());
            let id = rng.between(1, replicas);
            match rng.below(100) {
                0..50 => some_message(&mut world, &mut rng),
                50..80 => rng.pick(&said).cloned().into_iter().for_each(|old| world.deliver(old)),
                80..84 => {
                    world.propose(id, &format!("{round}"));
                }
                84..88 => ask(lab, &mut world, id),
                88 => world.crash(id),
                89 => (1..=replicas).for_each(|id| recover(&mut world, id)),
                _ => {
                    world.now = world.now + Duration::from_millis(rng.below(400));
                    world.timer(id);
                }
            }
            assert!(world.is_sound(), "seed {seed}: {:?}", world.judge.violation);
        }
        settle(&mut world);
    }
}

/// Asks for everything that must be fresh.
fn ask<P: Consensus>(lab: &Lab<P>, world: &mut World<P>, id: u64) {
    for level in lab.fresh_levels() {
        world.read_with(id, level);
    }
}

/// As many replicas as the group survives say whatever they like; the others agree, and go on.
pub fn lies_are_survived<P: Consensus>(lab: &Lab<P>) {
    assert_eq!(P::CAPABILITIES.fault, FaultModel::Byzantine);
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut world = lab.led();
        let liar = rng.between(1, lab.replicas(1));
        world.judge.liars.insert(n(liar));
        let mut said: Vec<P::Message> = Vec::new();
        for round in 0..1_000 {
            if rng.chance_ppm(100_000) {
                world.propose(rng.between(1, lab.replicas(1)), &format!("{round}"));
            }
            let Some(mut next) = world.pick_message(&mut rng) else {
                world.advance();
                continue;
            };
            if next.from == n(liar) {
                said.push(next.message.clone());
                let told = rng.pick(&said).cloned().unwrap_or_else(|| next.message.clone());
                let lie = if rng.chance_ppm(500_000) { garbled::<P>(&told, &mut rng) } else { Some(told) };
                next.message = lie.unwrap_or(next.message);
            }
            world.deliver(next);
            assert!(world.is_sound(), "seed {seed}: {:?}", world.judge.violation);
        }
        world.isolate(liar);
        world.crash(liar);
        settle(&mut world);
    }
}

/// Claims that everybody who is left goes on.
#[track_caller]
fn settle<P: Consensus>(world: &mut World<P>) {
    for id in world.machines.keys().map(|id| id.0).collect::<Vec<_>>() {
        if !world.judge.liars.contains(&n(id)) {
            recover(world, id);
        }
    }
    world.commit("after");
    world.await_agreement();
}
