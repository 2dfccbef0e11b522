//! Drives the cores: their disks, timers, failure detectors and clients.

mod clients;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use anti_entropy::{Counters, ExpiryClock, Message, Node, Output, Record, StoreError, local_record};
use event_schema::{Details, Kind, OpId};
use protocol::WriteSeq;
use sim_inspector::Timers;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{CrashPoint, MemberChange, Timed};
use storage::{Engine, MemEngine, SimDisk};
use types::{NodeId, Now, Time, WallTime};

use self::clients::{Pending, Reset};
use super::inspector::{Inspector, values_of};
use super::membership::Membership;
use super::oracle::{CONVERGENCE, Oracle};
use super::setup::{FAULT_PHASE, INTERVAL, Setup};
use super::workload::{CART, Client, KEYS};
use crate::Options;
use crate::environment::{Scheduled, Step, Traced, index, true_wall};
use crate::simulation::{self, Simulation, System};

type Env = simulation::Env<Eventual>;

const SYNC_TIME: Duration = Duration::from_millis(2);
/// How often a node's failure detector looks, and so how long it can be wrong.
const DETECTION_INTERVAL: Duration = Duration::from_millis(300);
/// How long one node may take to compare itself with one peer, in the end.
const SETTLE_LIMIT_PER_NODE: Duration = Duration::from_secs(4);
const IN_MEMORY: &str = "an engine in memory does not fail";

pub(crate) struct Eventual {
    #[cfg(development)]
    planted: Option<crate::Planted>,
    setup: Setup,
    /// Set before the first node starts.
    membership: Option<Membership>,
    hosts: Vec<Host>,
    oracle: Oracle,
    violation: Option<Violation>,
    /// Whether a read must see all acknowledged writes. A wipe or a change of members ends that.
    checks_reads: bool,
    has_clients: bool,
    /// Numbers requests and packets.
    requests: u64,
    packets: u64,
    /// The packets with updates that reached a process which has crashed since. No connection outlives a process, so no copy follows.
    delivered_before_crash: BTreeSet<u64>,
    /// Set if the trace has the replicas' state.
    inspector: Option<Inspector>,
}

/// What outlives a crash.
struct Host {
    engine: MemEngine,
    is_wiped: bool,
    client: Client,
    /// The siblings of the cart, as last traced.
    cart: Option<String>,
    process: Option<Process>,
}

struct Process {
    core: Node,
    has_restarted: bool,
    /// When the one timer of the core that counts is due.
    timer: Option<Time>,
    /// The last write, while a sync is under way.
    unsynced: Option<WriteSeq>,
    believed_dead: BTreeSet<NodeId>,
    /// The packets with updates that have reached it.
    delivered: BTreeSet<u64>,
    pending: Option<Pending>,
    /// Resets that have timed out during the sync under way. The core may hold their messages until it ends.
    held_resets: Vec<Reset>,
    /// Requests of the schedule that wait for the pending one.
    scheduled: VecDeque<Scheduled>,
}

#[derive(Clone)]
pub(crate) struct Packet {
    message: Message,
    number: u64,
    /// Whether the receiver had been wiped when it was sent. A connection does not outlive the process at its end.
    is_after_wipe: bool,
    /// The resets that it may carry to their writer.
    resets: Vec<Reset>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    Core(Time),
    Sync,
    Detector,
    Client,
    Scheduled,
    /// The node learns the current members.
    Members,
}

impl System for Eventual {
    type Message = Packet;
    type Timer = Timer;

    const FAULT_PHASE: Duration = FAULT_PHASE;
    const CRASH_POINTS: &[CrashPoint] = &[CrashPoint::Sync, CrashPoint::Synced];

    fn new(options: Options, env: &Env) -> Eventual {
        let nodes = env.node_count() as u64;
        let host = |node: NodeId| Host {
            engine: MemEngine::default(),
            is_wiped: false,
            client: Client::new(
                random::rng(env.seed, Purpose::Client, [node.0, 0, 0]),
                node,
                node.0 == 1 || node.0 == nodes,
            ),
            cart: None,
            process: None,
        };
        let setup = Setup::draw(env.seed, nodes);
        Eventual {
            #[cfg(development)]
            planted: options.planted,
            checks_reads: setup.quorums_overlap(),
            setup,
            membership: None,
            hosts: env.nodes().map(host).collect(),
            oracle: Oracle::default(),
            violation: None,
            has_clients: !options.scripted,
            inspector: options.trace_state.then(Inspector::default),
            requests: 0,
            packets: 0,
            delivered_before_crash: BTreeSet::new(),
        }
    }

