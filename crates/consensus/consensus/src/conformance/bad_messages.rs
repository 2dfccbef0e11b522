//! Claims: nothing that comes over the network breaks a replica.

use std::time::Duration;

use types::{Rng, Wire};

use super::random_faults::{recover, some_message};
use super::{Cluster, Envelope, Harness, n};
use crate::{Consensus, FaultModel, Protocol};

/// Everything that was said in an eventful while: proposals, reads, a lost leader, a checkpoint.
fn conversation<P: Consensus>(harness: &Harness<P>) -> Vec<Envelope<P>> {
    let mut cluster = harness.running_with(0, super::checkpoints::small);
    let mut said = Vec::new();
    for round in 0..40 {
        let (leader, follower) = (cluster.leader().unwrap_or(1), cluster.follower());
        cluster.propose(follower, &format!("{round}"));
        ask(harness, &mut cluster, follower);
        match round {
            10 => cluster.crash(leader),
            20 => (1..=harness.replicas(1)).for_each(|id| recover(&mut cluster, id)),
            25 => cluster.isolate(follower),
            35 => cluster.heal(),
            _ => (),
        }
        for _ in 0..100 {
            said.extend(cluster.in_flight.front().cloned());
            cluster.advance();
        }
    }
    said
}

/// Contract C9: a message is bytes from somebody else. It can be senseless, and must not make a replica panic, loop, or
/// break a promise about its own state.
pub fn corrupted_messages_are_survived<P: Consensus>(harness: &Harness<P>) {
    let said = conversation(harness);
    let mut rng = Rng::new(5);
    for _ in 0..40 {
        let mut cluster = harness.running_with(0, super::checkpoints::small);
        cluster.checker.messages_are_forged = true;
        for _ in 0..300 {
            let Some(message) = rng.pick(&said).and_then(|it| garbled::<P>(&it.message, &mut rng)) else {
                continue;
            };
            let (from, to) = (rng.below(harness.replicas(1) + 2), rng.between(1, harness.replicas(1)));
            cluster.deliver(Envelope { from: n(from), to: n(to), message });
            cluster.now = cluster.now + Duration::from_millis(rng.below(20));
            cluster.timer(to);
            cluster.in_flight.truncate(50);
            cluster.assert_safe();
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
pub fn old_messages_change_nothing<P: Consensus>(harness: &Harness<P>) {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut cluster = harness.running_with(0, super::checkpoints::small);
        let mut said: Vec<Envelope<P>> = Vec::new();
        let replicas = harness.replicas(1);
        for round in 0..1_000 {
            said.extend(cluster.in_flight.back().cloned());
            let id = rng.between(1, replicas);
            match rng.below(100) {
                0..50 => some_message(&mut cluster, &mut rng),
                50..80 => rng.pick(&said).cloned().into_iter().for_each(|old| cluster.deliver(old)),
                80..84 => {
                    cluster.propose(id, &format!("{round}"));
                }
                84..88 => ask(harness, &mut cluster, id),
                88 => cluster.crash(id),
                89 => (1..=replicas).for_each(|id| recover(&mut cluster, id)),
                _ => {
                    cluster.now = cluster.now + Duration::from_millis(rng.below(400));
                    cluster.timer(id);
                }
            }
            assert!(cluster.is_safe(), "seed {seed}: {:?}", cluster.checker.violation);
        }
        settle(&mut cluster);
    }
}

/// Asks for everything that must be fresh.
fn ask<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>, id: u64) {
    for level in harness.fresh_levels() {
        cluster.read_with(id, level);
    }
}

/// As many replicas as the group survives say whatever they like; the others agree, and go on.
pub fn a_byzantine_replica_is_tolerated<P: Consensus>(harness: &Harness<P>) {
    assert_eq!(P::CAPABILITIES.fault, FaultModel::Byzantine);
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut cluster = harness.running();
        let liar = rng.between(1, harness.replicas(1));
        cluster.checker.byzantine.insert(n(liar));
        let mut said: Vec<P::Message> = Vec::new();
        for round in 0..1_000 {
            if rng.chance_ppm(100_000) {
                cluster.propose(rng.between(1, harness.replicas(1)), &format!("{round}"));
            }
            let Some(mut next) = cluster.pick_message(&mut rng) else {
                cluster.advance();
                continue;
            };
            if next.from == n(liar) {
                said.push(next.message.clone());
                let told = rng.pick(&said).cloned().unwrap_or_else(|| next.message.clone());
                let lie = if rng.chance_ppm(500_000) { garbled::<P>(&told, &mut rng) } else { Some(told) };
                next.message = lie.unwrap_or(next.message);
            }
            cluster.deliver(next);
            assert!(cluster.is_safe(), "seed {seed}: {:?}", cluster.checker.violation);
        }
        cluster.isolate(liar);
        cluster.crash(liar);
        settle(&mut cluster);
    }
}

/// Claims that everybody who is left goes on.
#[track_caller]
fn settle<P: Consensus>(cluster: &mut Cluster<P>) {
    for id in cluster.nodes.keys().map(|id| id.0).collect::<Vec<_>>() {
        if !cluster.checker.byzantine.contains(&n(id)) {
            recover(cluster, id);
        }
    }
    cluster.commit("after");
    cluster.await_agreement();
}
