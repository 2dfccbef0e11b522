//! One process of a node, from recovery to crash: the simulated driver around a protocol core.
//!
//! ```text
//!   inbox ──batch──▶ core.step* ──▶ flush ──┬─▶ Persist ──▶ disk queue ──append──sync──▶ Durable
//!   (messages, clients,                     ├─▶ Send, Event ──▶ gates ──▶ network, apply queue
//!    Durable, Applied …)                    └─▶ ReadLog ──▶ disk queue
//! ```
//!
//! It follows the contract of the `protocol` crate, as the real driver does; only time, the network and
//! the disk are made up. A crash can fall between any two of these arrows.

mod apply;
mod clients;
mod disk;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use consensus::{
    Action, AdminRequest, Consensus, Dest, GateQueue, Input, Lane, Out, Request, RestartGate, Submitter,
    TransferId, WriteSeq,
};
use etcd_machine::{CheckpointWriter, Kv};
use event_schema::{Details, Kind, OpId, Stamp};
use sim_inspector::{ReplicaInspector, describe_kv};
use sim_kernel::clock::Clock;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::CrashPoint;
use storage::{Log, MemEngine, ScrubCursor, SimDisk};
use types::{Buggify, NodeId, Now, Slot, Time, WallTime, Wire, buggify};

use crate::options::Mutation;
use crate::shared::{Event, Shared, Stop, Work};
use apply::Job;

/// What waits for the next batch.
#[derive(Debug)]
pub(crate) enum Incoming<P: Consensus> {
    /// Something for the core.
    Input(Input<P>),
    /// A client's question; its call stands in the history.
    Ask(OpId),
    /// What the operator wants.
    AdminRequest(AdminRequest),
    /// To be proposed; nobody waits for what comes of it.
    Proposal(Bytes),
}

/// What a node has taken and not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    /// Commands of its clients without an outcome.
    pub(crate) writes: u64,
    /// Reads that have a point and wait for the state machine to reach it.
    pub(crate) reads: u64,
    /// Jobs of the state machine.
    pub(crate) jobs: u64,
    /// Writes and reads of the disk.
    pub(crate) disk: u64,
}

/// What waits behind a gate.
#[derive(Debug)]
pub(crate) enum Held<P: Consensus> {
    Send { to: Dest, lane: Lane, bytes: Bytes, text: String, cause: Stamp },
    Event(P::Event),
}

/// What waits for the disk, in order.
#[derive(Debug)]
enum DiskJob {
    Write { seq: WriteSeq, ops: Vec<storage::LogOp> },
    Read { first: Slot, last: Slot, bytes_max: u64 },
}

/// A running process.
pub(crate) struct Process<P: Consensus> {
    pub(crate) id: NodeId,
    /// How often the node has booted, including this time.
    pub(crate) number: u64,
    pub(crate) core: P,
    pub(crate) kv: Kv,
    clock: Clock,
    wall_skew_ms: i64,
    submitter: Submitter,
    restart_gate: RestartGate,
    gates: GateQueue<Held<P>>,
    mutation: Mutation,
    buggify: Buggify,
    /// When the connections that broke last are there again.
    reconnects_at: Time,
    inbox: VecDeque<Incoming<P>>,
    batch_due: bool,
    timer_at: Option<Time>,
    inspector: Option<ReplicaInspector>,
    /// What the inputs of the next batch were caused by.
    cause: Stamp,
    /// Where this process is to end.
    pub(crate) armed: Option<CrashPoint>,
    pub(crate) extra_sync: Duration,
    pub(crate) extra_apply: Duration,
    pub(crate) extra_step: Duration,

    engine: MemEngine,
    log: Log<SimDisk>,
    disk: SimDisk,
    disk_queue: VecDeque<DiskJob>,
    disk_busy: Vec<DiskJob>,
    scrub_next: ScrubCursor,

    jobs: VecDeque<Job>,
    applying: bool,
    committed: Slot,
    checkpoint_wanted: Option<Slot>,
    transfers: BTreeMap<TransferId, CheckpointWriter>,
    staged: Vec<Bytes>,

    /// Which operation each of the submitter's tickets serves.
    tickets: BTreeMap<u64, OpId>,
    /// Reads that wait until their slot is applied.
    reads: Vec<(Slot, OpId)>,
    /// Serializable reads that wait for the restart gate.
    early_reads: Vec<OpId>,
}

/// What a process begins with.
pub(crate) struct BootState<P: Consensus> {
    pub(crate) id: NodeId,
    pub(crate) number: u64,
    pub(crate) config: P::Config,
    pub(crate) log: Log<SimDisk>,
    pub(crate) disk: SimDisk,
    pub(crate) engine: MemEngine,
    pub(crate) kv: Kv,
    pub(crate) recovered: consensus::Recovered<P>,
    pub(crate) submitter: Submitter,
    pub(crate) wall_skew_ms: i64,
    pub(crate) drift_ppm: i64,
    pub(crate) mutation: Mutation,
    pub(crate) buggify: Buggify,
    pub(crate) armed: Option<CrashPoint>,
}

