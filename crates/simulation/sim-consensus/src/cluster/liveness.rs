//! The liveness phase: heals a quorum, called the core, and checks that it answers requests and converges.
//!
//! Faults of nodes outside the core become permanent, so the core must make progress without them.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::{Call, ClientId, Level, Outcome};
use consensus::Consensus;
use event_schema::OpId;
use sim_kernel::network::Disturbance;
use sim_kernel::random::{self, Purpose};
use sim_kernel::{Scenario, Violation};
use types::{Buggify, NodeId, Time};

use super::Cluster;
use super::explain::{Aim, explain};
use super::history::check_history;
use crate::shared::Shared;
use crate::workload::{Client, ClientRequest, key};

/// Twice as many as an overtaken chunk waits for.
const HEARTBEATS_PER_CHUNK: u32 = 10;
/// A healed core must answer new writes through each of its nodes within this time, besides two hundred of the
/// protocol's election time-outs, and what the chunks of checkpoints may take.
pub const PROGRESS_MIN: Duration = Duration::from_secs(20);
/// After the fault phase, until every node of the core has tried to start.
const SETTLE: Duration = Duration::from_millis(5);
/// The number of the cut that stays between two nodes of the core.
const APART: u64 = u64::MAX - 1_000;
/// The client that probes node `n` in the liveness phase is this and `n`.
const PROBE: u64 = 1_000;

/// Heals a core at the end of the fault phase, and checks it.
pub(super) fn heal_and_check<P: Consensus>(cluster: &mut Cluster<P>) -> Result<(), Violation> {
    let faults_end = cluster.fault_phase_end();
    let mut core = heal(cluster);
    cluster.run_until(faults_end + SETTLE, |_| false)?;
    core.retain(|id| cluster.nodes.get(id).is_some_and(|node| !node.lost));
    if let Some((one, other)) = keep_apart(cluster, &core) {
        core.remove(&one);
        core.remove(&other);
    }
    check_healed(cluster, &core)
}

/// A healed core answers, ends up in one state, and its clients have seen nothing that cannot be.
pub(crate) fn check_healed<P: Consensus>(
    cluster: &mut Cluster<P>,
    core: &BTreeSet<NodeId>,
) -> Result<(), Violation> {
    let healed = cluster.shared.now();
    final_operations(cluster, core, healed)?;
    converge(cluster, core, healed)?;
    for id in core {
        cluster.with_process(*id, |process, shared| process.compare(shared))?;
    }
    last_watches(cluster, core);
    check_history(cluster, core)
}

/// Every watcher hears the end of the history, from whoever of the core knows it.
fn last_watches<P: Consensus>(cluster: &mut Cluster<P>, core: &BTreeSet<NodeId>) {
    let members = cluster.shared.oracle.memberships.members();
    let is_up = |id: &&NodeId| cluster.nodes.get(id).is_some_and(|node| node.process.is_some());
    let Some(id) = core.intersection(&members).find(is_up).copied() else { return };
    for watcher in cluster.shared.watchers.numbers() {
        cluster.watch_at(watcher, id);
    }
    if let Some(process) = cluster.nodes.get(&id).and_then(|node| node.process.as_ref()) {
        cluster.shared.watchers.await_all((id, process.number), process.kv.revision());
    }
}

/// Whether a node's disk has turned out to be beyond reading. Harm that nobody had met may show at any time; the fault budget
/// sees to it that the others can do without the node.
fn is_lost<P: Consensus>(cluster: &Cluster<P>, id: NodeId) -> bool {
    cluster.nodes.get(&id).is_some_and(|node| node.lost)
}

/// How long a core may take to answer again. Who needs a checkpoint needs all its chunks, and one that was overtaken on its
/// way is not sent again before some heartbeats, of a leader whose clock may be slow.
fn progress_limit(shared: &Shared) -> Duration {
    let tuning = &shared.setup.tuning;
    PROGRESS_MIN
        + tuning.election * 200
        + tuning.heartbeat.saturating_mul(HEARTBEATS_PER_CHUNK.saturating_mul(shared.chunks))
}

/// Ends the fault phase: a majority gets well, and what is wrong with the others stays wrong for ever.
fn heal<P: Consensus>(cluster: &mut Cluster<P>) -> BTreeSet<NodeId> {
    cluster.in_fault_phase = false;
    cluster.buggified().for_each(Buggify::rest);
    let core = choose_core(cluster);
    cluster.shared.net.heal(&core);
    let ids: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    for id in ids {
        if core.contains(&id) {
            heal_node(cluster, id);
        } else {
            fail_permanently(cluster, id, &core);
        }
    }
    core
}