    fn prepare(&mut self, faults: &[Timed]) {
        self.membership = Some(Membership::new(&self.setup, self.hosts.len() as u64, faults));
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        let mut rng = random::rng(env.seed, Purpose::Node, [node.0, env.machine(node).boots, 0]);
        let (config, ring) = (self.setup.config.clone(), self.membership().ring.clone());
        let engine = self.hosts[index(node)].engine.clone();
        let mut core =
            Node::open(node, config, ring, engine, rng.next_u64(), env.now_at(node)).expect(IN_MEMORY);
        // The other seeds show that repair alone also converges.
        if (3..6).contains(&(env.seed % 8)) {
            core.enable_joining(env.now() == Default::default()).expect(IN_MEMORY);
        }
        self.hosts[index(node)].process = Some(Process {
            core,
            has_restarted: env.now() > Time(0),
            timer: None,
            unsynced: None,
            believed_dead: BTreeSet::new(),
            delivered: BTreeSet::new(),
            pending: None,
            held_resets: Vec::new(),
            scheduled: VecDeque::new(),
        });
        #[cfg(development)]
        if let Some(crate::Planted::Eventual(bug)) = self.planted {
            self.process(node).core.plant(bug);
        }
        let first_look = millis_between(&mut rng, 1, DETECTION_INTERVAL.as_millis() as u64);
        env.set_timer(node, env.now() + first_look, Timer::Detector);
        self.schedule_client(env, node);
        self.trace_cart(env, node);
        self.step(env, node, |_, _| Ok(()));
        Ok(())
    }

    fn crash(&mut self, env: &mut Env, node: NodeId) {
        let host = &mut self.hosts[index(node)];
        host.engine.crash();
        let Some(process) = host.process.take() else { return };
        tally(env, process.core.status().counters);
        self.delivered_before_crash.extend(&process.delivered);
        process.open_resets().iter().for_each(|reset| self.oracle.on_reset_abandoned(reset.key));
        if let Some(pending) = process.pending {
            env.statistics.unknown += 1;
            env.record(None, Kind::Return, || Details::named("unknown").op(OpId(pending.number)));
        }
    }

    /// A write survives the loss of W - 1 disks, so a run loses at most one, and none if W is 1. Other wipes only crash.
    fn wipe(&mut self, env: &mut Env, node: NodeId) {
        if self.setup.config.quorums.w() > 1 && self.hosts.iter().all(|host| !host.is_wiped) {
            let host = &mut self.hosts[index(node)];
            (host.engine, host.is_wiped) = (MemEngine::default(), true);
            self.checks_reads = false;
            env.statistics.increase("wipes", 1);
        }
    }

    fn change_member(&mut self, env: &mut Env, node: NodeId, change: MemberChange) {
        if !self.membership.as_mut().is_some_and(|membership| membership.change(node, change)) {
            return;
        }
        self.checks_reads = false;
        env.statistics.increase("member_changes", 1);
        let mut rng = random::rng(env.seed, Purpose::Operator, [env.now().0, node.0, 0]);
        for node in env.nodes() {
            env.set_timer(node, env.now() + millis_between(&mut rng, 0, 1_000), Timer::Members);
        }
    }

    fn request(&mut self, env: &mut Env, node: NodeId, scheduled: Scheduled) {
        self.process(node).scheduled.push_back(scheduled);
        self.send_scheduled_request(env, node);
    }

    fn deliver(&mut self, env: &mut Env, from: NodeId, to: NodeId, packet: Packet) -> Step {
        if self.delivered_before_crash.contains(&packet.number)
            || packet.is_after_wipe != self.hosts[index(to)].is_wiped
        {
            return Ok(());
        }
        if !packet.message.is_idempotent() && self.process(to).delivered.insert(packet.number) {
            let sender = self.hosts[index(from)].process.as_ref();
            for reset in &packet.resets {
                if sender.is_none_or(|sender| !sender.open_resets().contains(reset)) {
                    self.oracle.on_late_reset(reset.key);
                }
            }
        }
        self.step(env, to, |core, now| core.handle_message(now, from, packet.message));
        Ok(())
    }

    fn fire(&mut self, env: &mut Env, node: NodeId, timer: Timer) -> Step {
        match timer {
            Timer::Core(due) => {
                if self.process(node).timer.take_if(|timer| *timer == due).is_some() {
                    self.step(env, node, Node::handle_timeout);
                }
            }
            Timer::Sync => self.sync(env, node)?,
            Timer::Detector => self.detect(env, node),
            Timer::Client => self.send_random_request(env, node),
            Timer::Scheduled => self.send_scheduled_request(env, node),
            Timer::Members => {
                let ring = self.membership().ring.clone();
                self.process(node).core.set_ring(ring).expect(IN_MEMORY);
            }
        }
        Ok(())
    }

