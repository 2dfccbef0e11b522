//! Drives one replica as the server does: outputs wait until their writes are durable, and syncing and applying take simulated time.

use std::time::Duration;

use consensus::{
    Action, CommittedEntry, Config, Consensus, Dest, Event, GateQueue, Input, Out, Outcome, Protocol,
    Request, Role, StoreOp, SubmitRequest, Submitter, SubmitterConfig, WriteSeq,
};
use event_schema::{Details, Kind};
use sim_inspector::ReplicaInspector;
use sim_kernel::random::{self, Purpose, pick_micros};
use state_machine::{Executed, LeaderTimers};
use types::{Epoch, NodeId, Rng, SessionId, Slot, Time, Wire};

use super::service::{Context, Message, MessageOf, Service, Timer};
use super::state::State;
use crate::environment::index;

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The durations that are drawn for a sync, and for the delay before committed entries are applied.
const SYNC_MICROS: [u64; 3] = [200, 1_000, 5_000];
const APPLY_MICROS: [u64; 4] = [10, 100, 2_000, 60_000];

/// Replicas' digests are compared at every slot that is a multiple of this.
const DIGEST_EVERY: u64 = 16;

type CoreMessage<S> = <<S as Service>::Core as Protocol>::Message;

pub(crate) struct Replica<S: Service> {
    pub core: S::Core,
    pub state: State<S::Machine>,
    pub timers: S::Timers,
    pub rng: Rng,
    pub is_leading: bool,
    out: Out<S::Core>,
    submitter: Submitter,
    outcomes: Vec<Outcome>,
    /// The messages and events that wait for a write to become durable.
    sends: GateQueue<(Dest, CoreMessage<S>)>,
    events: GateQueue<Event>,
    /// The latest write that an event for the state machine has waited for. Later ones wait for it too, to stay in order.
    machine_gate: WriteSeq,
    /// The queues of the disk and of the state machine. Each has a timer set while it is not empty.
    disk_jobs: Vec<DiskJob<S::Core>>,
    machine_jobs: Vec<Event>,
    /// The deadline of the current `Wake` timer. Timers cannot be cancelled, so those with another deadline are ignored.
    wakes_at: Option<Time>,
    /// The read point and ticket of each read that waits for the state machine.
    pending_reads: Vec<(Slot, u64)>,
    /// The tickets of the commands that the leader timers have proposed since the role last changed.
    timer_writes: Vec<u64>,
    inspector: Option<ReplicaInspector>,
}

enum DiskJob<C: Consensus> {
    Write(WriteSeq, Vec<StoreOp<C>>),
    Read(Slot, Slot),
}

impl<S: Service> Replica<S> {
    pub(super) fn boot(cx: &Context<'_, S>) -> Self {
        let mut rng = random::rng(cx.env.seed, Purpose::Node, [cx.id.0, cx.env.machine(cx.id).boots, 0]);
        let mut config = Config::new(cx.id, cx.env.nodes());
        (config.heartbeat_interval, config.election_timeout) = (HEARTBEAT_INTERVAL, ELECTION_TIMEOUT);
        (config.checkpoint_entries, config.retained_entries) = (30, 10);
        config.lease_drift_ppm = S::LEASE_DRIFT_PPM;
        config.lease_serves_followers = S::LEASE_DRIFT_PPM.is_some();
        #[cfg(development)]
        if let Some(crate::Planted::Replica(bug)) = cx.options.planted {
            config.planted = Some(bug.id());
        }
        let (state, mut out) = (State::restore(S::machine(cx.options), &cx.disk.checkpoint), Out::default());
        let recovered = cx.disk.log.recovered(state.applied(), state.membership());
        Replica {
            inspector: cx.options.trace_state.then(|| ReplicaInspector::new(&recovered, S::describe)),
            core: S::Core::recover(config, rng.next_u64(), recovered, cx.now, &mut out),
            submitter: Submitter::new(SessionId::of(cx.id, rng.next_u64()), SubmitterConfig::default()),
            state,
            timers: S::Timers::default(),
            rng,
            is_leading: false,
            out,
            outcomes: Vec::new(),
            sends: GateQueue::default(),
            events: GateQueue::default(),
            machine_gate: WriteSeq::NONE,
            disk_jobs: Vec::new(),
            machine_jobs: Vec::new(),
            wakes_at: None,
            pending_reads: Vec::new(),
            timer_writes: Vec::new(),
        }
    }

    /// Submits a request, and returns the ticket with which [`Service::completed`] will be called.
    pub fn submit(&mut self, cx: &Context<'_, S>, request: SubmitRequest) -> u64 {
        self.submitter.submit(cx.now.mono, request, cx.now.mono + REQUEST_TIMEOUT)
    }

    /// As [`submit`](Replica::submit), for a command.
    pub fn propose(&mut self, cx: &Context<'_, S>, command: &impl Wire) -> u64 {
        self.submit(cx, SubmitRequest::Write(command.to_bytes()))
    }

