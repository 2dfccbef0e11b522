//! A test driver that holds a whole cluster in one value. Nothing happens until a test delivers a message or advances the clock.
//!
//! ```text
//!   propose, read, …  ──▶ step, flush ──▶ Persist ──▶ disk ──sync──▶ gates open
//!   deliver, timer    ──▶     core    ──▶ Send    ──▶ net  ──deliver──▶ another core
//!                                     ──▶ Event   ──▶ state machine ──▶ its answer is the next input
//! ```
//!
//! Messages in flight are in a public queue, where a test can drop, duplicate, reorder or delay them. Nodes are numbered from 1. The
//! [`Checker`] runs after every step.
//!
//! A *core* is one replica's protocol state machine, which does no I/O. It is *stepped* with inputs and then *flushed* to produce its
//! actions. A *gate* holds back a message or event until the write that it depends on is durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use types::{BrokenInvariant, NodeId, Now, Rng, Time, WallTime, Wire};

use super::node::{Held, Node, n};
use super::{Checker, Envelope};
use crate::{Action, Config, Consensus, Event, Input, Membership, Out, Protocol, StoreOp};

/// A cluster of replicas of `P`, with its network, disks and clocks.
pub struct Cluster<P: Consensus> {
    /// All nodes, whether members or not.
    pub nodes: BTreeMap<NodeId, Node<P>>,
    /// The messages in flight, oldest first.
    pub in_flight: VecDeque<Envelope<P>>,
    /// The true time.
    pub now: Time,
    /// The clocks whose rate a test has changed.
    drifts: BTreeMap<u64, Drift>,
    /// Checks the invariants that every protocol shares.
    pub checker: Checker,
    /// A protocol's own check of each message that a correct node sends.
    pub message_check: Option<MessageCheck<P>>,
    /// A protocol's own check of a node after each step.
    pub node_check: Option<NodeCheck<P>>,
    /// The filter of each node that has one. It sees every message that the node sends.
    pub filters: BTreeMap<NodeId, MessageFilter<P>>,
    /// Builds a core's configuration from the shared one, for the nodes that are added from now on.
    pub core_config: fn(Config) -> P::Config,
    /// The seed of a randomised test, which failure messages repeat.
    pub(super) seed: Option<u64>,
    /// The links that drop every message, as `(from, to)`.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Answers of disks and state machines that their cores have not received yet.
    inputs: VecDeque<(NodeId, Input<P>)>,
    /// How many messages have been sent.
    pub sent: u64,
    /// Grows with each restart, and gives the restarted core a new random seed.
    boots: u64,
    /// How many request tokens have been handed out.
    pub(super) tokens: u64,
}

/// Checks a message that a node sends to a peer. An error describes the broken invariant.
pub type MessageCheck<P> = fn(&Node<P>, NodeId, &<P as Protocol>::Message) -> Result<(), String>;

/// Checks a node. An error describes the broken invariant.
pub type NodeCheck<P> = fn(&Node<P>) -> Result<(), String>;

/// Turns a message that a node sends to a peer into the messages that enter the network. Tests use it to make a node Byzantine,
/// or for a check that keeps state. An error describes the broken invariant.
pub type MessageFilter<P> = Box<
    dyn FnMut(&Node<P>, NodeId, <P as Protocol>::Message) -> Result<Vec<<P as Protocol>::Message>, String>,
>;

/// The twin of node `id`, a second node with the same identity, has the number `id + TWIN`. See [`Cluster::add_twin`].
pub const TWIN: u64 = 100;

/// A clock that read `shown` at the true time `at`, and has run at `rate_ppm` since.
#[derive(Clone, Copy, Debug)]
struct Drift {
    at: Time,
    shown: Time,
    rate_ppm: u64,
}

/// More messages than this without any time passing count as a livelock.
const MESSAGES_MAX: u64 = 20_000;

/// More timers than this without any time passing mean that a replica does not advance its deadline.
const TIMERS_MAX: u64 = 1_000;

/// A cluster without nodes. A test can set its hooks, and then call [`Cluster::add_nodes`].
impl<P: Consensus> Default for Cluster<P> {
    fn default() -> Self {
        Cluster {
            nodes: BTreeMap::new(),
            in_flight: VecDeque::new(),
            now: Time(1),
            drifts: BTreeMap::new(),
            checker: Checker::default(),
            message_check: None,
            node_check: None,
            filters: BTreeMap::new(),
            core_config: Into::into,
            seed: None,
            cut: BTreeSet::new(),
            inputs: VecDeque::new(),
            sent: 0,
            boots: 100,
            tokens: 0,
        }
    }
}