    fn timers(&self, node: NodeId) -> Option<Timers> {
        Some(vec![("next timeout".to_owned(), self.hosts[index(node)].process.as_ref()?.core.next_timeout())])
    }

    /// There is none; schedules that name it mean the first node.
    fn leader(&self) -> NodeId {
        NodeId(1)
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.violation.take()
    }

    /// Clients stop, so that no read helps the replicas to converge.
    fn check_end(simulation: &mut Simulation<Eventual>) -> Result<(), Violation> {
        simulation.system.has_clients = false;
        let healed = simulation.env.now();
        let limit = SETTLE_LIMIT_PER_NODE * (simulation.env.node_count() as u32 + 1);
        // Messages that a fault still holds back are the ones that could bring a deleted value back.
        simulation.run_for(simulation.env.last_arrival.since(healed).min(limit))?;
        simulation.settle(INTERVAL / 2, limit, |system, env| system.check_convergence(env.now()))?;
        let Simulation { system, env, .. } = simulation;
        env.statistics.sample("converge", env.now().since(healed));
        system.processes().for_each(|process| tally(env, process.core.status().counters));
        for key in KEYS {
            let mut merged = Record::default();
            system.hosts.iter().filter_map(|host| host.record(key)).for_each(|record| merged.join(&record));
            merged.expire(true_wall(env.now()));
            system.oracle.check_final(key, &merged)?;
        }
        Ok(())
    }
}

impl Eventual {
    fn membership(&self) -> &Membership {
        self.membership.as_ref().expect("the run has been prepared")
    }

    fn process(&mut self, node: NodeId) -> &mut Process {
        self.hosts[index(node)].process.as_mut().expect("only a running node has inputs")
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.hosts.iter().filter_map(|host| host.process.as_ref())
    }

    /// Gives a core one input and carries out its outputs.
    fn step(
        &mut self,
        env: &mut Env,
        node: NodeId,
        input: impl FnOnce(&mut Node, Now) -> Result<(), StoreError>,
    ) {
        self.tell_time(env, node);
        input(&mut self.process(node).core, env.now_at(node)).expect(IN_MEMORY);
        while let Some(output) = self.process(node).core.poll_output() {
            match output {
                Output::Persist(write) => {
                    if self.process(node).unsynced.replace(write.seq).is_none() {
                        env.set_timer(
                            node,
                            env.now() + SYNC_TIME + env.machine(node).sync_delay,
                            Timer::Sync,
                        );
                    }
                }
                Output::Send { to, message } => {
                    self.packets += 1;
                    let is_after_wipe = self.hosts[index(to)].is_wiped;
                    // Only the message that hands an update to its writer can make a reset take effect late.
                    let resets =
                        if message.is_idempotent() { Vec::new() } else { self.process(node).open_resets() };
                    env.send(node, to, Packet { message, number: self.packets, is_after_wipe, resets });
                }
                Output::Reply { result, .. } => self.on_reply(env, node, result),
            }
        }
        let process = self.process(node);
        let due = process.core.next_timeout().max(env.now());
        if process.timer.is_none_or(|timer| due < timer) {
            process.timer = Some(due);
            env.set_timer(node, due, Timer::Core(due));
        }
    }

    /// With late writes, a node that has restarted knows only its own clock until the faults end. That clock is then not behind,
    /// or its writes would seem to come before a deadline that it has not heard of.
    fn tell_time(&mut self, env: &Env, node: NodeId) {
        let now = true_wall(env.now());
        let is_unheard = self.setup.has_late_writes
            && self.process(node).has_restarted
            && env.now() < Time(0) + FAULT_PHASE
            && env.now_at(node).wall >= now;
        let (passed, latest) = if is_unheard { (WallTime(i64::MIN), None) } else { (now, Some(now)) };
        self.process(node).core.set_expiry_clock(ExpiryClock { passed, latest, may_sweep: true });
    }

    fn sync(&mut self, env: &mut Env, node: NodeId) -> Step {
        env.reach(node, CrashPoint::Sync)?;
        self.hosts[index(node)].engine.persist().expect(IN_MEMORY);
        env.reach(node, CrashPoint::Synced)?;
        self.trace_cart(env, node);
        if let Some(upto) = self.process(node).unsynced.take() {
            self.step(env, node, |core, now| core.handle_durable(now, upto));
            for reset in std::mem::take(&mut self.process(node).held_resets) {
                self.oracle.on_reset_abandoned(reset.key);
            }
        }
        Ok(())
    }