    pub(super) fn receive(
        &mut self,
        service: &mut S,
        cx: &mut Context<'_, S>,
        from: NodeId,
        message: MessageOf<S>,
    ) {
        match message {
            Message::Core(message) => self.core.step(cx.now, Input::Recv { from, message }, &mut self.out),
            Message::Service(message) => service.receive(self, cx, from, message),
        }
        self.settle(service, cx);
    }

    pub(super) fn fire(&mut self, service: &mut S, cx: &mut Context<'_, S>, timer: Timer) {
        match timer {
            Timer::Wake(due) if self.wakes_at.take_if(|at| *at == due).is_none() => return,
            Timer::Wake(_) => self.wake(cx),
            Timer::Disk => self.run_disk(cx),
            Timer::Apply => self.run_machine(service, cx),
            Timer::Client => service.run_clients(self, cx),
        }
        self.settle(service, cx);
    }

    fn wake(&mut self, cx: &mut Context<'_, S>) {
        if self.core.deadline().is_some_and(|due| due <= cx.now.mono) {
            self.core.step(cx.now, Input::Timer, &mut self.out);
        }
        self.submitter.timer(cx.now.mono, &mut self.outcomes);
        if self.timers.deadline().is_some_and(|due| due <= cx.now.mono)
            && let Some(command) = self.timers.fire(cx.now, self.state.machine())
        {
            let ticket = self.propose(cx, &command);
            self.timer_writes.push(ticket);
        }
    }

    fn run_disk(&mut self, cx: &mut Context<'_, S>) {
        for job in std::mem::take(&mut self.disk_jobs) {
            let input = match job {
                DiskJob::Read(first, last) => {
                    Input::LogRead { first, records: cx.disk.log.read(first, last, u64::MAX) }
                }
                DiskJob::Write(upto, ops) => {
                    ops.into_iter().for_each(|op| cx.disk.log.write(op));
                    self.sends.open(upto).for_each(|(to, message)| send(cx, &to, &message));
                    let events: Vec<Event> = self.events.open(upto).collect();
                    events.into_iter().for_each(|event| self.on_event(cx, event));
                    Input::Durable { upto }
                }
            };
            self.core.step(cx.now, input, &mut self.out);
        }
    }

    fn run_machine(&mut self, service: &mut S, cx: &mut Context<'_, S>) {
        for event in std::mem::take(&mut self.machine_jobs) {
            if let Event::Committed { first, entries } = event {
                let applied_before = self.state.applied().0.next().above(first);
                entries
                    .into_iter()
                    .skip(applied_before as usize)
                    .for_each(|entry| self.apply(service, cx, entry));
            } else if let Some(answer) = self.state.handle(event, &mut cx.disk.checkpoint) {
                if matches!(answer, Request::CheckpointInstalled { installed: true, .. }) {
                    cx.env.statistics.increase("installs", 1);
                    self.submitter.skipped_entries(&mut self.outcomes);
                    self.restart_timers(cx);
                }
                self.core.step(cx.now, Input::Request(answer), &mut self.out);
            }
        }
        let (upto, _) = self.state.applied();
        cx.env.record(cx.id, Kind::Apply, || Details::none().field("upto", upto.0));
        self.core.step(cx.now, Input::Request(Request::Applied { upto }), &mut self.out);
    }

    fn apply(&mut self, service: &mut S, cx: &mut Context<'_, S>, entry: CommittedEntry) {
        let applied = self.state.apply(entry, S::wrong_time(cx));
        if self.is_leading {
            self.timers.observe(cx.now, self.state.machine(), &applied.output.changes);
        }
        for &Executed { session, number, outcome, .. } in &applied.output.executed {
            if outcome == state_machine::Outcome::SessionMissing {
                self.submitter.session_missing(session);
            } else if let Some(ticket) = self.submitter.executed(session, number) {
                service.completed(self, cx, ticket, outcome == state_machine::Outcome::Done);
            }
        }
        service.applied(self, cx, &applied);
        if applied.slot.0.is_multiple_of(DIGEST_EVERY) {
            cx.checks.compare_digest(applied.slot, self.state.digest());
        }
    }

    /// Ends a step: flushes the core, performs its actions, reports outcomes, and sets the next timer.
    pub(super) fn settle(&mut self, service: &mut S, cx: &mut Context<'_, S>) {
        loop {
            for request in self.submitter.poll(cx.now.mono) {
                self.core.step(cx.now, Input::Request(request), &mut self.out);
            }
            self.core.flush(cx.now, &mut self.out);
            if let Err(broken) = self.core.check_all_invariants() {
                broken.panic();
            }
            service.flushed(self, cx);
            std::mem::take(&mut self.out.actions).into_iter().for_each(|action| self.act(cx, action));
            self.finish_outcomes(service, cx);
            if !self.submitter.has_due() {
                break;
            }
        }
        self.inspect(cx);
        let due = [self.core.deadline(), self.submitter.deadline(), self.timers.deadline()]
            .into_iter()
            .flatten()
            .min();
        if let Some(due) = due.filter(|due| self.wakes_at.is_none_or(|at| *due < at)) {
            self.wakes_at = Some(due);
            let at = cx.env.clocks[index(cx.id)].mono.when(due).max(cx.env.now());
            cx.env.set_timer(cx.id, at, Timer::Wake(due));
        }
    }