/// In some runs two nodes of the core never hear each other again, while both hear all the others: connectivity that is
/// not transitive. Whoever hears everybody must still answer; the two may or may not.
fn keep_apart<P: Consensus>(cluster: &mut Cluster<P>, core: &BTreeSet<NodeId>) -> Option<(NodeId, NodeId)> {
    let mut rng = random::rng(cluster.shared.seed, Purpose::Liveness, [0, 1, 0]);
    let mut ids: Vec<NodeId> = core.iter().copied().collect();
    if ids.len() < 3 || rng.below(3) > 0 || needs_all(cluster) {
        return None;
    }
    let one = ids.remove(rng.below(ids.len() as u64) as usize);
    let other = *rng.pick(&ids)?;
    // Each of them with all the others must be enough, or only a node that lags behind might be able to lead.
    let memberships = &cluster.shared.oracle.memberships;
    if [one, other].iter().any(|out| !memberships.can_do_with(|id| core.contains(&id) && id != *out)) {
        return None;
    }
    cluster.shared.net.disturb(APART, BTreeSet::from([(one, other), (other, one)]), Disturbance::Cut);
    Some((one, other))
}

/// A group is bootstrapped by all of its voters, and a node whose disk has rotted is repaired from all of the others. And while
/// the membership may still change, nobody can say who will be needed.
fn needs_all<P: Consensus>(cluster: &Cluster<P>) -> bool {
    let memberships = &cluster.shared.oracle.memberships;
    !memberships.is_bootstrapped()
        || cluster.nodes.values().any(|node| node.was_rotten())
        || memberships.is_busy(cluster.shared.now(), cluster.admin_timeout())
}

fn choose_core<P: Consensus>(cluster: &Cluster<P>) -> BTreeSet<NodeId> {
    let mut rng = random::rng(cluster.shared.seed, Purpose::Liveness, [0; 3]);
    let mut core: BTreeSet<NodeId> =
        cluster.nodes.values().filter(|node| !node.lost).map(|node| node.id).collect();
    let memberships = &cluster.shared.oracle.memberships;
    let all_are_needed = needs_all(cluster);
    while !all_are_needed && rng.below(2) == 0 {
        let ids: Vec<NodeId> = core.iter().copied().collect();
        let Some(out) = rng.pick(&ids) else { break };
        if !memberships.can_do_with(|id| core.contains(&id) && id != *out) {
            break;
        }
        core.remove(out);
    }
    core
}

pub(crate) fn heal_node<P: Consensus>(cluster: &mut Cluster<P>, id: NodeId) {
    let shared = &mut cluster.shared;
    let Some(node) = cluster.nodes.get_mut(&id) else { return };
    node.paused_until = None;
    node.disk.disarm_all();
    node.dies_in_recovery = false;
    (node.extra_sync, node.extra_apply, node.extra_step) = (Duration::ZERO, Duration::ZERO, Duration::ZERO);
    match &mut node.process {
        Some(process) => {
            process.armed = None;
            (process.extra_sync, process.extra_apply) = (Duration::ZERO, Duration::ZERO);
            process.extra_step = Duration::ZERO;
            process.wake(shared); // what a buggify point has put off to the next batch waits for one
        }
        None => node.plan_start(Duration::ZERO, shared),
    }
}

/// Down for ever, or deaf, or mute, or both. It is so towards the whole core: a node that keeps a leader alive
/// for some, while others cannot hear it, is beyond what the protocols promise to survive.
fn fail_permanently<P: Consensus>(cluster: &mut Cluster<P>, id: NodeId, core: &BTreeSet<NodeId>) {
    let shared = &mut cluster.shared;
    let mut rng = random::rng(shared.seed, Purpose::Liveness, [id.0, 0, 0]);
    let Some(node) = cluster.nodes.get_mut(&id) else { return };
    node.stays_down();
    if node.process.is_some() && rng.below(2) == 0 {
        let (mute, deaf) = *rng.pick(&[(true, false), (false, true), (true, true)]).unwrap_or(&(true, true));
        let links = core.iter().flat_map(|other| {
            [mute.then_some((id, *other)), deaf.then_some((*other, id))].into_iter().flatten()
        });
        let links = links.collect();
        shared.net.disturb(u64::MAX - id.0, links, Disturbance::Cut);
    } else {
        node.crash("for ever", shared);
        node.stays_down();
    }
}

/// Through every node of the core: a write, a linearizable read of every key, and a serializable read, which needs the
/// restart gate open.
fn final_operations<P: Consensus>(
    cluster: &mut Cluster<P>,
    core: &BTreeSet<NodeId>,
    healed: Time,
) -> Result<(), Violation> {
    for id in core {
        let mut calls = vec![Call::put(key(0), format!("probe{}", id.0)), Call::range("k", "l")];
        calls.extend((0..cluster.shared.setup.workload.keys).map(|number| Call::get(key(number))));
        let client = ClientId(PROBE + id.0);
        cluster.shared.clients.insert(client, Client::new(client, *id));
        let strict = calls.into_iter().map(|call| ClientRequest { call, level: Level::Linearizable });
        let stale = ClientRequest { call: Call::get(key(0)), level: Level::Serializable };
        for (number, request) in strict.chain([stale]).enumerate() {
            retry_until_answered(cluster, client, *id, request, number as u64, core, healed)?;
        }
    }
    Ok(())
}

