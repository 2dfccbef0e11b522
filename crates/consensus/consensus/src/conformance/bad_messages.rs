//! Conformance tests with corrupted, stale and malicious messages.
//!
//! Each test uses the smallest group that tolerates one fault, whose size is `harness.replicas(1)`. `running_with(0, small)` starts it
//! with no spare nodes and with frequent checkpoints.

use std::time::Duration;

use types::{Rng, Wire};

use super::{Cluster, Envelope, Harness, n};
use crate::{Consensus, FaultModel, Protocol};

/// Records the messages of a run with proposals, reads, a change of leader and a checkpoint transfer.
fn sample_messages<P: Consensus>(harness: &Harness<P>) -> Vec<Envelope<P>> {
    let mut cluster = harness.running_with(0, super::checkpoints::small);
    let mut sent = Vec::new();
    for round in 0..40 {
        let (leader, follower) = (cluster.leader().unwrap_or(1), cluster.follower());
        cluster.propose(follower, &format!("{round}"));
        request_reads(harness, &mut cluster, follower);
        match round {
            10 => cluster.crash(leader),
            20 => (1..=harness.replicas(1)).for_each(|id| cluster.restore(id)),
            25 => cluster.isolate(follower),
            35 => cluster.heal(),
            _ => (),
        }
        for _ in 0..100 {
            sent.extend(cluster.in_flight.front().cloned());
            cluster.advance();
        }
    }
    sent
}

/// Corrupted messages from any sender must not make a replica panic, loop or break its own invariants (`NoPanicOnInput`). Agreement is
/// not checked, because a crash-fault protocol cannot keep it against forged messages.
pub fn corrupted_messages_are_survived<P: Consensus>(harness: &Harness<P>) {
    let sent = sample_messages(harness);
    let mut rng = Rng::new(5);
    for _ in 0..40 {
        let mut cluster = harness.running_with(0, super::checkpoints::small);
        cluster.checker.messages_are_forged = true;
        for _ in 0..300 {
            let Some(message) = rng.pick(&sent).and_then(|it| corrupted::<P>(&it.message, &mut rng)) else {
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

/// Changes a few bytes of a message. Returns `None` if the result does not decode.
fn corrupted<P: Protocol>(message: &P::Message, rng: &mut Rng) -> Option<P::Message> {
    let mut bytes = message.to_bytes().to_vec();
    for _ in 0..rng.between(1, 3) {
        let at = rng.below(bytes.len() as u64) as usize;
        // Small values are likely to decode as tags and lengths. The other two are boundary values.
        let extremes = [0, 1, 2, 3, 0x7f, 0xff];
        *bytes.get_mut(at)? = *rng.pick(&extremes)?;
    }
    P::Message::from_bytes(bytes.into()).ok()
}

/// Old messages are delivered again at random, including after restarts and under later leaders.
pub fn old_messages_change_nothing<P: Consensus>(harness: &Harness<P>) {
    for seed in 0..50 {
        let mut cluster = harness.running_with(0, super::checkpoints::small);
        let mut rng = cluster.rng(seed);
        let mut sent: Vec<Envelope<P>> = Vec::new();
        let replicas = harness.replicas(1);
        for round in 0..1_000 {
            sent.extend(cluster.in_flight.back().cloned());
            let id = rng.between(1, replicas);
            match rng.below(100) {
                0..50 => cluster.deliver_random(&mut rng),
                50..80 => rng.pick(&sent).cloned().into_iter().for_each(|old| cluster.deliver(old)),
                80..84 => {
                    cluster.propose(id, &format!("{round}"));
                }
                84..88 => request_reads(harness, &mut cluster, id),
                88 => cluster.crash(id),
                89 => (1..=replicas).for_each(|id| cluster.restore(id)),
                _ => {
                    cluster.now = cluster.now + Duration::from_millis(rng.below(400));
                    cluster.timer(id);
                }
            }
            cluster.assert_safe();
        }
        settle(&mut cluster);
    }
}

/// Requests a read at each linearizable level.
fn request_reads<P: Consensus>(harness: &Harness<P>, cluster: &mut Cluster<P>, id: u64) {
    for level in harness.fresh_levels() {
        cluster.read_with(id, level);
    }
}

/// One replica sends replayed and corrupted messages in place of its own. The others stay in agreement, and make progress.
pub fn a_byzantine_replica_is_tolerated<P: Consensus>(harness: &Harness<P>) {
    assert_eq!(P::CAPABILITIES.fault, FaultModel::Byzantine);
    for seed in 0..50 {
        let mut cluster = harness.running();
        let mut rng = cluster.rng(seed);
        let byzantine = rng.between(1, harness.replicas(1));
        cluster.checker.byzantine.insert(n(byzantine));
        let mut sent: Vec<P::Message> = Vec::new();
        for round in 0..1_000 {
            if rng.chance_ppm(100_000) {
                cluster.propose(rng.between(1, harness.replicas(1)), &format!("{round}"));
            }
            let Some(mut next) = cluster.pick_message(&mut rng) else {
                cluster.advance();
                continue;
            };
            if next.from == n(byzantine) {
                sent.push(next.message.clone());
                let replayed = rng.pick(&sent).cloned().unwrap_or_else(|| next.message.clone());
                let tampered = if rng.chance_ppm(500_000) {
                    corrupted::<P>(&replayed, &mut rng)
                } else {
                    Some(replayed)
                };
                next.message = tampered.unwrap_or(next.message);
            }
            cluster.deliver(next);
            cluster.assert_safe();
        }
        cluster.isolate(byzantine);
        cluster.crash(byzantine);
        settle(&mut cluster);
    }
}

/// Restarts the correct replicas that are down, and asserts that they commit a new command.
#[track_caller]
fn settle<P: Consensus>(cluster: &mut Cluster<P>) {
    for id in cluster.nodes.keys().map(|id| id.0).collect::<Vec<_>>() {
        if !cluster.checker.byzantine.contains(&n(id)) {
            cluster.restore(id);
        }
    }
    cluster.commit("after");
    cluster.await_agreement();
}