    fn inspect(&mut self, cx: &mut Context<'_, S>) {
        let Some(inspector) = &mut self.inspector else { return };
        let clock = cx.env.clocks[index(cx.id)].mono;
        for (kind, details) in inspector.observe(&self.core, |due| clock.when(due)) {
            cx.env.record(cx.id, kind, || details);
        }
    }

    fn finish_outcomes(&mut self, service: &mut S, cx: &mut Context<'_, S>) {
        for outcome in std::mem::take(&mut self.outcomes) {
            match outcome {
                Outcome::ReadAt { ticket, at } => self.pending_reads.push((at, ticket)),
                Outcome::Done { ticket, .. } => service.completed(self, cx, ticket, true),
                Outcome::Refused { ticket, .. } | Outcome::Unknown { ticket } => {
                    service.completed(self, cx, ticket, false)
                }
            }
        }
        let (applied, _) = self.state.applied();
        let reached: Vec<_> = self.pending_reads.extract_if(.., |(at, _)| *at <= applied).collect();
        reached.into_iter().for_each(|(_, ticket)| service.completed(self, cx, ticket, true));
    }

    fn act(&mut self, cx: &mut Context<'_, S>, action: Action<S::Core>) {
        match action {
            Action::Persist { seq, ops } => {
                if let Some(inspector) = &mut self.inspector {
                    inspector.persist(&ops);
                }
                self.queue_disk_job(cx, DiskJob::Write(seq, ops));
            }
            Action::ReadLog { first, last, .. } => self.queue_disk_job(cx, DiskJob::Read(first, last)),
            Action::Send { to, message, after, .. } => {
                if let Some((to, message)) = self.sends.admit(after, (to, message)) {
                    send(cx, &to, &message);
                }
            }
            Action::Event { event, mut after } => {
                if is_for_machine(&event) {
                    self.machine_gate = self.machine_gate.max(after);
                    after = self.machine_gate;
                }
                if let Some(event) = self.events.admit(after, event) {
                    self.on_event(cx, event);
                }
            }
        }
    }

    fn queue_disk_job(&mut self, cx: &mut Context<'_, S>, job: DiskJob<S::Core>) {
        if self.disk_jobs.is_empty() {
            let takes = pick_micros(&mut self.rng, &SYNC_MICROS) + cx.env.machine(cx.id).sync_delay;
            cx.env.set_timer(cx.id, cx.env.now() + takes, Timer::Disk);
        }
        self.disk_jobs.push(job);
    }

    fn on_event(&mut self, cx: &mut Context<'_, S>, event: Event) {
        self.submitter.event(&event, &mut self.outcomes);
        if let Event::Leadership { role, epoch, .. } = event {
            self.change_role(cx, role, epoch);
        } else if is_for_machine(&event) {
            if self.machine_jobs.is_empty() {
                cx.env.set_timer(
                    cx.id,
                    cx.env.now() + pick_micros(&mut self.rng, &APPLY_MICROS),
                    Timer::Apply,
                );
            }
            self.machine_jobs.push(event);
        }
    }

    /// Abandons the commands that the leader timers proposed, because a deposed leader must not forward them to its successor.
    fn change_role(&mut self, cx: &mut Context<'_, S>, role: Role, epoch: Epoch) {
        cx.env.record(cx.id, Kind::Role, || {
            Details::named(format!("{role:?}").to_lowercase()).field("epoch", epoch.number)
        });
        self.is_leading = role == Role::Leader;
        self.timer_writes.drain(..).for_each(|ticket| self.submitter.abandon(ticket));
        self.restart_timers(cx);
    }

    fn restart_timers(&mut self, cx: &Context<'_, S>) {
        match self.is_leading {
            true => self.timers.lead(cx.now, self.state.machine()).expect("timers read nothing to start"),
            false => self.timers.follow(),
        }
    }
}

fn send<S: Service>(cx: &mut Context<'_, S>, to: &Dest, message: &CoreMessage<S>) {
    to.nodes().iter().for_each(|to| cx.env.send(cx.id, *to, Message::Core(message.clone())));
}

fn is_for_machine(event: &Event) -> bool {
    matches!(
        event,
        Event::Committed { .. }
            | Event::TakeCheckpoint { .. }
            | Event::ReadChunk { .. }
            | Event::CloseTransfer { .. }
            | Event::StageChunk { .. }
            | Event::InstallCheckpoint { .. }
    )
}
