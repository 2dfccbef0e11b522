//! The simulated cluster: dispatches events to nodes, drives the clients and injects the scheduled faults.

mod byzantine;
mod compaction;
mod explain;
mod faults;
mod history;
mod liveness;
mod operator;

use std::collections::BTreeMap;
use std::time::Duration;

use checker::{ClientId, Outcome};
use consensus::{Consensus, Role};
use event_schema::{Details, Kind, OpId, Recorder, Stamp};
use sim_kernel::network::Network;
use sim_kernel::queue::Queue;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{ByzantineNode, Schedule, Target};
use sim_kernel::{Scenario, Violation};
use types::{Buggify, NodeId, Time, buggify};

use crate::assertion::catch_assertion;
use crate::node::Node;
use crate::options::Options;
use crate::oracle::Oracle;
use crate::process::{Incoming, Process};
use crate::scheduled::{describe_call, is_scheduled};
use crate::setup::Setup;
use crate::shared::{Event, Shared, Stop};
use crate::twins::{Twins, member};
use crate::workload::{Client, ClientRequest};

use byzantine::Twin;
pub(crate) use history::check_history;
pub use liveness::PROGRESS_MIN;
pub(crate) use liveness::{check_healed, heal_node};

/// A cluster, its clients and its fault schedule.
pub(crate) struct Cluster<P: Consensus> {
    pub(crate) shared: Shared,
    pub(crate) nodes: BTreeMap<NodeId, Node<P>>,
    /// The machines of Byzantine members. They are not in `nodes`, so clients and faults reach only honest nodes.
    pub(crate) twins: BTreeMap<NodeId, Twin<P>>,
    pub(crate) options: Options,
    schedule: Schedule,
    /// Whether clients still send requests and faults still begin.
    pub(crate) in_fault_phase: bool,
}

/// A watcher listens to a node for so long, at most.
const WATCH_FOR: Duration = Duration::from_millis(1_000);
/// Clients still wait a little when the node should have given up: it may stand still.
const GRACE: Duration = Duration::from_millis(50);

impl<P: Consensus> Scenario for Cluster<P> {
    type Config = (Options, Setup);
    type Event = Event;

    fn build((options, setup): Self::Config, seed: u64, schedule: Schedule, recorder: Recorder) -> Self {
        let net = Network::new(seed, schedule.net);
        let oracle = Oracle::of::<P>(&setup.ids(), &setup.voters());
        let mut shared = Shared::new(seed, setup, net, oracle, recorder, options.buggify);
        shared.trace_state = options.trace_state;
        let voters = shared.setup.voters();
        let byzantine_max = P::CAPABILITIES.fault.byzantine_max(shared.setup.nodes) as usize;
        let byzantine_nodes = schedule
            .byzantine_nodes
            .iter()
            .filter(|byzantine| voters.contains(&byzantine.who))
            .take(byzantine_max);
        let byzantine_nodes: Vec<ByzantineNode> = byzantine_nodes.cloned().collect();
        shared.twins = Twins::new(seed, &byzantine_nodes, voters);
        let mut nodes = BTreeMap::new();
        for id in shared.setup.ids() {
            if shared.twins.is_byzantine(id) {
                continue;
            }
            let mut node = Node::new(id, &shared);
            let wait = random::rng(seed, Purpose::Node, [id.0, 0, 2]).between(0, 20);
            node.plan_start(Duration::from_millis(wait), &mut shared);
            nodes.insert(id, node);
        }
        for (number, timed) in schedule.faults.iter().enumerate() {
            shared.queue.at(timed.at, Event::FaultBegins { fault: number });
        }
        for number in 1..=shared.setup.workload.clients {
            let id = ClientId(number);
            let at = NodeId((number - 1) % shared.setup.nodes + 1);
            shared.clients.insert(id, Client::new(id, at));
            shared.queue.at(Time(0), Event::Ask { client: id });
        }
        for watcher in shared.watchers.numbers() {
            shared.queue.at(Time(0) + WATCH_FOR, Event::Watch { watcher });
        }
        let twins = BTreeMap::new();
        let mut cluster = Cluster { shared, nodes, twins, options, schedule, in_fault_phase: true };
        byzantine_nodes.iter().for_each(|byzantine| cluster.make_byzantine(byzantine));
        cluster.plan_compaction();
        cluster
    }

    fn queue(&mut self) -> &mut Queue<Event> {
        &mut self.shared.queue
    }

