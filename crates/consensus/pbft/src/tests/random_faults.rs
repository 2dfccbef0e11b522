//! Randomised tests with up to `f` faulty replicas, on top of lost, duplicated and reordered messages, partitions, slow disks and
//! crashes. The correct replicas must always agree. Once the other faults end, they must make progress although the Byzantine ones
//! keep misbehaving.
//!
//! A group of `3f + 1` replicas tolerates `f` faulty ones. `run_rounds` calls a step repeatedly, and stops at the first broken invariant.
//! `check_recovery` restores every link and node before it runs its check. `deliver_random` delivers, duplicates or loses a random message.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `cluster.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on.
//!
//! `make_byzantine` exempts a node from the checks, and passes each message that it sends through the given function. `has` says whether a
//! node has applied a command. A request returns a token, by which `answer` finds its result. While a node's `auto_sync` is off, its writes
//! are not durable until `sync`, and a crash loses them. With `defers_events`, a node's state machine work waits for `handle_deferred`.
//! `disk.damage` makes the entry at the given log index unreadable. `tail_damaged` tells a restarting node that the end of its log may be
//! lost. `wipe` replaces a node's disk with an empty one. `chance_ppm` takes a probability in parts per million.

use std::time::Duration;

use consensus::conformance::{self, TWIN, n};
use consensus::{Config, Event, ReadLevel};
use types::{Rng, SlotState};

use super::byzantine;
use super::cluster::{Behaviour, Cluster};
use crate::Pbft;

/// The number of random steps for each seed.
const ROUNDS: u64 = 500;

/// Runs a cluster through the random faults of `seed`. An error describes what went wrong.
fn run(seed: u64, adjust: impl Fn(&mut Config)) -> Result<(), String> {
    let nodes = if seed.is_multiple_of(8) { 7 } else { 4 };
    let mut cluster = Cluster::with(nodes, adjust);
    let mut rng = cluster.rng(seed);
    let damaged = choose_faulty(&mut cluster, &mut rng, nodes);
    cluster.run_rounds(&mut rng, ROUNDS, |cluster, rng, round| {
        random_step(cluster, rng, nodes, damaged, round)
    })?;
    cluster.check_recovery(check_progress)
}

/// Makes up to `f` replicas faulty. Each one misbehaves, or gets a *twin* (a second node with the same identity and keys, so that the
/// pair equivocates), or follows the protocol but suffers disk damage when it crashes. Returns the replica with the bad disk, if any.
fn choose_faulty(cluster: &mut Cluster, rng: &mut Rng, nodes: u64) -> Option<u64> {
    let behaviours: [Behaviour; 4] =
        [byzantine::silent, byzantine::equivocating, byzantine::arbitrary, byzantine::arbitrary];
    let mut damaged = None;
    for _ in 0..(nodes - 1) / 3 {
        let faulty = rng.between(1, nodes);
        match rng.below(6) {
            0 => damaged = Some(faulty),
            1 if !cluster.checker.byzantine.contains(&n(faulty)) => cluster.add_twin(faulty),
            _ => cluster.make_byzantine(faulty, *rng.pick(&behaviours).expect("a behaviour")),
        }
    }
    damaged
}

/// Performs one random action or fault.
///
/// A twin's node number is its replica's plus `TWIN`. A node that defers events simulates a slow state machine.
fn random_step(
    cluster: &mut conformance::Cluster<Pbft>,
    rng: &mut Rng,
    nodes: u64,
    damaged: Option<u64>,
    round: u64,
) {
    let with_twins: Vec<u64> = cluster.nodes.keys().map(|id| id.0).collect();
    let node = *rng.pick(&with_twins).expect("a node");
    match rng.below(100) {
        0..70 => (0..4).for_each(|_| cluster.deliver_random(rng)),
        70..79 => drop(cluster.propose(node, &format!("{round}"))),
        79..82 => drop(cluster.read_with(node, ReadLevel::ReadIndex)),
        82..85 => cluster.sync(node),
        85 => cluster.node(node).defers_events = rng.chance_ppm(300_000),
        86 => cluster.node(node).auto_sync = rng.chance_ppm(500_000),
        87..89 if cluster.node(node).is_up => crash(cluster.node(node), rng, damaged == Some(node)),
        87..89 => cluster.restart(node),
        89 => cluster.heal(),
        90 => cluster.cut(node % TWIN, rng.between(1, nodes)),
        91 if rng.chance_ppm(300_000) => cluster.isolate(node),
        92..95 => drop(cluster.handle_deferred(node)),
        _ => cluster.timer(node),
    }
}

