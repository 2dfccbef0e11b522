//! The gossip scenario: a group that runs with the real intervals, changes its metadata, and loses some members for good.
//!
//! A small group forms by joining. A large one starts with complete member lists, and its faults hit single nodes.

mod faults;
mod observer;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use event_schema::{Details, Kind};
use sim_inspector::Timers;
use sim_kernel::Violation;
use sim_kernel::network::Disturbance;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::CrashPoint;
use storage::SimDisk;
use swim::{Config, Member, Message, Output, Packet, Peer, Swim, Update};
use types::{NodeId, Time, Wire};

use crate::Options;
use crate::environment::{Step, Traced, index};
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};
pub(crate) use faults::schedule;
pub(crate) use observer::INVARIANTS;
use observer::Observer;

type Env = simulation::Env<Gossip>;

/// A group of more nodes is large.
const SMALL_GROUP_MAX: usize = 16;
/// How long the group may take to agree after the last fault: several full exchanges.
const SETTLE_LIMIT: Duration = Duration::from_secs(400);
/// Longer than any probe, however bad its sender's health score.
const PROBE_MAX: Duration = Duration::from_secs(9);
/// Keeps the events of a large, partitioned group short.
const TRACED_SUSPICIONS_MAX: usize = 8;

pub(crate) struct Gossip {
    #[cfg(development)]
    planted: Option<crate::Planted>,
    /// `None` for a node that is down.
    nodes: Vec<Option<Node>>,
    /// Each node as it first starts.
    initial: Vec<Member>,
    observer: Observer,
    /// Counts the changes of metadata, which makes each value unique.
    metadata_version: u64,
    changes_metadata: bool,
}

struct Node {
    core: Swim,
    /// When the one timer that counts is due.
    timer: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    Core(Time),
    Metadata,
}

impl System for Gossip {
    type Message = Packet;
    type Timer = Timer;

    const FAULT_PHASE: Duration = Duration::from_secs(30);
    const CRASH_POINTS: &[CrashPoint] = &[];

    #[cfg_attr(not(development), expect(unused_variables))]
    fn new(options: Options, env: &Env) -> Gossip {
        let member = |node| {
            Member::new(&format!("{node:?}"), address(node), 0_u64.to_bytes()).expect("within the limits")
        };
        Gossip {
            #[cfg(development)]
            planted: options.planted,
            nodes: env.nodes().map(|_| None).collect(),
            initial: env.nodes().map(member).collect(),
            observer: Observer::new(env.node_count()),
            metadata_version: 0,
            changes_metadata: true,
        }
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        let boots = env.machine(node).boots;
        let mut rng = random::rng(env.seed, Purpose::Node, [node.0, boots, 0]);
        let mut core = Swim::new(Config::LAN, self.initial[index(node)].clone(), rng.next_u64(), env.now());
        #[cfg(development)]
        if let Some(crate::Planted::Swim(bug)) = self.planted {
            core.plant(bug);
        }
        if boots == 1 && env.node_count() > SMALL_GROUP_MAX {
            let from = Peer::from(&self.initial[(index(node) + 1) % self.initial.len()]);
            let updates = self.initial.iter().cloned().map(Update::from).collect();
            core.handle_packet(env.now(), Packet { from, message: Message::ExchangeReply, updates });
            while core.poll_output().is_some() {}
        }
        core.set_seeds(env.nodes().take(3).map(address));
        self.nodes[index(node)] = Some(Node { core, timer: None });
        self.observer.on_boot(node);
        // About four changes in a run, whatever the size of the group.
        let within = Gossip::FAULT_PHASE.as_millis() as u64 * env.node_count() as u64 / 4;
        env.set_timer(node, env.now() + millis_between(&mut rng, 0, within), Timer::Metadata);
        self.step(env, node, |_| {});
        Ok(())
    }

    fn crash(&mut self, env: &mut Env, node: NodeId) {
        self.nodes[index(node)] = None;
        self.observer.on_crash(env.now(), node);
    }

    fn deliver(&mut self, env: &mut Env, _: NodeId, to: NodeId, packet: Packet) -> Step {
        let now = env.now();
        self.step(env, to, |node| node.core.handle_packet(now, packet));
        Ok(())
    }

    fn fire(&mut self, env: &mut Env, node: NodeId, timer: Timer) -> Step {
        let now = env.now();
        match timer {
            Timer::Core(due) => self.step(env, node, |node| {
                if node.timer.take_if(|timer| *timer == due).is_some() {
                    node.core.handle_timeout(now);
                }
            }),
            Timer::Metadata if self.changes_metadata => {
                self.metadata_version += 1;
                let metadata = self.metadata_version.to_bytes();
                self.step(env, node, |node| node.core.set_metadata(metadata).expect("within the limit"));
            }
            Timer::Metadata => {}
        }
        Ok(())
    }