/// How late a starved thread may be.
const LATE: Duration = Duration::from_millis(5);
/// How long a connection that broke is gone, about: `PAUSE_MIN` of the real one. A leader sends everything again after that; if
/// this could break it at once, there would be no end.
const RECONNECT: Duration = Duration::from_millis(20);
/// The Unix time, in milliseconds, at which runs begin.
const EPOCH_MS: i64 = 1_700_000_000_000;

impl<P: Consensus> Process<P> {
    /// Recovers a replica and carries out its first actions.
    pub(crate) fn begin(boot: BootState<P>, shared: &mut Shared) -> (Process<P>, Result<(), Stop>) {
        let clock = Clock::start(shared.now(), boot.drift_ppm);
        let now = now(clock, shared.now(), boot.wall_skew_ms);
        let seed = random::rng(shared.seed, Purpose::Node, [boot.id.0, boot.number, 0]).next_u64();
        let mut out = Out::default();
        let committed = boot.recovered.applied.0;
        let inspector = shared.trace_state.then(|| ReplicaInspector::new(&boot.recovered, describe_kv));
        let core = P::recover(boot.config, seed, boot.recovered, now, &mut out);
        let mut process = Process {
            id: boot.id,
            number: boot.number,
            core,
            kv: boot.kv,
            clock,
            wall_skew_ms: boot.wall_skew_ms,
            submitter: boot.submitter,
            restart_gate: RestartGate::default(),
            gates: GateQueue::default(),
            mutation: boot.mutation,
            buggify: boot.buggify,
            reconnects_at: Time(0),
            inbox: VecDeque::new(),
            batch_due: false,
            timer_at: None,
            inspector,
            cause: Stamp::NONE,
            armed: boot.armed,
            extra_sync: Duration::ZERO,
            extra_apply: Duration::ZERO,
            extra_step: Duration::ZERO,
            engine: boot.engine,
            log: boot.log,
            disk: boot.disk,
            disk_queue: VecDeque::new(),
            disk_busy: Vec::new(),
            scrub_next: ScrubCursor::default(),
            jobs: VecDeque::new(),
            applying: false,
            committed,
            checkpoint_wanted: None,
            transfers: BTreeMap::new(),
            staged: Vec::new(),
            tickets: BTreeMap::new(),
            reads: Vec::new(),
            early_reads: Vec::new(),
        };
        let began = process.begin_actions(out, shared);
        (process, began)
    }

    fn begin_actions(&mut self, out: Out<P>, shared: &mut Shared) -> Result<(), Stop> {
        self.act(out.actions, shared)?;
        self.crash_point(CrashPoint::Recovery)?;
        shared.stepped = Some(self.id);
        Ok(())
    }

    /// Does what has come due.
    pub(crate) fn work(&mut self, work: Work, shared: &mut Shared) -> Result<(), Stop> {
        match work {
            Work::Batch => self.batch(shared),
            Work::Timer { at } if self.timer_at == Some(at) => {
                self.timer_at = None;
                self.batch(shared)
            }
            Work::Timer { .. } => Ok(()),
            Work::Disk => self.disk_done(shared),
            Work::Apply => self.apply_done(shared),
            Work::Die { .. } if self.armed.is_some() => Err(Stop::Crash("patience")),
            Work::Die { .. } => Ok(()),
        }
    }

