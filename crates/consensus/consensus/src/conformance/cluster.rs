//! A whole cluster in one value: machines, a bag of messages, a clock that stands still until it is moved.
//!
//! ```text
//!   propose, read, …  ──▶ step, flush ──▶ Persist ──▶ disk ──sync──▶ gates open
//!   deliver, timer    ──▶     core    ──▶ Send    ──▶ bag  ──deliver──▶ another core
//!                                     ──▶ Event   ──▶ state machine ──▶ its answer is the next input
//! ```
//!
//! Messages are opaque: they can be lost, doubled, reordered and held back, not read. Nodes are numbered from 1.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use types::{BrokenInvariant, NodeId, Now, Rng, Time, WallTime};

use super::node::{Held, Node, n};
use super::{Checker, Envelope};
use crate::{Action, Config, Consensus, Event, Input, Membership, Out};

/// A cluster.
#[derive(Debug)]
pub struct Cluster<P: Consensus> {
    /// All replicas, members or not.
    pub nodes: BTreeMap<NodeId, Node<P>>,
    /// Messages on their way, oldest first.
    pub in_flight: VecDeque<Envelope<P>>,
    /// The true time.
    pub now: Time,
    /// Clocks that do not run like the true time.
    drifts: BTreeMap<u64, Drift>,
    /// What is judged all the time.
    pub checker: Checker,
    /// Looks at each message as it leaves: what a protocol's own tests know about them.
    pub message_check: Option<MessageCheck<P>>,
    /// Looks at each replica after its steps: what a protocol's own tests know about it.
    pub node_check: Option<NodeCheck<P>>,
    /// Links that lose everything, by direction.
    cut: BTreeSet<(NodeId, NodeId)>,
    inputs: VecDeque<(NodeId, Input<P>)>,
    /// How many messages have left so far.
    pub sent: u64,
    boots: u64,
    pub(super) tokens: u64,
}

/// Says why a message should not have left this machine for that node.
pub type MessageCheck<P> = fn(&Node<P>, NodeId, &<P as crate::Protocol>::Message) -> Result<(), String>;

/// Says what is wrong with a machine.
pub type NodeCheck<P> = fn(&Node<P>) -> Result<(), String>;

/// A clock that showed `shown` when it was `at`, and has run at this rate since.
#[derive(Clone, Copy, Debug)]
struct Drift {
    at: Time,
    shown: Time,
    rate_ppm: u64,
}

/// More messages than this, without time passing, are an endless conversation.
const CONVERSATION_MAX: u64 = 20_000;

/// More timers than this, without time passing, are a replica that does not take notice of them (C5).
const RINGS_MAX: u64 = 1_000;

impl<P: Consensus> Cluster<P> {
    /// `nodes` replicas with default times.
    pub fn new(nodes: u64) -> Cluster<P> {
        Cluster::with(nodes, |_| {})
    }

    /// `nodes` replicas, each with its configuration adjusted.
    pub fn with(nodes: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        Cluster::with_spares(nodes, 0, adjust)
    }