    fn fault_phase_end(&self) -> Time {
        Time(0) + self.shared.setup.fault_phase
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Message { from, to, message, bytes, cause } => {
                if let Some(until) = self.paused(to) {
                    self.shared.queue.at(until, Event::Message { from, to, message, bytes, cause });
                    return Ok(());
                }
                let details = || Details::none().peer(from).message(message);
                let up = self.machine(to).is_some_and(|node| node.process.is_some());
                let link = (from, member(to));
                if !up || self.shared.net.is_cut(link) || self.shared.net.take_drop(link) {
                    self.shared.counters.lost += 1;
                    self.shared.record(to, cause, Kind::Drop, details);
                    return Ok(());
                }
                self.shared.note(8, to, message.0);
                let cause = self.shared.record(to, cause, Kind::Deliver, details);
                self.with_process(to, |process, shared| process.receive(from, bytes, cause, shared))
            }
            Event::Work { node, boot, work } => {
                if let Some(until) = self.paused(node) {
                    self.shared.queue.at(until, Event::Work { node, boot, work });
                    return Ok(());
                }
                self.with_process(node, |current, shared| {
                    if current.number == boot { current.work(work, shared) } else { Ok(()) }
                })
            }
            Event::Start { node, restart } => {
                let options = self.options.clone();
                self.with_node(node, |node, shared| node.start(restart, &options, shared))
            }
            Event::Resume { node } => {
                let now = self.shared.now();
                if let Some(node) = self.nodes.get_mut(&node).filter(|node| node.paused_until == Some(now)) {
                    node.paused_until = None;
                    self.shared.record(node.id, Stamp::NONE, Kind::Resume, Details::none);
                }
                Ok(())
            }
            Event::WallStep { node, step_ms } => {
                self.step_wall_clock(node, step_ms);
                Ok(())
            }
            Event::Strobe { node, step_ms, every, until } => {
                self.strobe(node, step_ms, every, until);
                Ok(())
            }
            Event::FaultBegins { fault } => self.begin_fault(fault),
            Event::FaultEnds { fault } => {
                self.end_fault(fault);
                Ok(())
            }
            Event::Watch { watcher } => {
                self.watch(watcher);
                Ok(())
            }
            Event::Compact => self.compact(),
            Event::Misbehave { twin } => self.misbehave(twin),
            Event::Ask { client } => {
                if self.in_fault_phase {
                    self.ask(client)
                } else {
                    Ok(())
                }
            }
            Event::GiveUp { op } => {
                self.shared.finish(op, Outcome::Unknown);
                Ok(())
            }
        }
    }

    fn check_step(&mut self) -> Result<(), Violation> {
        self.shared.stepped.take().map_or(Ok(()), |id| self.with_process(id, Process::finish_step))
    }

    /// Clients whose operation has ended think, and ask again.
    fn drive_clients(&mut self) {
        for (op, client) in std::mem::take(&mut self.shared.finished) {
            let shared = &mut self.shared;
            let Some(asker) = shared.clients.get_mut(&client) else { continue };
            let mut rng = random::rng(shared.seed, Purpose::Client, [client.0, op.0, 1]);
            let failed = shared.history.get(op).is_none_or(|operation| operation.outcome.answer().is_none());
            if failed || rng.chance_ppm(shared.setup.workload.roam_ppm) {
                asker.at = NodeId(rng.between(1, shared.setup.nodes + shared.setup.spares));
            }
            if buggify!(shared.buggify, "client.moves") {
                asker.at = NodeId(rng.between(1, shared.setup.nodes + shared.setup.spares));
            }
            let mut think = rng.below(shared.setup.workload.think.as_micros() as u64 + 1);
            if buggify!(shared.buggify, "client.asks_at_once") {
                think = 1;
            }
            let at = shared.now() + Duration::from_micros(think);
            shared.queue.at(at, Event::Ask { client });
        }
    }

    fn check_end(&mut self) -> Result<(), Violation> {
        liveness::heal_and_check(self)
    }
}

impl<P: Consensus> Cluster<P> {
    /// All that decides about buggify points.
    pub(crate) fn buggified(&self) -> impl Iterator<Item = &Buggify> {
        self.nodes.values().map(|node| &node.buggify).chain([&self.shared.buggify])
    }

    fn machine(&self, id: NodeId) -> Option<&Node<P>> {
        self.nodes.get(&id).or_else(|| Some(&self.twins.get(&id)?.node))
    }

    /// When a node that stands still goes on; `None` if it runs.
    fn paused(&self, node: NodeId) -> Option<Time> {
        self.nodes.get(&node).and_then(|node| node.paused_until)
    }