    fn timers(&self, node: NodeId) -> Option<Timers> {
        let core = &self.nodes[index(node)].as_ref()?.core;
        let probe = match core.probe_deadline() {
            (Some(target), due) => (format!("ack from {target}"), due),
            (None, due) => ("next probe".to_owned(), due),
        };
        let suspicions = core.suspicion_deadlines().map(|(name, due)| (format!("{name} is dead"), due));
        Some(std::iter::once(probe).chain(suspicions.take(TRACED_SUSPICIONS_MAX)).collect())
    }

    fn leader(&self) -> NodeId {
        NodeId(1)
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.observer.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Gossip>) -> Result<(), Violation> {
        simulation.system.changes_metadata = false;
        let has_converged = |system: &Gossip, _: &Env| {
            let cores: Vec<Option<&Swim>> =
                system.nodes.iter().map(|node| Some(&node.as_ref()?.core)).collect();
            observer::check_views(&cores)
        };
        // A clogged link, or a pause that was cut short, may still hold back accusations.
        simulation.run_for(simulation.env.last_arrival.since(simulation.env.now()).min(SETTLE_LIMIT))?;
        // A probe that began during a fault can still raise a suspicion after the group has first agreed.
        simulation.settle(Config::LAN.period, SETTLE_LIMIT, has_converged)?;
        simulation.settle(PROBE_MAX, SETTLE_LIMIT, has_converged)?;
        check_accuracy(simulation)?;
        let Simulation { system, env, .. } = simulation;
        system.observer.tally(env);
        Ok(())
    }
}

/// Breaks the link between two nodes for a whole pass of probes. Relays must make up for it.
fn check_accuracy(simulation: &mut Simulation<Gossip>) -> Result<(), Violation> {
    let env = &mut simulation.env;
    let running: Vec<NodeId> = env.nodes().filter(|node| env.is_up(*node)).collect();
    let [a, b, _, ..] = running[..] else { return Ok(()) };
    if running.len() > SMALL_GROUP_MAX {
        return Ok(());
    }
    env.record(None, Kind::Net, || Details::named(format!("cut the link between {a:?} and {b:?}")));
    env.network.disturb(u64::MAX, BTreeSet::from([(a, b), (b, a)]), Disturbance::Cut);
    simulation.system.observer.forbid_suspicions();
    simulation.run_for(Config::LAN.period * (running.len() as u32 + 1))
}

impl Gossip {
    /// Gives a node one input and carries out its outputs.
    fn step(&mut self, env: &mut Env, id: NodeId, input: impl FnOnce(&mut Node)) {
        let Some(node) = &mut self.nodes[index(id)] else { return };
        input(node);
        while let Some(output) = node.core.poll_output() {
            match output {
                Output::Send { to, packet } => {
                    env.statistics.increase("bytes", packet.size() as u64);
                    env.send(id, node_at(to), packet);
                }
                Output::Changed(member) => {
                    let details =
                        || Details::named(member.state.name()).field("incarnation", member.incarnation);
                    env.record(id, Kind::State, || details().peer(node_at(member.address)));
                    self.observer.on_change(env, id, &member);
                }
            }
        }
        let due = node.core.next_timeout();
        if node.timer.is_none_or(|timer| due < timer) {
            node.timer = Some(due);
            env.set_timer(id, due, Timer::Core(due));
        }
    }
}

fn address(node: NodeId) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, node.0 as u16).into()
}

fn node_at(address: SocketAddr) -> NodeId {
    NodeId(address.port().into())
}

impl Traced for Packet {
    fn details(&self) -> Details {
        Details::named(self.message.name()).field("updates", self.updates.len() as u64)
    }
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    let time = |key, label, name, percent| Figure::new(key, label, statistics.percentile(name, percent));
    let node_seconds = statistics.count("node_milliseconds") / 1000.0;
    let rate = |key, label, total: f64| Figure::new(key, label, total / node_seconds);
    vec![
        count("failures_detected", "permanent crashes detected"),
        time("suspect_p50_seconds", "time to first suspicion, median (s)", "suspect", 50),
        time("detect_p50_seconds", "time to detect, median (s)", "detect", 50),
        time("detect_max_seconds", "time to detect, longest (s)", "detect", 100),
        time("disseminate_p50_seconds", "time until all nodes know, median (s)", "disseminate", 50),
        count("false_suspicions", "false suspicions"),
        count("false_deaths", "running nodes declared dead"),
        rate("messages_per_node_second", "messages per node and second", statistics.messages as f64),
        rate("bytes_per_node_second", "bytes per node and second", statistics.count("bytes")),
    ]
}