    /// `nodes` voters, and `spares` that are no members yet.
    pub fn with_spares(nodes: u64, spares: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            in_flight: VecDeque::new(),
            now: Time(1),
            drifts: BTreeMap::new(),
            checker: Checker::default(),
            message_check: None,
            node_check: None,
            cut: BTreeSet::new(),
            inputs: VecDeque::new(),
            sent: 0,
            boots: 100,
            tokens: 0,
        };
        for number in 1..=nodes + spares {
            let voters = if number <= nodes { nodes } else { 0 };
            let mut config = Config::new(n(number), []);
            // A group that is founded: every disk has the number of its node.
            config.membership = Membership::of_disks((1..=voters).map(|node| (n(node), node)));
            adjust(&mut config);
            let mut out = Out::default();
            let node = Node::new(config, cluster.clock(number), &mut out);
            cluster.nodes.insert(n(number), node);
            cluster.perform(n(number), out);
            cluster.take_in_answers();
        }
        cluster
    }

    // ---- inputs

    /// One step and its flush.
    pub fn step(&mut self, id: u64, input: Input<P>) {
        self.batch(id, vec![input]);
    }

    /// Several steps before one flush, and then all that the driver answers.
    pub fn batch(&mut self, id: u64, inputs: Vec<Input<P>>) {
        self.take_in(id, inputs);
        self.take_in_answers();
    }

    /// Hands on what disks and state machines have answered.
    fn take_in_answers(&mut self) {
        for _ in 0..CONVERSATION_MAX {
            let Some((id, input)) = self.inputs.pop_front() else { return };
            self.take_in(id.0, vec![input]);
        }
        self.inputs.clear();
        self.checker.report("a replica and its driver never stop talking".to_owned());
    }

    fn take_in(&mut self, id: u64, inputs: Vec<Input<P>>) {
        let clock = self.clock(id);
        let node = self.node(id);
        if !node.is_up || node.is_suspended {
            return;
        }
        let mut out = Out::default();
        let stepped = catch_unwind(AssertUnwindSafe(|| {
            inputs.into_iter().for_each(|input| node.core.step(clock, input, &mut out));
            node.core.flush(clock, &mut out);
        }));
        // As in the server, a failed assertion stops the replica, and none of the batch's output leaves.
        if let Err(panic) = stepped {
            let Some(broken) = BrokenInvariant::from_panic(&*panic) else { resume_unwind(panic) };
            node.crash();
            self.checker.violation.get_or_insert(format!("{:?}: {broken}", n(id)));
            return;
        }
        self.perform(n(id), out);
    }

    /// Tells `id` that time has passed.
    pub fn timer(&mut self, id: u64) {
        self.step(id, Input::Timer);
    }

    /// Lets a lazy machine do the first thing of its backlog. Returns whether there was one.
    pub fn handle_deferred(&mut self, id: u64) -> bool {
        let Some(event) = self.node(id).backlog.pop_front() else { return false };
        if let Some(answer) = self.handle_event(n(id), event) {
            self.step(id, answer);
        }
        true
    }

    // ---- time

    /// Lets the clock of `id` run faster or slower from now on: a million is true.
    pub fn set_rate(&mut self, id: u64, rate_ppm: u64) {
        let drift = Drift { at: self.now, shown: self.clock(id).mono, rate_ppm };
        self.drifts.insert(id, drift);
    }

    /// The clocks of `id`.
    pub fn clock(&self, id: u64) -> Now {
        let Drift { at, shown, rate_ppm } = self.drift(id);
        let run = u128::from(self.now.0 - at.0) * u128::from(rate_ppm) / 1_000_000;
        let lag_ms = self.nodes.get(&n(id)).map_or(0, |node| node.wall_lag_ms);
        Now { mono: Time(shown.0 + run as u64), wall: WallTime((self.now.0 / 1_000_000) as i64 - lag_ms) }
    }

    /// When the clock of `id` shows `time`.
    pub fn true_time(&self, id: u64, time: Time) -> Time {
        let Drift { at, shown, rate_ppm } = self.drift(id);
        let run = u128::from(time.0.saturating_sub(shown.0)) * 1_000_000;
        Time(at.0.saturating_add(run.div_ceil(u128::from(rate_ppm)) as u64))
    }

    fn drift(&self, id: u64) -> Drift {
        let truth = Drift { at: Time(0), shown: Time(0), rate_ppm: 1_000_000 };
        self.drifts.get(&id).copied().unwrap_or(truth)
    }

    /// Moves the clock on, with every timer and message on the way.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        let mut rings = 0;
        self.deliver_all();
        while let Some((at, id)) = self.next_deadline().filter(|(at, _)| *at <= end && self.is_safe()) {
            rings = if at > self.now { 0 } else { rings + 1 };
            if rings > RINGS_MAX {
                self.checker.report(format!("{id:?} wants its timer again and again at {at:?}"));
            }
            self.now = self.now.max(at);
            self.timer(id.0);
            self.deliver_all();
        }
        self.now = end;
    }

    /// Lets one thing happen: the oldest message arrives, or else the next timer rings.
    pub fn advance(&mut self) {
        if let Some(next) = self.in_flight.pop_front() {
            self.deliver(next);
        } else if let Some((at, id)) = self.next_deadline() {
            self.now = self.now.max(at);
            self.timer(id.0);
        }
    }

    /// When something happens next by itself, and to whom.
    pub fn next_deadline(&self) -> Option<(Time, NodeId)> {
        let up = self.nodes.iter().filter(|(_, node)| node.is_up && !node.is_suspended);
        up.filter_map(|(id, node)| Some((self.true_time(id.0, node.core.deadline()?), *id))).min()
    }

    // ---- network

    /// Delivers messages, and those that they cause, until there are none.
    pub fn deliver_all(&mut self) {
        for _ in 0..CONVERSATION_MAX {
            let Some(envelope) = self.in_flight.pop_front().filter(|_| self.is_safe()) else { return };
            self.deliver(envelope);
        }
        self.checker.report("messages never end".to_owned());
    }

    /// Delivers one message, unless its link is cut.
    pub fn deliver(&mut self, envelope: Envelope<P>) {
        let Envelope { from, to, message } = envelope;
        if !self.cut.contains(&(from, to)) {
            self.step(to.0, Input::Recv { from, message });
        }
    }

    /// Picks one of the messages on their way.
    pub fn pick_message(&mut self, rng: &mut Rng) -> Option<Envelope<P>> {
        let at = rng.below(self.in_flight.len() as u64) as usize;
        self.in_flight.remove(at)
    }

    /// Cuts a node off from all others.
    pub fn isolate(&mut self, id: u64) {
        for other in self.nodes.keys().copied().filter(|other| *other != n(id)) {
            self.cut.extend([(n(id), other), (other, n(id))]);
        }
    }

    /// Cuts a link, in both directions.
    pub fn cut(&mut self, a: u64, b: u64) {
        self.cut.extend([(n(a), n(b)), (n(b), n(a))]);
    }

    /// Cuts a link in one direction.
    pub fn cut_one_way(&mut self, from: u64, to: u64) {
        self.cut.insert((n(from), n(to)));
    }

    /// Joins every link again.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    // ---- disks and crashes

    /// Makes everything that `id` has written durable.
    pub fn sync(&mut self, id: u64) {
        self.complete(id);
        self.take_in_answers();
    }

    /// Makes all writes durable, and releases what waited for them.
    fn complete(&mut self, id: u64) {
        let node = self.node(id);
        let Some(upto) = (!node.is_suspended).then(|| node.disk.sync()).flatten() else { return };
        self.inputs.push_back((n(id), Input::Durable { upto }));
        let released: Vec<Held<P>> = self.node(id).gates.open(upto).collect();
        released.into_iter().for_each(|held| self.release(n(id), held));
    }

    /// Power loss at one node.
    pub fn crash(&mut self, id: u64) {
        self.node(id).crash();
    }

    /// Restarts a node on a new disk.
    pub fn wipe(&mut self, id: u64) {
        self.crash(id);
        self.node(id).wipe();
        self.restart(id);
    }

    /// Starts a node again.
    pub fn restart(&mut self, id: u64) {
        self.boots += 1;
        let (boots, clock) = (self.boots, self.clock(id));
        let mut out = Out::default();
        self.node(id).restart(boots, clock, &mut out);
        self.perform(n(id), out);
        self.take_in_answers();
    }

    // ---- outputs

    fn perform(&mut self, id: NodeId, out: Out<P>) {
        out.actions.into_iter().for_each(|action| self.perform_one(id, action));
        self.checker.on_step(id, &self.nodes[&id].core);
        if let Some(Err(broken)) = self.node_check.map(|it| it(&self.nodes[&id])) {
            self.checker.report(broken);
        }
        if self.nodes[&id].auto_sync {
            self.complete(id.0);
        }
    }

    fn perform_one(&mut self, id: NodeId, action: Action<P>) {
        let node = self.node(id.0);
        let (held, after) = match action {
            Action::Persist { seq, ops } => return node.disk.pending.push_back((seq, ops)),
            Action::ReadLog { first, last, bytes_max } => {
                let records = node.disk.read(first, last, bytes_max);
                return self.inputs.push_back((id, Input::LogRead { first, records }));
            }
            Action::Send { to, message, after, .. } => (Held::Send(to, message), after),
            Action::Event { event, after } => (Held::Event(event), after),
        };
        if let Some(held) = node.gates.admit(after, held) {
            self.release(id, held);
        }
    }

    fn release(&mut self, id: NodeId, held: Held<P>) {
        match held {
            Held::Send(to, message) => {
                for to in to.nodes() {
                    if let Some(Err(broken)) =
                        self.message_check.map(|it| it(&self.nodes[&id], *to, &message))
                    {
                        self.checker.report(broken);
                    }
                    self.sent += 1;
                    self.in_flight.push_back(Envelope { from: id, to: *to, message: message.clone() });
                }
            }
            Held::Event(event) => {
                self.checker.on_event(id, &event);
                let node = self.node(id.0);
                if node.defers_events || !node.backlog.is_empty() {
                    return node.backlog.push_back(event);
                }
                let answer = self.handle_event(id, event);
                self.inputs.extend(answer.map(|input| (id, input)));
            }
        }
    }

    /// Lets the state machine do what an event asks for. No checkpoint takes it back (J5).
    fn handle_event(&mut self, id: NodeId, event: Event) -> Option<Input<P>> {
        let node = self.node(id.0);
        let applied = node.applied().0;
        let goes_back = matches!(&event, Event::InstallCheckpoint { meta, .. } if meta.at <= applied);
        let answer = node.handle_event(event);
        if goes_back {
            self.checker.report(format!("{id:?} had applied {applied:?}, and its state goes back"));
        }
        answer
    }

    // ---- views

    /// A replica and what surrounds it.
    pub fn node(&mut self, id: u64) -> &mut Node<P> {
        self.nodes.get_mut(&n(id)).expect("a node of this cluster")
    }

    /// Whether no promise was broken so far.
    pub fn is_safe(&self) -> bool {
        self.checker.violation.is_none()
    }
}