impl<P: Consensus> fmt::Debug for Cluster<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe())
    }
}

impl<P: Consensus> Cluster<P> {
    /// A bootstrapped group of `nodes` voters with the default configuration.
    pub fn new(nodes: u64) -> Cluster<P> {
        Cluster::with(nodes, |_| {})
    }

    /// As [`new`](Cluster::new), with an adjusted configuration.
    pub fn with(nodes: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        Cluster::with_spares(nodes, 0, adjust)
    }

    /// As [`with`](Cluster::with), plus `spares` extra nodes that are not members yet.
    pub fn with_spares(nodes: u64, spares: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        let mut cluster = Cluster::default();
        cluster.add_nodes(nodes, spares, adjust);
        cluster
    }

    /// Starts the voters and the spare nodes of an empty cluster.
    pub fn add_nodes(&mut self, nodes: u64, spares: u64, adjust: impl Fn(&mut Config)) {
        for number in 1..=nodes + spares {
            let voters = if number <= nodes { nodes } else { 0 };
            let mut config = Config::new(n(number), []);
            // Each disk's incarnation (its identity) is its node's id and is known from the start, so the group needs no bootstrap.
            config.membership = Membership::of_disks((1..=voters).map(|node| (n(node), node)));
            adjust(&mut config);
            self.add_node(number, config);
        }
    }

    /// Makes `id` Byzantine by starting a second copy of it, with the same identity and keys and a disk of its own. Both copies
    /// receive its messages, and their peers cannot tell them apart, so together they equivocate.
    pub fn add_twin(&mut self, id: u64) {
        self.checker.byzantine.extend([n(id), n(id + TWIN)]);
        self.add_node(id + TWIN, self.nodes[&n(id)].config.clone());
    }

    fn add_node(&mut self, number: u64, config: Config) {
        let mut out = Out::default();
        let node = Node::new(config, self.core_config, number, self.clock(number), &mut out);
        self.nodes.insert(n(number), node);
        self.perform(n(number), out);
        self.feed_answers();
    }

    /// Returns a generator for a randomised test, and remembers its seed for failure messages.
    pub fn rng(&mut self, seed: u64) -> Rng {
        self.seed = Some(seed);
        Rng::new(seed)
    }

    // ---- inputs

    /// Steps a node with one input, and flushes it.
    pub fn step(&mut self, id: u64, input: Input<P>) {
        self.batch(id, vec![input]);
    }

    /// Steps a node with several inputs and flushes it once. Then feeds back the answers of its disk and its state machine.
    pub fn batch(&mut self, id: u64, inputs: Vec<Input<P>>) {
        self.step_and_flush(id, inputs);
        self.feed_answers();
    }

    /// Passes the queued answers of disks and state machines to their cores.
    fn feed_answers(&mut self) {
        for _ in 0..MESSAGES_MAX {
            let Some((id, input)) = self.inputs.pop_front() else { return };
            self.step_and_flush(id.0, vec![input]);
        }
        self.inputs.clear();
        self.checker.report("livelock between a core and its driver".to_owned());
    }

    fn step_and_flush(&mut self, id: u64, inputs: Vec<Input<P>>) {
        let node = self.node(id);
        if node.is_up && !node.is_suspended {
            let mut is_flush_missed = false;
            self.run_core(id, |node, clock, out| {
                let is_routine = matches!(&inputs[..], [input] if !node.core.needs_flush_after(input));
                let before = is_routine.then(|| node.core.clone());
                inputs.into_iter().for_each(|input| node.core.step(clock, input, out));
                let was_silent = out.actions.is_empty();
                node.core.flush(clock, out);
                // A change of membership may take several flushes. Output that would have come without the input does not count.
                if let Some(mut core) = before.filter(|_| was_silent && !out.actions.is_empty()) {
                    let mut left_over = Out::default();
                    core.flush(clock, &mut left_over);
                    is_flush_missed = left_over.actions.is_empty();
                }
            });
            if is_flush_missed {
                self.checker.report(format!("node {id} had output in a flush that it said it did not need"));
            }
        }
    }

    /// Calls into a core and performs its actions, unless one of its assertions fails.
    fn run_core(&mut self, id: u64, run: impl FnOnce(&mut Node<P>, Now, &mut Out<P>)) {
        let (clock, mut out) = (self.clock(id), Out::default());
        match catch_unwind(AssertUnwindSafe(|| run(self.node(id), clock, &mut out))) {
            Ok(()) => self.perform(n(id), out),
            Err(panic) => match BrokenInvariant::from_panic(&*panic) {
                Some(broken) => self.on_failed_assertion(id, &broken),
                None => resume_unwind(panic),
            },
        }
    }