    pub(crate) fn with_process(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut Process<P>, &mut Shared) -> Result<(), Stop>,
    ) -> Result<(), Violation> {
        self.with_node(id, |node, shared| {
            node.process.as_mut().map_or(Ok(()), |process| act(process, shared))
        })
    }

    pub(crate) fn with_node(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut Node<P>, &mut Shared) -> Result<(), Stop>,
    ) -> Result<(), Violation> {
        let twin = self.twins.get_mut(&id).map(|twin| &mut twin.node);
        let is_byzantine = twin.is_some();
        let Some(node) = self.nodes.get_mut(&id).or(twin) else { return Ok(()) };
        match catch_assertion(id, || act(node, &mut self.shared)) {
            Ok(()) => Ok(()),
            // What a Byzantine node does to itself is no finding.
            Err(Stop::Violation(_)) if is_byzantine => {
                node.crash("lost itself", &mut self.shared);
                Ok(())
            }
            Err(Stop::Violation(broken)) => Err(broken),
            Err(Stop::Crash(why)) => {
                node.crash(why, &mut self.shared);
                Ok(())
            }
        }
    }

    fn ask(&mut self, client: ClientId) -> Result<(), Violation> {
        let shared = &mut self.shared;
        let Some(asker) = shared.clients.get_mut(&client) else { return Ok(()) };
        let mut rng = asker.rng(shared.seed);
        let request = asker.ask(&mut rng, &shared.setup.workload);
        let at = asker.at;
        self.submit(client, at, request).map(|_| ())
    }

    /// Hands a client's question to a node.
    pub(crate) fn submit(
        &mut self,
        client: ClientId,
        at: NodeId,
        request: ClientRequest,
    ) -> Result<OpId, Violation> {
        let shared = &mut self.shared;
        let now = shared.now();
        shared.counters.asked += 1;
        let details = if is_scheduled(client) { describe_call(&request.call) } else { Details::none() };
        let op = shared.history.invoke_at_level(client, now, request.call, request.level);
        shared.opened(op, client);
        shared.record(None, Stamp::NONE, Kind::Invoke, || details.peer(at).op(op));
        let mut timeout = now + shared.setup.workload.timeout + GRACE;
        if buggify!(shared.buggify, "client.gives_up_early") {
            timeout = now + GRACE / 10;
        }
        if self.nodes.get(&at).is_none_or(|node| node.process.is_none()) {
            self.shared.finish(op, Outcome::Refused);
            return Ok(op);
        }
        self.shared.queue.at(timeout, Event::GiveUp { op });
        self.with_process(at, |process, shared| {
            process.take(Incoming::Ask(op), shared);
            Ok(())
        })?;
        Ok(op)
    }

    /// A watcher turns to some node, and to another one later.
    fn watch(&mut self, watcher: usize) {
        if !self.in_fault_phase {
            return;
        }
        let mut rng = self.shared.watchers.rng(watcher, self.shared.now());
        let again = Duration::from_micros(rng.between(1, WATCH_FOR.as_micros() as u64));
        let at = self.shared.now() + again;
        self.shared.queue.at(at, Event::Watch { watcher });
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        rng.pick(&ids).into_iter().for_each(|id| self.watch_at(watcher, *id));
    }

    pub(crate) fn watch_at(&mut self, watcher: usize, id: NodeId) {
        let now = self.shared.now();
        let process = self.nodes.get(&id).and_then(|node| node.process.as_ref());
        if let Some(process) = process.filter(|process| process.is_serving()) {
            self.shared.watchers.attach(watcher, (id, process.number), &process.kv.reader(), now);
        }
    }

    /// Whoever leads in the highest epoch.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let leaders = processes.map(|process| (process.core.status(), process.id));
        let leaders = leaders.filter(|(status, _)| status.role == Role::Leader);
        leaders.max_by_key(|(status, _)| status.epoch).map(|(_, id)| id)
    }

    pub(crate) fn resolve(&self, target: Target) -> Vec<NodeId> {
        let all = || self.nodes.keys().copied().collect::<Vec<_>>();
        match target {
            Target::All => all(),
            Target::Node(node) => vec![node],
            Target::Leader => self.leader().into_iter().collect(),
            Target::Follower => {
                let Some(leader) = self.leader() else { return Vec::new() };
                let ids = all();
                let after = ids.iter().cycle().skip_while(|id| **id != leader).skip(1).take(ids.len() - 1);
                let running = |id: &&NodeId| self.nodes.get(id).is_some_and(|node| node.process.is_some());
                after.copied().find(|id| running(&id)).into_iter().collect()
            }
        }
    }

    /// How long something that the operator asked for may be on its way.
    pub(crate) fn admin_timeout(&self) -> Duration {
        self.shared.setup.fault_profile.fault_max * 2 + Duration::from_secs(1)
    }
}