    /// A peer counts as alive if it runs and the link works both ways. Clogged and lossy links go unnoticed.
    fn detect(&mut self, env: &mut Env, node: NodeId) {
        let process = self.process(node);
        for peer in env.nodes().filter(|peer| *peer != node) {
            let is_linked = !env.network.is_cut((node, peer)) && !env.network.is_cut((peer, node));
            let is_alive = is_linked && env.is_up(peer) && env.machine(peer).paused_until <= env.now();
            let is_news = if is_alive {
                process.believed_dead.remove(&peer)
            } else {
                process.believed_dead.insert(peer)
            };
            if is_news {
                process.core.set_alive(env.now_at(node), peer, is_alive);
                env.record(node, Kind::State, || {
                    Details::named(if is_alive { "alive" } else { "dead" }).peer(peer)
                });
            }
        }
        env.set_timer(node, env.now() + DETECTION_INTERVAL, Timer::Detector);
    }

    /// Records what a node durably holds for the cart, if that has changed.
    fn trace_cart(&mut self, env: &mut Env, node: NodeId) {
        if !env.is_traced() {
            return;
        }
        let host = &mut self.hosts[index(node)];
        let cart = host.record(CART).unwrap_or_default();
        let values = values_of(&cart);
        if host.cart.replace(values.clone()).unwrap_or_default() != values {
            env.record(node, Kind::Extension("holds".into()), || {
                Details::named(CART).field("values", values)
            });
        }
        if let (Some(inspector), Some(process)) = (&mut self.inspector, &host.process)
            && let Some(details) = inspector.observe(node, &process.core, &cart)
        {
            env.record(node, Kind::Extension("replica".into()), || details);
        }
    }

    /// The running home replicas of each key agree. If all members run, nothing else is left: no copy, hint, tombstone or expired key.
    fn check_convergence(&self, now: Time) -> Result<(), Violation> {
        let violation = |detail| Err(Violation { check: CONVERGENCE, detail });
        let ring = &self.membership().ring;
        let all_run = ring.members().iter().all(|member| self.hosts[index(*member)].process.is_some());
        for (node, host) in (1..).map(NodeId).zip(&self.hosts) {
            let Some(process) = &host.process else { continue };
            let status = process.core.status();
            // No fault puts back an old copy.
            if status.is_rolled_back {
                return violation(format!("{node:?} was mistaken for an old copy"));
            }
            let is_busy = process.pending.is_some() || process.core.ring().digest() != ring.digest();
            if is_busy || (all_run && status.rows_to_hand_over + status.hints + status.tombstones > 0) {
                return violation(format!("{node:?} has not come to rest: {status:?}"));
            }
        }
        for key in KEYS {
            let running = ring
                .replicas_of(key.as_bytes())
                .iter()
                .filter(|home| self.hosts[index(**home)].process.is_some());
            let records: Vec<_> = running.map(|home| (home, self.hosts[index(*home)].record(key))).collect();
            if let Some([(one, _), (other, _)]) = records.windows(2).find(|pair| pair[0].1 != pair[1].1) {
                return violation(format!("{one:?} and {other:?} hold different records for {key}"));
            }
            if all_run && let Some((home, Some(record))) = records.first() {
                let mut live = record.clone();
                live.expire(true_wall(now));
                if live != *record {
                    return violation(format!("{home:?} still holds {key}, which has expired"));
                }
            }
        }
        Ok(())
    }
}

impl Host {
    fn record(&self, key: &str) -> Option<Record> {
        local_record(&self.engine.view(), key.as_bytes()).expect(IN_MEMORY)
    }
}

impl Traced for Packet {
    fn details(&self) -> Details {
        let keys: Vec<String> = self
            .message
            .repaired_keys()
            .into_iter()
            .map(|key| String::from_utf8_lossy(key).into_owned())
            .collect();
        let details = Details::named(self.message.name());
        if keys.is_empty() { details } else { details.field("keys", keys) }
    }
}

fn tally(env: &mut Env, counters: Counters) {
    for (name, count) in [
        ("read_repairs", counters.read_repairs),
        ("hints_delivered", counters.hints_delivered),
        ("hints_expired", counters.hints_expired),
        ("rows_repaired", counters.rows_repaired),
        ("rows_handed_over", counters.rows_handed_over),
        ("tombstones_removed", counters.tombstones_removed),
        ("keys_expired", counters.keys_expired),
    ] {
        env.statistics.increase(name, count);
    }
}