    /// A node with a planted (deliberately injected) bug stops, as it would in the server, and the checker records why. Without a planted
    /// bug the test fails at once, so that a test which never consults the checker cannot miss the failure.
    fn on_failed_assertion(&mut self, id: u64, broken: &BrokenInvariant) {
        #[cfg(development)]
        if self.node(id).config.planted.is_some() {
            self.crash(id);
            return self.checker.report(format!("{:?}: {broken}", n(id)));
        }
        panic!("{broken}\nin node {id}, {}", self.describe());
    }

    /// Fires the timer of `id`, whether or not it is due.
    pub fn timer(&mut self, id: u64) {
        self.step(id, Input::Timer);
    }

    /// Handles the oldest event that a node has queued to simulate a slow state machine. Returns whether there was one.
    pub fn handle_deferred(&mut self, id: u64) -> bool {
        let Some(event) = self.node(id).backlog.pop_front() else { return false };
        if let Some(answer) = self.handle_event(n(id), event) {
            self.step(id, answer);
        }
        true
    }

    // ---- time

    /// Sets the rate of the monotonic clock of `id` from now on. A `rate_ppm` of one million is the true rate.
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

    /// The true time at which the monotonic clock of `id` reads `time`.
    pub fn true_time(&self, id: u64, time: Time) -> Time {
        let Drift { at, shown, rate_ppm } = self.drift(id);
        let run = u128::from(time.0.saturating_sub(shown.0)) * 1_000_000;
        Time(at.0.saturating_add(run.div_ceil(u128::from(rate_ppm)) as u64))
    }

    fn drift(&self, id: u64) -> Drift {
        let truth = Drift { at: Time(0), shown: Time(0), rate_ppm: 1_000_000 };
        self.drifts.get(&id).copied().unwrap_or(truth)
    }

