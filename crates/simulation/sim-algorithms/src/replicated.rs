//! Simulates one consensus group that runs an in-memory state machine, with checkpoints and leader timers. The Redis, ZooKeeper
//! and lock scenarios each implement [`Service`] on top of it.
//!
//! The driver of `sim-consensus` cannot run these scenarios: it is tied to the etcd machine and to the real log on a simulated disk.
//! This one takes any machine, and keeps the log in a [`MemoryDisk`].

mod checks;
mod replica;
mod service;
mod state;

use std::time::Duration;

use consensus::{Consensus, MemoryDisk, Role};
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{self, CrashPoint, FaultProfile, Schedule, ScheduleParameters};
use storage::SimDisk;
use types::NodeId;

pub(crate) use self::checks::Checks;
pub(crate) use self::replica::Replica;
use self::replica::{ELECTION_TIMEOUT, HEARTBEAT_INTERVAL};
use self::service::Disk;
pub(crate) use self::service::{Context, Message, MessageOf, Oracle, Service, Timer};
pub(crate) use self::state::Applied;
use crate::Options;
use crate::environment::{Scheduled, Step, index};
use crate::simulation::{Env, Simulation, System};

/// How long a group may take to answer again after the faults end, and then how long its replicas may take to converge.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Group<S: Service> {
    options: Options,
    /// `None` for a node that is down.
    nodes: Vec<Option<Node<S>>>,
    disks: Vec<Disk<S::Core>>,
    oracle: S::Oracle,
    checks: Checks,
}

struct Node<S: Service> {
    replica: Replica<S>,
    service: S,
}

impl<S: Service> System for Group<S> {
    type Message = MessageOf<S>;
    type Timer = Timer;

    const FAULT_PHASE: Duration = S::FAULT_PHASE;
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env<Self>) -> Self {
        Group {
            options,
            nodes: env.nodes().map(|_| None).collect(),
            disks: env.nodes().map(|_| Disk { log: MemoryDisk::new(0), checkpoint: Vec::new() }).collect(),
            oracle: S::Oracle::default(),
            checks: Checks::default(),
        }
    }

    fn boot(&mut self, env: &mut Env<Self>, id: NodeId) -> Step {
        let (node, cx) = self.parts(env, id);
        *node = Some(Node { replica: Replica::boot(&cx), service: S::default() });
        self.fire(env, id, Timer::Client)
    }

    fn crash(&mut self, _: &mut Env<Self>, id: NodeId) {
        self.nodes[index(id)] = None;
    }

    fn deliver(&mut self, env: &mut Env<Self>, from: NodeId, to: NodeId, message: Self::Message) -> Step {
        if let (Some(Node { replica, service }), mut cx) = self.parts(env, to) {
            replica.receive(service, &mut cx, from, message);
        }
        Ok(())
    }

    fn fire(&mut self, env: &mut Env<Self>, id: NodeId, timer: Timer) -> Step {
        if let (Some(Node { replica, service }), mut cx) = self.parts(env, id) {
            replica.fire(service, &mut cx, timer);
        }
        Ok(())
    }

    fn request(&mut self, env: &mut Env<Self>, id: NodeId, scheduled: Scheduled) {
        if let (Some(Node { replica, service }), mut cx) = self.parts(env, id) {
            service.request(replica, &mut cx, scheduled);
            replica.settle(service, &mut cx);
        }
    }

    fn leader(&self) -> NodeId {
        let statuses = self.nodes.iter().flatten().map(|node| node.replica.core.status());
        let latest = statuses.filter(|status| status.role == Role::Leader).max_by_key(|status| status.epoch);
        latest.and_then(|status| status.leader).unwrap_or(NodeId(1))
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.checks.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Self>) -> Result<(), Violation> {
        let env = &simulation.env;
        let running = env.nodes().filter(|node| env.machine(*node).down_until <= env.now());
        if 2 * running.count() > env.node_count() {
            settle(simulation)?;
        }
        let Simulation { system, env, .. } = simulation;
        env.statistics.increase("digests", system.checks.digests_compared);
        system.oracle.finish(&mut env.statistics)
    }
}

impl<S: Service> Group<S> {
    fn parts<'a>(
        &'a mut self,
        env: &'a mut Env<Self>,
        id: NodeId,
    ) -> (&'a mut Option<Node<S>>, Context<'a, S>) {
        let Group { options, nodes, disks, oracle, checks } = self;
        let now = env.now_at(id);
        (
            &mut nodes[index(id)],
            Context { id, now, env, options, oracle, checks, disk: &mut disks[index(id)] },
        )
    }
}

/// Checks progress after the faults: a new write is answered, and then all replicas reach the same slot with the same state.
fn settle<S: Service>(simulation: &mut Simulation<Group<S>>) -> Result<(), Violation> {
    let stuck = |detail: &str| Violation { check: "Progress", detail: detail.to_owned() };
    let first = simulation.system.oracle.requests();
    simulation.settle(ELECTION_TIMEOUT, SETTLE_LIMIT, |group, _| {
        let is_served = group.options.scripted || group.oracle.has_answered_write(first);
        is_served.then_some(()).ok_or_else(|| stuck("no write is answered after the faults have ended"))
    })?;
    simulation.system.oracle.close();
    simulation.settle(ELECTION_TIMEOUT, SETTLE_LIMIT, |group, _| {
        let slots: Vec<_> = group.nodes.iter().flatten().map(|node| node.replica.state.applied()).collect();
        let are_equal = slots.windows(2).all(|pair| pair[0] == pair[1]);
        are_equal.then_some(()).ok_or_else(|| stuck("the replicas do not reach the same slot"))?;
        group.oracle.unfinished().map_or(Ok(()), |detail| Err(stuck(&detail)))
    })?;
    let Group { nodes, oracle, checks, .. } = &mut simulation.system;
    for Node { replica, .. } in nodes.iter().flatten() {
        checks.compare_digest(replica.state.applied().0, replica.state.digest());
        S::check_final_state(replica.state.machine(), oracle, checks);
    }
    checks.violation.take().map_or(Ok(()), Err)
}

/// Draws the fault schedule of a seed: network, process and clock faults, but no disk damage and no membership changes.
pub(crate) fn schedule<S: Service>(seed: u64, nodes: u64) -> Schedule {
    let drawn = FaultProfile::draw(&mut random::rng(seed, Purpose::Setup, [1, 0, 0]), ELECTION_TIMEOUT, seed);
    let profile = FaultProfile {
        gap: drawn.gap.max(ELECTION_TIMEOUT),
        clock: drawn.clock.max(1),
        rot: 0,
        wipe: 0,
        disk: 0,
        member: 0,
        ..drawn
    };
    let parameters = ScheduleParameters {
        profile,
        nodes,
        spares: 0,
        fault_phase: S::FAULT_PHASE,
        election: ELECTION_TIMEOUT,
        heartbeat: HEARTBEAT_INTERVAL,
        drift_ppm: S::LEASE_DRIFT_PPM.unwrap_or(0),
    };
    schedule::generate(seed, &parameters)
}