/// Crashes a node. With `damages_disk`, it also loses its whole disk, its meta record (its view and stable checkpoint), the end of its log,
/// or one log record.
fn crash(node: &mut conformance::Node<Pbft>, rng: &mut Rng, damages_disk: bool) {
    // A state machine may become durable at any time, not only at a checkpoint.
    if rng.chance_ppm(300_000) {
        node.state_durable = node.state.len();
    }
    node.crash();
    if damages_disk {
        match rng.below(8) {
            0 => node.wipe(),
            1 => node.disk.meta = SlotState::Damaged,
            2 => node.disk.tail_damaged = true,
            _ => {
                let slots: Vec<_> = node.disk.log.keys().copied().collect();
                rng.pick(&slots).into_iter().for_each(|slot| node.disk.damage(slot.0));
            }
        }
    }
}

/// Checks that every correct replica answers a read, gets a command executed everywhere, and reaches the same slot.
fn check_progress(cluster: &mut conformance::Cluster<Pbft>) -> Result<(), String> {
    cluster.run_for(Duration::from_secs(100));
    let correct: Vec<u64> = cluster.up().filter(|id| !cluster.checker.byzantine.contains(&n(*id))).collect();
    let reads: Vec<_> =
        correct.iter().map(|id| (*id, cluster.read_with(*id, ReadLevel::ReadIndex))).collect();
    for id in &correct {
        cluster.propose(*id, &format!("in the end, from {id}"));
    }
    cluster.run_for(Duration::from_secs(100));
    let applied = |id: &u64| cluster.nodes[&n(*id)].state.len();
    for (id, token) in reads {
        let answer = cluster.answer(id, token);
        if !matches!(answer, Some(Event::ReadReady { .. })) {
            return Err(format!("node {id} answers a read with {answer:?}"));
        }
        if let Some(from) = correct.iter().find(|from| !cluster.has(id, &format!("in the end, from {from}")))
        {
            return Err(format!("node {id} has not executed the command of node {from}"));
        }
        if Some(applied(&id)) != correct.iter().map(applied).max() {
            return Err(format!("node {id} lags"));
        }
    }
    Ok(())
}

/// The seeds to run. Set `PBFT_SEEDS=1000..2000` to run others than the default few.
#[allow(clippy::disallowed_methods)] // The ban on reading the environment is for the core, not its tests.
fn seeds() -> std::ops::Range<u64> {
    let wanted = std::env::var("PBFT_SEEDS").ok();
    let range = wanted.as_deref().and_then(|it| it.split_once(".."));
    range.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?)).unwrap_or(0..60)
}

#[test]
fn correct_replicas_agree_and_recover_under_random_faults() {
    let failures: Vec<String> = seeds().filter_map(|seed| run(seed, |_| {}).err()).take(5).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Random faults alone expose many of the known bugs that tests can switch on (`Planted`). `bank.rs` has a regression test for each.
#[cfg(development)]
#[test]
fn random_faults_catch_planted_bugs() {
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
        // The cluster normally catches a failed assertion and reports it as an error. One that fails while the cluster is being built
        // escapes as a panic, which also counts as catching the bug.
        let fails =
            |seed| match std::panic::catch_unwind(|| run(seed, |config| config.planted = Some(bug.id()))) {
                Ok(result) => result.is_err(),
                Err(panic) => types::BrokenInvariant::from_panic(&*panic).is_some(),
            };
        assert!((0..50).any(fails), "{bug:?} went unnoticed by 50 seeds");
    }
}