    /// Takes a message from the network.
    ///
    /// # Errors
    /// If it cannot be decoded, which only our own encoder could be to blame for.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        bytes: Bytes,
        cause: Stamp,
        shared: &mut Shared,
    ) -> Result<(), Stop> {
        let message = match P::Message::from_bytes(bytes) {
            Ok(message) => message,
            Err(_) if shared.twins.is_byzantine(from) => return Ok(()),
            Err(error) => return Err(Stop::broken("messages can be decoded", error.to_string())),
        };
        self.cause = cause;
        self.take(Incoming::Input(Input::Recv { from, message }), shared);
        Ok(())
    }

    /// Puts something into the inbox.
    pub(crate) fn take(&mut self, incoming: Incoming<P>, shared: &mut Shared) {
        self.inbox.push_back(incoming);
        self.wake(shared);
    }

    /// Changes the wall clock.
    pub(crate) fn skew(&mut self, wall_skew_ms: i64) {
        self.wall_skew_ms = wall_skew_ms;
    }

    /// Changes the speed of the monotonic clock.
    pub(crate) fn drift(&mut self, drift_ppm: i64, shared: &mut Shared) {
        self.clock.set_drift(shared.now(), drift_ppm);
        self.timer_at = None;
        self.set_timer(shared);
    }

    /// Moves the monotonic clock ahead to the core's next timeout.
    pub(crate) fn force_timeout(&mut self, shared: &mut Shared) {
        let Some(deadline) = self.core.deadline() else { return };
        self.clock.advance_to(shared.now(), deadline);
        self.timer_at = None;
        self.set_timer(shared);
    }

    /// What has come in and is not finished.
    pub(crate) fn backlog(&self) -> Backlog {
        Backlog {
            writes: self.submitter.writes_outstanding() as u64,
            reads: self.reads.len() as u64,
            jobs: self.jobs.len() as u64,
            disk: (self.disk_queue.len() + self.disk_busy.len()) as u64,
        }
    }

    fn request(&mut self, request: Request, shared: &mut Shared) {
        self.take(Incoming::Input(Input::Request(request)), shared);
    }

    /// Sees to it that a batch follows.
    pub(crate) fn wake(&mut self, shared: &mut Shared) {
        if !self.batch_due {
            self.batch_due = true;
            let step = shared.setup.pace.step;
            let mut after = self.latency(step, 0, shared) + self.extra_step;
            if buggify!(self.buggify, "driver.batch.late") {
                after += LATE;
            }
            self.later(after, Work::Batch, shared);
        }
    }

    fn later(&self, after: Duration, work: Work, shared: &mut Shared) {
        let at = shared.now() + after;
        shared.queue.at(at, Event::Work { node: self.id, boot: self.number, work });
    }

    fn latency(&self, range: (Duration, Duration), kind: u64, shared: &Shared) -> Duration {
        let mut rng = random::rng(shared.seed, Purpose::Latency, [self.id.0, shared.now().0, kind]);
        Duration::from_nanos(rng.between(range.0.as_nanos() as u64, range.1.as_nanos() as u64))
    }

    fn now(&self, shared: &Shared) -> Now {
        now(self.clock, shared.now(), self.wall_skew_ms)
    }

    /// One batch: `step*`, then `flush`.
    fn batch(&mut self, shared: &mut Shared) -> Result<(), Stop> {
        self.batch_due = false;
        let now = self.now(shared);
        let mut out = Out::default();
        let mut outcomes = Vec::new();
        for incoming in self.take_inbox(shared) {
            match incoming {
                Incoming::Input(input) => self.core.step(now, input, &mut out),
                Incoming::Ask(op) => self.ask(op, now.mono, shared)?,
                Incoming::AdminRequest(errand) => self.run_errand(errand, now.mono, shared),
                Incoming::Proposal(bytes) => self.propose(bytes, now.mono, shared),
            }
        }
        let is_due = self.core.deadline().is_some_and(|deadline| deadline <= now.mono);
        if is_due || buggify!(self.buggify, "driver.batch.timer_unasked") {
            self.core.step(now, Input::Timer, &mut out);
        }
        self.submitter.timer(now.mono, &mut outcomes);
        if !self.restart_gate.is_open() {
            self.restart_gate.poll(now.mono, self.core.status().leader.is_some(), &mut self.submitter);
        }
        for request in self.submitter.poll(now.mono) {
            self.core.step(now, Input::Request(request), &mut out);
        }
        self.core.flush(now, &mut out);
        self.settle(outcomes, shared)?;
        self.act(out.actions, shared)?;
        shared.stepped = Some(self.id);
        Ok(())
    }

    /// What the next batch takes: everything, as a rule, in the order in which it came.
    fn take_inbox(&mut self, shared: &mut Shared) -> VecDeque<Incoming<P>> {
        let mut inbox = std::mem::take(&mut self.inbox);
        if buggify!(self.buggify, "driver.batch.messages_last") {
            let is_message = |it: &Incoming<P>| matches!(it, Incoming::Input(Input::Recv { .. }));
            inbox.make_contiguous().sort_by_key(is_message);
        }
        if inbox.len() > 1 && buggify!(self.buggify, "driver.batch.one_input") {
            self.inbox = inbox.split_off(1);
            self.wake(shared);
        }
        inbox
    }

    /// Carries out the actions of a batch, in order.
    fn act(&mut self, actions: Vec<Action<P>>, shared: &mut Shared) -> Result<(), Stop> {
        let half = actions.len() / 2;
        for (number, action) in actions.into_iter().enumerate() {
            if number >= half && number > 0 {
                self.crash_point(CrashPoint::Send)?;
            }
            match action {
                Action::Persist { seq, ops } => {
                    if let Some(inspector) = &mut self.inspector {
                        inspector.persist(&ops);
                    }
                    let ops = ops.iter().map(disk::encode::<P>).collect();
                    self.disk_queue.push_back(DiskJob::Write { seq, ops });
                }
                Action::ReadLog { first, last, bytes_max } => {
                    self.disk_queue.push_back(DiskJob::Read { first, last, bytes_max });
                }
                Action::Send { to, message, after, lane } => {
                    let text = describe(&message, shared);
                    let held =
                        Held::Send { to, lane, bytes: disk::bytes_of(&message), text, cause: self.cause };
                    self.admit(self.mutation.send_gate(after), held, shared)?;
                }
                Action::Event { event, after } => {
                    self.admit(self.mutation.event_gate(after), Held::Event(event), shared)?;
                }
            }
        }
        self.start_disk(shared)
    }

    /// Lets something through its gate, or keeps it there.
    fn admit(&mut self, after: WriteSeq, held: Held<P>, shared: &mut Shared) -> Result<(), Stop> {
        match self.gates.admit(after, held) {
            Some(free) => self.release(free, shared),
            None => Ok(()),
        }
    }

    fn release(&mut self, free: Held<P>, shared: &mut Shared) -> Result<(), Stop> {
        match free {
            Held::Send { to, lane, bytes, text, cause } => {
                for node in to.nodes() {
                    self.send(*node, lane, &bytes, &text, cause, shared);
                }
                Ok(())
            }
            Held::Event(event) => self.event(event, shared),
        }
    }

    fn send(&mut self, to: NodeId, lane: Lane, bytes: &Bytes, text: &str, cause: Stamp, shared: &mut Shared) {
        if buggify!(self.buggify, "driver.send.not") {
            return;
        }
        shared.send(self.id, to, lane, bytes.clone(), text, cause);
        if buggify!(self.buggify, "driver.send.twice") {
            shared.send(self.id, to, lane, bytes.clone(), text, cause);
        }
        if self.reconnects_at <= shared.now() && buggify!(self.buggify, "driver.send.connection_breaks") {
            self.reconnects_at = shared.now() + RECONNECT;
            self.take(Incoming::Input(Input::Unreachable { peer: to }), shared);
        }
    }

    /// Ends a step: checks the core's invariants, shows its status to the oracle, and only then sets the timer,
    /// because a twin that fails the check is crashed instead.
    pub(crate) fn finish_step(&mut self, shared: &mut Shared) -> Result<(), Stop> {
        self.inspect(shared);
        let checked = self.core.check_all_invariants();
        checked.map_err(|broken| Stop::broken("invariant of the core", broken.to_string()))?;
        shared.oracle.observe(self.id, &self.core.status())?;
        shared.oracle.runs_on(self.id, self.core.incarnation());
        if self.core.is_bootstrapped() {
            shared.oracle.memberships.knows_bootstrapped(self.id);
        }
        self.set_timer(shared);
        Ok(())
    }

    fn inspect(&mut self, shared: &mut Shared) {
        let Some(inspector) = &mut self.inspector else { return };
        for (kind, details) in inspector.observe(&self.core, |due| self.clock.when(due)) {
            shared.record(self.id, Stamp::NONE, kind, || details);
        }
    }

    fn set_timer(&mut self, shared: &mut Shared) {
        let deadlines = [self.core.deadline(), self.submitter.deadline(), self.restart_gate.deadline()];
        let Some(next) = deadlines.into_iter().flatten().min() else { return };
        let mut at = self.clock.when(next).max(shared.now());
        if buggify!(self.buggify, "driver.timer.late") {
            at = at + LATE;
        }
        if self.timer_at.is_none_or(|set| at < set) {
            self.timer_at = Some(at);
            let work = Work::Timer { at };
            shared.queue.at(at, Event::Work { node: self.id, boot: self.number, work });
        }
    }

    /// Dies here if that is where this process is to end.
    fn crash_point(&mut self, point: CrashPoint) -> Result<(), Stop> {
        if self.armed == Some(point) { Err(Stop::Crash("crash point")) } else { Ok(()) }
    }
}

fn now(clock: Clock, now: Time, wall_skew_ms: i64) -> Now {
    let wall = WallTime(EPOCH_MS + (now.0 / 1_000_000) as i64 + wall_skew_ms);
    Now { mono: clock.mono(now), wall }
}

/// A message as the trace shows it; nothing if there is none.
fn describe(message: &impl std::fmt::Debug, shared: &Shared) -> String {
    if shared.recorder.is_on() { format!("{message:?}") } else { String::new() }
}

/// How a role or another short word shows in a trace.
fn word(value: &impl std::fmt::Debug) -> Details {
    Details::named(format!("{value:?}").to_lowercase())
}

/// The kind of a trace event that says what a replica executed.
const APPLY: Kind = Kind::Apply;