    /// Advances the clock, firing every timer and delivering every message on the way.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        let mut fired = 0;
        self.deliver_all();
        while let Some((at, id)) = self.next_deadline().filter(|(at, _)| *at <= end && self.is_safe()) {
            fired = if at > self.now { 0 } else { fired + 1 };
            if fired > TIMERS_MAX {
                self.checker.report(format!("{id:?} keeps setting its timer to {at:?}"));
            }
            self.now = self.now.max(at);
            self.timer(id.0);
            self.deliver_all();
        }
        self.now = end;
    }

    /// Delivers the oldest message, or fires the next timer if no message is in flight.
    pub fn advance(&mut self) {
        if let Some(next) = self.in_flight.pop_front() {
            self.deliver(next);
        } else if let Some((at, id)) = self.next_deadline() {
            self.now = self.now.max(at);
            self.timer(id.0);
        }
    }

    /// The true time and the node of the next timer.
    pub fn next_deadline(&self) -> Option<(Time, NodeId)> {
        let up = self.nodes.iter().filter(|(_, node)| node.is_up && !node.is_suspended);
        up.filter_map(|(id, node)| Some((self.true_time(id.0, node.core.deadline()?), *id))).min()
    }

    // ---- network

    /// Delivers messages, and those that they cause, until there are none.
    pub fn deliver_all(&mut self) {
        for _ in 0..MESSAGES_MAX {
            let Some(envelope) = self.in_flight.pop_front().filter(|_| self.is_safe()) else { return };
            self.deliver(envelope);
        }
        self.checker.report("livelock: messages keep causing messages".to_owned());
    }

    /// Delivers one message to its recipient and to that node's twin, unless the link is cut.
    pub fn deliver(&mut self, envelope: Envelope<P>) {
        let Envelope { from, to, message } = envelope;
        // A twin sends under the id of the node that it copies.
        let from = self.nodes.get(&from).map_or(from, |node| node.config.id);
        if self.cut.contains(&(from, to)) {
            return;
        }
        let copy = self.nodes.contains_key(&n(to.0 + TWIN)).then(|| message.clone());
        self.step(to.0, Input::Recv { from, message });
        if let Some(message) = copy {
            self.step(to.0 + TWIN, Input::Recv { from, message });
        }
    }

    /// Delivers the messages that match, including those that they cause. All others stay in flight.
    pub fn deliver_only(&mut self, matches: impl Fn(&Envelope<P>) -> bool) {
        while let Some(at) = self.in_flight.iter().position(&matches)
            && let Some(envelope) = self.in_flight.remove(at)
        {
            self.deliver(envelope);
        }
    }

    /// Removes the messages that match from those in flight, and returns them.
    pub fn take(&mut self, matches: impl Fn(&Envelope<P>) -> bool) -> Vec<Envelope<P>> {
        let (taken, left) = std::mem::take(&mut self.in_flight).into_iter().partition(|it| matches(it));
        self.in_flight = left;
        taken.into()
    }

    /// Removes a random message from those in flight.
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

    /// Restores every link.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    // ---- disks and crashes

    /// Makes everything that `id` has written durable.
    pub fn sync(&mut self, id: u64) {
        self.complete(id);
        self.feed_answers();
    }

    /// Makes all writes durable, and releases what waited for them.
    fn complete(&mut self, id: u64) {
        let node = self.node(id);
        let Some(upto) = (!node.is_suspended).then(|| node.disk.sync()).flatten() else { return };
        self.inputs.push_back((n(id), Input::Durable { upto }));
        let released: Vec<Held<P>> = self.node(id).gates.open(upto).collect();
        released.into_iter().for_each(|held| self.release(n(id), held));
    }

    /// Simulates a power loss at one node.
    pub fn crash(&mut self, id: u64) {
        self.node(id).crash();
    }

    /// Restarts a node on a new disk.
    pub fn wipe(&mut self, id: u64) {
        self.crash(id);
        self.node(id).wipe();
        self.restart(id);
    }

    /// Restarts a node from its disk.
    pub fn restart(&mut self, id: u64) {
        self.boots += 1;
        let boots = self.boots;
        self.run_core(id, |node, clock, out| node.restart(boots, clock, out));
        self.feed_answers();
    }

    // ---- outputs

    /// Carries out a core's actions, runs the checks, and completes its writes unless its disk is slow.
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
            Action::Persist { seq, ops } => {
                return node.disk.pending.push_back((seq, ops.into_iter().map(reencode).collect()));
            }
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

    /// Sends a message or hands over an event whose gate has opened.
    fn release(&mut self, id: NodeId, held: Held<P>) {
        match held {
            Held::Send(to, message) => to.nodes().iter().for_each(|to| self.send(id, *to, message.clone())),
            Held::Event(event) => {
                self.checker.on_event::<P>(id, &event);
                let node = self.node(id.0);
                if node.defers_events || !node.backlog.is_empty() {
                    return node.backlog.push_back(event);
                }
                let answer = self.handle_event(id, event);
                self.inputs.extend(answer.map(|input| (id, input)));
            }
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: P::Message) {
        let node = &self.nodes[&from];
        let check = self.message_check.filter(|_| !self.checker.byzantine.contains(&from));
        if let Some(Err(broken)) = check.map(|check| check(node, to, &message)) {
            self.checker.report(broken);
        }
        let filtered = match self.filters.get_mut(&from) {
            Some(filter) => filter(node, to, message),
            None => Ok(vec![message]),
        };
        match filtered {
            Ok(messages) => {
                self.sent += messages.len() as u64;
                self.in_flight.extend(messages.into_iter().map(|message| Envelope { from, to, message }));
            }
            Err(broken) => self.checker.report(broken),
        }
    }

    /// Passes an event to a node's state machine, and checks that no checkpoint moves it backwards (`CheckpointMovesForward`).
    fn handle_event(&mut self, id: NodeId, event: Event) -> Option<Input<P>> {
        let node = self.node(id.0);
        let applied = node.applied().0;
        let goes_back = matches!(&event, Event::InstallCheckpoint { meta, .. } if meta.at <= applied);
        let answer = node.handle_event(event);
        if goes_back {
            self.checker.report(format!("CheckpointMovesForward: {id:?} had applied {applied:?}, and installs a checkpoint at or below it"));
        }
        answer
    }

    // ---- accessors

    /// The node with this number.
    pub fn node(&mut self, id: u64) -> &mut Node<P> {
        self.nodes.get_mut(&n(id)).expect("a node of this cluster")
    }

    /// Whether no invariant has been broken so far.
    pub fn is_safe(&self) -> bool {
        self.checker.violation.is_none()
    }
}

/// Passes a record through its encoding, so that a core reads back only what a real disk would hold.
fn reencode<P: Consensus>(op: StoreOp<P>) -> StoreOp<P> {
    match op {
        StoreOp::Put(slot, record) => {
            StoreOp::Put(slot, P::Record::from_bytes(record.to_bytes()).expect("a record can be decoded"))
        }
        op => op,
    }
}