/// Asks until there is an answer, or the time is up.
fn retry_until_answered<P: Consensus>(
    cluster: &mut Cluster<P>,
    client: ClientId,
    at: NodeId,
    ClientRequest { call, level }: ClientRequest,
    number: u64,
    core: &BTreeSet<NodeId>,
    healed: Time,
) -> Result<(), Violation> {
    for attempt in 0.. {
        if !cluster.shared.oracle.memberships.members().contains(&at) || is_lost(cluster, at) {
            return Ok(()); // it takes no part (any more)
        }
        let op =
            cluster.submit(client, at, ClientRequest { call: attempt_of(&call, number, attempt), level })?;
        let ended = cluster
            .run_until(healed + progress_limit(&cluster.shared), |cluster| !cluster.shared.is_open(op))?;
        if ended && is_answered(cluster, op) {
            return Ok(());
        }
        let pause = cluster.shared.now() + cluster.shared.setup.tuning.heartbeat;
        cluster.run_until(pause, |_| false)?;
        let timeout = progress_limit(&cluster.shared);
        if cluster.shared.now() >= healed + timeout {
            let aim = if call.may_write() { Aim::Write(at) } else { Aim::Read(at) };
            let Violation { check, detail } = explain(cluster, core, &aim);
            let detail = format!(
                "the core {core:?} has been well for {timeout:?}, and {at:?} has not answered {call:?}: {detail}"
            );
            return Err(Violation { check, detail });
        }
    }
    Ok(())
}

/// A write that is tried again gets another value: each is written once only.
fn attempt_of(call: &Call, number: u64, attempt: u64) -> Call {
    match call {
        Call::One(checker::Step::Put(key, value)) => {
            let value = [&value[..], format!(".{number}.{attempt}").as_bytes()].concat();
            Call::put(key.clone(), value)
        }
        other => other.clone(),
    }
}

fn is_answered<P: Consensus>(cluster: &Cluster<P>, op: OpId) -> bool {
    let operation = cluster.shared.history.get(op);
    operation.is_some_and(|operation| matches!(operation.outcome, Outcome::Answered { .. }))
}

/// Waits until all of the core have applied all that is committed.
fn converge<P: Consensus>(
    cluster: &mut Cluster<P>,
    core: &BTreeSet<NodeId>,
    healed: Time,
) -> Result<(), Violation> {
    let equal = |cluster: &mut Cluster<P>| {
        let applied = |id: &NodeId| {
            cluster.nodes.get(id).and_then(|node| node.process.as_ref()).map(|process| process.kv.applied().0)
        };
        let members = cluster.shared.oracle.memberships.members();
        let committed = Some(cluster.shared.oracle.committed_last());
        core.intersection(&members).all(|id| applied(id) == committed || is_lost(cluster, *id))
    };
    loop {
        let limit = healed + progress_limit(&cluster.shared);
        if cluster.run_until(limit, equal)? {
            return Ok(());
        }
        if healed + progress_limit(&cluster.shared) <= limit {
            break;
        }
    }
    let committed = cluster.shared.oracle.committed_last();
    let Violation { check, detail } = explain(cluster, core, &Aim::Applied(committed));
    Err(Violation { check, detail: format!("not all of {core:?} have applied slot {committed}: {detail}") })
}

#[cfg(test)]
mod tests {
    use event_schema::Recorder;

    use super::*;
    use crate::options::Options;
    use crate::schedule;
    use crate::setup::Setup;

    /// Seed 302089478: a joiner needed three hundred chunks, each overtaken in turn.
    #[test]
    #[ignore = "slow; `cargo xtask check simulator` runs it"]
    fn a_healed_core_is_given_time_for_each_chunk_of_a_checkpoint() {
        let mut chunks_max = 0;
        for seed in 0..60 {
            let options = Options::default();
            let setup = Setup::draw(seed, &options);
            let schedule = schedule::for_run(&options, seed, &setup);
            let mut cluster = Cluster::<raft::Raft>::build((options, setup), seed, schedule, Recorder::off());
            let before = progress_limit(&cluster.shared);
            cluster.run_until(cluster.fault_phase_end(), |_| false).unwrap();
            cluster.check_end().unwrap();
            let Shared { chunks, setup, .. } = &cluster.shared;
            let more = progress_limit(&cluster.shared) - before;
            assert_eq!(more, setup.tuning.heartbeat * HEARTBEATS_PER_CHUNK * *chunks, "seed {seed}");
            chunks_max = chunks_max.max(*chunks);
        }
        assert!(chunks_max > 0, "nobody needed a checkpoint");
    }
}
