//! A replica's *turn*: one thread steps a batch of inputs, flushes once, sends, hands the log its writes, applies and answers.
//!
//! ```text
//!   take everything ──▶ step each ──▶ poll submitter ──▶ flush ──▶ check ──▶ send ──▶ to the log ──▶ apply ──▶ answer
//!                                          ▲                                  │ a new leader, say      │ may take long
//!                                          └──────────────────────────────────┘                        └──▶ a pool
//! ```
//!
//! The turn applies only work that is known to be short, and [lends the machine](crate::loan) for the rest. It never waits for a sync. So a
//! vote or a renewal waits for neither.
//!
//! A sender that finds it idle runs the batch itself ([`crate::combining_lock`]). Clients' writes come in [rounds](crate::open_round). While
//! an entry is uncommitted, a leader lets the rounds of all members gather for the next one, by the same rule. Commit notices may wait for
//! that entry too ([`crate::commit_notices`]).
//!
//! Most batches of steady replication need no flush ([`batches`]).
//!
//! The core sees nothing but `Input`s, the clocks and its seed.
//!
//! Invariants:
//! - `CheckBeforeOutput`: the core's invariants are checked after each flush, before that flush's outputs or its read lease leave.
//! - `DispatchOrder`: a batch that has new entries sends them and starts their sync before it applies earlier ones, so that the two
//!   overlap. Any other batch applies first, because clients wait for that.
//! - `ApplyQueueOrder`: the machine gets items in the order in which the core emitted them, so an item also waits for the gates of
//!   all earlier ones.
//! - `OneAnswerPerRequest`: every client request gets exactly one answer, even when the node stops.
//! - `TimerWritesInOwnEpoch`: a timer's command is proposed only while the core leads, in the epoch in which the timer fired, because
//!   another leader may have renewed a lease. One that is already appended may still commit; the next leader sees it before it renews.
//! - `ClientsBeforePeers`: a leader that is about to answer its own clients does so before it sends its peers the commit slot. Its bulk
//!   frames leave at the end of the turn, or of the next one if this thread applies after the turn. Control frames never wait.
//! - `NoRetryWithoutClient`: a command whose client has left is not retried, because it could overwrite what that client has since
//!   written through another member. A command of several clients is [withdrawn](crate::merged) when one of them has left.
//!   After a [pause](crate::pause), nothing is sent until the ports have had time to notice who has left.

mod batches;
mod clock_wait;
mod commit_times;
mod log_cache;
mod memory_log;
mod notices;
mod outputs;
mod positions;
mod questions;
mod queueing;
mod requests;
#[cfg(test)]
pub(crate) mod tests;
mod unapplied;
mod waiting_log;
mod write_memory;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consensus::{
    Action, Event, GateQueue, Input, Membership, Out, Outcome, Request, RestartGate, Role, Standing, Status,
    Submitter, Waiting, WriteSeq,
};
use sim_hooks::{planted, reached};
use tokio::sync::oneshot;
use transport::{Outbox, Peers};
use types::{Epoch, Now, Slot, Time};
use write_queue::{RoundRule, WriteQueue};

use self::clock_wait::ClockWait;
use self::commit_times::CommitTimes;
use self::log_cache::LogCache;
pub(crate) use self::memory_log::MemoryLog;
pub(crate) use self::queueing::Congestion;
use self::queueing::Queued;
use self::requests::Write;
use self::unapplied::Unapplied;
use self::waiting_log::WaitingLog;
use self::write_memory::WriteMemory;
use crate::cluster_time::WallClock;
use crate::commit_notices::CommitNotices;
use crate::driven::Driven;
use crate::inputs::{
    AppliedReport, ApplyInput, CommandOutcome, CoreInput, DiskInput, Mailboxes, OwnOutcome, WriteReply,
};
use crate::instants::Instants;
use crate::loan::Lender;
use crate::mailbox::Runner;
use crate::open_round::OpenRound;
use crate::pause::Settling;
use crate::replies::ProposeError;
use crate::shared::Shared;
use crate::shares::replication_share_of;
use crate::waiters::{Ended, ReadReply, Waiters};

/// The core thread's state.
pub(crate) struct CoreThread<P: Driven> {
    core: P,
    out: Out<P>,
    /// Whether an input since the last flush has given the next one something to do.
    needs_flush: bool,
    heartbeat_interval: Duration,
    instants: Instants,
    wall: WallClock,
    submitter: Submitter,
    /// Client writes that wait for room in the log.
    queue: WriteQueue<Queued>,
    write_memory: WriteMemory,
    /// Where the next writes of this member's clients wait.
    open_round: Arc<OpenRound>,
    /// Whether a write has ended in the current batch, so that the open round may be due.
    has_answered: bool,
    /// Client writes that have not been passed to the submitter yet.
    admitted: Vec<Write>,
    /// Writes from followers that have not been passed to the core yet.
    forwarded: Vec<Input<P>>,
    /// Decides when `admitted` and `forwarded` go on.
    next_entry: RoundRule,
    /// The slot whose commit `next_entry` waits for.
    appended: Slot,
    commit_notices: CommitNotices,
    /// The notices that wait for the next entry.
    held_notices: Vec<Action<P>>,
    /// Until when a cut delays new writes.
    held_until: Option<Time>,
    settling: Settling,
    clock_wait: ClockWait,
    waiters: Waiters,
    outcomes: Vec<Outcome>,
    /// Events that wait for a write.
    gated: GateQueue<Event>,
    outbox: Outbox,
    peers: Arc<Peers>,
    mailboxes: Mailboxes<P>,
    shared: Arc<Shared>,
    /// Items for the machine that wait for a write, and the latest write that any item has waited for (`ApplyQueueOrder`).
    apply_gated: GateQueue<ApplyInput>,
    apply_gate: WriteSeq,
    commit_times: CommitTimes,
    unapplied: Unapplied,
    log_cache: LogCache,
    /// Takes the place of the disk thread, if the replica has no disk.
    memory_log: Option<MemoryLog<P>>,
    /// The last applied slot.
    applied: Slot,
    /// Bytes of entries that were passed to the lender and are not applied yet.
    applying_bytes: u64,
    applying_paused: bool,
    /// The encoded command that publishes this member's name and URLs; `None` if the machine stores none.
    publication: Option<Bytes>,
    lender: Lender,
    lease_reads: bool,
    /// Until the core has been told it.
    quiesce_after: Option<Duration>,
    is_started: bool,
    /// When to propose the publication next; `None` while it is in flight, and once it is applied.
    publish_at: Option<Time>,
    is_published: bool,
    restart_gate: RestartGate,
    /// `None` once the member serves clients.
    waiting_log: Option<WaitingLog>,
    /// Set while the node stops: new requests are refused.
    draining: bool,
    /// Notified when the last outstanding write has its outcome.
    drained: Option<oneshot::Sender<()>>,
    was_leading: bool,
    /// The end of the log when this member last became the leader. All entries of earlier leaders are at or below it.
    inherited: Slot,
    /// What the peers were last told that this replica holds.
    reported_position: Slot,
    was_role: Role,
    /// Whether the last membership had a voter whose disk was not pinned yet.
    was_bootstrapping: bool,
    /// Work for the log and the machine, collected over a batch.
    disk: Vec<DiskInput<P>>,
    apply: Vec<ApplyInput>,
    /// Empty between batches; kept to reuse its allocation.
    inputs: Vec<CoreInput<P>>,
    /// Likewise.
    reports: Vec<AppliedReport>,
    /// Who runs the current turn.
    runner: Runner,
}

/// Bytes of entries that may wait to be applied before peers' bulk connections are paused, and when to resume.
const APPLYING_BYTES_MAX: u64 = 32 << 20;
const APPLYING_BYTES_RESUME: u64 = 8 << 20;

/// How long one attempt to publish may take, and the pause after a failed one.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
const PUBLISH_PAUSE: Duration = Duration::from_millis(100);

/// What a core thread starts from.
pub(crate) struct CoreStart<P: Driven> {
    pub(crate) core: P,
    /// The outputs of recovery, which the first batch dispatches.
    pub(crate) out: Out<P>,
    /// How often the leader sends heartbeats.
    pub(crate) heartbeat_interval: Duration,
    pub(crate) submitter: Submitter,
    pub(crate) open_round: Arc<OpenRound>,
    pub(crate) outbox: Outbox,
    pub(crate) peers: Arc<Peers>,
    pub(crate) mailboxes: Mailboxes<P>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) publication: Option<Bytes>,
    pub(crate) lender: Lender,
    pub(crate) lease_reads: bool,
    /// Takes effect once the group uses the shared connections.
    pub(crate) quiesce_after: Option<Duration>,
    pub(crate) memory_log: Option<MemoryLog<P>>,
}

impl<P: Driven> CoreThread<P> {
    pub(crate) fn new(start: CoreStart<P>) -> CoreThread<P> {
        let applied = start.core.status().applied;
        let now = start.shared.clock.mono();
        let waiting_log = Some(WaitingLog::new(now));
        CoreThread {
            core: start.core,
            out: start.out,
            needs_flush: true,
            heartbeat_interval: start.heartbeat_interval,
            instants: Instants::read(start.shared.clock),
            wall: WallClock::default(),
            submitter: start.submitter,
            queue: queueing::new_queue(),
            write_memory: WriteMemory::new(),
            open_round: start.open_round,
            has_answered: false,
            admitted: Vec::new(),
            forwarded: Vec::new(),
            next_entry: RoundRule::default(),
            appended: Slot::ZERO,
            commit_notices: CommitNotices::default(),
            held_notices: Vec::new(),
            held_until: None,
            settling: Settling::default(),
            clock_wait: ClockWait::default(),
            waiters: Waiters::default(),
            outcomes: Vec::new(),
            gated: GateQueue::default(),
            outbox: start.outbox,
            peers: start.peers,
            mailboxes: start.mailboxes,
            shared: start.shared,
            apply_gated: GateQueue::default(),
            apply_gate: WriteSeq::NONE,
            commit_times: CommitTimes::default(),
            unapplied: Unapplied::default(),
            log_cache: LogCache::new(now, LogCache::share()),
            memory_log: start.memory_log,
            applied,
            applying_bytes: 0,
            applying_paused: false,
            publish_at: start.publication.is_some().then_some(Time(0)),
            is_published: start.publication.is_none(),
            publication: start.publication,
            lender: start.lender,
            lease_reads: start.lease_reads,
            quiesce_after: start.quiesce_after,
            is_started: false,
            restart_gate: RestartGate::default(),
            waiting_log,
            draining: false,
            drained: None,
            was_leading: false,
            inherited: Slot::ZERO,
            reported_position: Slot::ZERO,
            was_role: Role::Follower,
            was_bootstrapping: false,
            disk: Vec::new(),
            apply: Vec::new(),
            inputs: Vec::new(),
            reports: Vec::new(),
            runner: Runner::Sender,
        }
    }

    fn timers(&mut self, now: Now) {
        // Only the shared connections report a dead leader to a quiescent follower.
        if let Some(after) = self.quiesce_after.take_if(|_| self.peers.is_sharing()) {
            self.step(now, Input::Request(Request::QuiesceAfter(after)));
        }
        if let Some(deadline) = self.core.deadline().filter(|deadline| *deadline <= now.mono) {
            if self.was_leading && now.mono.since(deadline) > self.heartbeat_interval {
                self.shared.metrics.heartbeats_late.add(1);
            }
            self.share_positions();
            self.step(now, Input::Timer);
        }
        if self.submitter.deadline().is_some_and(|deadline| deadline <= now.mono) {
            self.abandon_unwanted_writes();
        }
        self.submitter.timer(now.mono, &mut self.outcomes);
        if self.waiters.has_awaiting_apply() {
            self.answer_early(now);
            self.waiters.expire(now.mono, &self.peers, &self.shared.metrics);
        }
        if self.log_cache.poll_release(now.mono) {
            self.step(now, Input::Request(Request::ReleaseCache));
            self.shorten_memory_log();
        }
        if self.publish_at.is_some_and(|at| at <= now.mono)
            && let Some(publication) = self.publication.clone()
        {
            self.publish_at = None;
            self.write(now, publication, PUBLISH_TIMEOUT, WriteReply::Publication);
        }
    }

    fn input(&mut self, now: Now, input: CoreInput<P>) {
        match input {
            CoreInput::Recv { from, message } => self.step(now, Input::Recv { from, message }),
            CoreInput::Forwarded { .. } if self.settling.is_active() && Self::MAY_DROP_FORWARDED => {
                reached!("a leader drops a forwarded command after a pause");
            }
            CoreInput::Forwarded { from, message, bytes } => {
                // Its requests wait at the follower, and count there.
                self.next_entry.add(now.mono, 0, bytes);
                self.commit_notices.forwarded();
                self.forwarded.push(Input::Recv { from, message });
            }
            CoreInput::Client(input) => self.client(now, input),
            CoreInput::Asked(ask) => self.question(now, ask),
            CoreInput::Durable { upto } => self.on_durable(now, upto),
            CoreInput::LogRead { first, records } => self.step(now, Input::LogRead { first, records }),
            CoreInput::Unreachable { peer } => self.step(now, Input::Unreachable { peer }),
            CoreInput::Applied(report) => self.on_applied(now, report),
            CoreInput::Returned(upkeep) => self.lender.handle_returned(upkeep),
            CoreInput::Visit { slot, visit } => self.apply.push(ApplyInput::Visit { slot, visit }),
            CoreInput::Reply(request) => self.step(now, Input::Request(request)),
        }
    }

    fn step(&mut self, now: Now, input: Input<P>) {
        self.needs_flush = self.needs_flush || self.core.needs_flush_after(&input);
        self.core.step(now, input, &mut self.out);
    }

    fn on_durable(&mut self, now: Now, upto: WriteSeq) {
        self.apply.extend(self.apply_gated.open(upto));
        self.step(now, Input::Durable { upto });
        let open: Vec<Event> = self.gated.open(upto).collect();
        open.iter().for_each(|event| self.event(event));
    }

    fn on_applied(&mut self, now: Now, report: AppliedReport) {
        self.applying_bytes = self.applying_bytes.saturating_sub(report.bytes);
        if self.applying_paused && self.applying_bytes <= replication_share_of(APPLYING_BYTES_RESUME) {
            self.applying_paused = false;
            self.mailboxes.core.pause(false);
        }
        self.applied = self.applied.max(report.upto);
        self.restart_gate.handle_applied(self.applied);
        self.step(now, Input::Request(Request::Applied { upto: report.upto }));
        if !report.own.is_empty() {
            for outcome in report.own {
                self.own_outcome(now, outcome);
            }
            if self.queue.is_engaged() {
                self.queue.handle_applied(now.mono.since(self.commit_times.oldest().unwrap_or(now.mono)));
            }
        }
        self.commit_times.forget(report.upto);
        self.unapplied.forget(report.upto);
        // A log in memory holds the same entries as the cache, and has a budget of its own.
        self.log_cache.applied(
            now.mono,
            report.bytes,
            LogCache::share().filter(|_| self.memory_log.is_none()),
        );
        if report.skipped {
            reached!("a checkpoint is installed while writes wait", if self.waiters.writes() > 0);
            self.submitter.skipped_entries(&mut self.outcomes);
        }
        if self.waiters.has_awaiting_apply() {
            for reply in self.waiters.reached(self.applied) {
                self.serve_read(reply);
            }
        }
    }

    fn own_outcome(&mut self, now: Now, outcome: OwnOutcome) {
        let OwnOutcome { session, number, outcome } = outcome;
        let answer = match outcome {
            CommandOutcome::SessionMissing => return self.submitter.session_missing(session),
            CommandOutcome::SessionOpened => {
                self.submitter.executed(session, 0);
                return;
            }
            CommandOutcome::Done(mut applied) => {
                let (clock, timing) = (self.shared.clock, &mut applied.timing);
                timing.slot = applied.slot.0;
                timing.committed = clock.tick(self.commit_times.of(applied.slot).unwrap_or(now.mono));
                timing.applied = clock.tick(now.mono);
                Ok(applied)
            }
            // It was executed before, and that reply is no longer available.
            CommandOutcome::Duplicate => Err(ProposeError::Unknown),
        };
        if let Some(ticket) = self.submitter.executed(session, number) {
            let ended = self.waiters.applied(ticket, answer);
            self.ended(now, ended);
        }
    }

    fn serve_read(&mut self, reply: ReadReply) {
        match reply {
            ReadReply::Client(reply) => drop(reply.send(Ok(()))), // the client may have left
            ReadReply::Question(ask, _) => self.answer(ask),
            ReadReply::AdminRequest(reply) => drop(reply.send(Ok(()))), // likewise
        }
    }

    fn ended(&mut self, now: Now, ended: Ended) {
        match ended {
            Ended::Answered => self.has_answered = true,
            Ended::PublicationFailed => self.publish_at = Some(now.mono + PUBLISH_PAUSE),
            Ended::Published => self.is_published = true,
        }
    }

    /// Abandons the writes that timers proposed in an epoch that this node no longer leads (`TimerWritesInOwnEpoch`). It asks the core,
    /// because the timers and `was_leading` both learn of lost leadership later.
    fn abandon_timer_writes(&mut self) {
        if !self.waiters.has_timer_writes() {
            return;
        }
        let Status { role, epoch, .. } = self.core.status();
        for ticket in self.waiters.forget_timer_writes((role == Role::Leader).then_some(epoch)) {
            reached!("a deposed leader abandons the write of a timer");
            self.submitter.abandon(ticket);
        }
    }

    fn event(&mut self, event: &Event) {
        self.submitter.event(event, &mut self.outcomes);
        match event {
            Event::Leadership { role, epoch, .. } => self.on_leadership(*role, *epoch),
            Event::MembershipChanged { membership, .. } => self.on_membership(membership),
            _ => {}
        }
    }

    fn on_membership(&mut self, membership: &Membership) {
        let is_bootstrapping = !membership.is_pinned();
        if is_bootstrapping != self.was_bootstrapping {
            self.was_bootstrapping = is_bootstrapping;
            if self.shared.keyspace.is_some() {
                tracing::debug!(
                    keyspace = self.shared.keyspace,
                    is_bootstrapping,
                    "a new group needs all of its initial members"
                );
            } else if is_bootstrapping {
                let initial_members: Vec<u64> = membership.voters().map(|node| node.0).collect();
                tracing::warn!(
                    ?initial_members,
                    "the cluster is new: nothing is committed until all initial members are connected"
                );
            } else {
                tracing::info!("all initial members are connected");
            }
        }
        let is_learner = membership.standing(self.shared.id) == Some(Standing::Learner);
        self.shared.is_learner.store(is_learner, Ordering::Relaxed);
        self.peers.put_in_force(membership);
        self.log_cache.set_alone(membership.voters().chain(membership.learners()).eq([self.shared.id]));
    }

    fn on_leadership(&mut self, role: Role, epoch: Epoch) {
        self.abandon_unwanted_writes();
        let is_expected = self.memory_log.is_some()
            || self.shared.is_after_power_cut
            || self.shared.has_old_disk.load(Ordering::Relaxed);
        if role == Role::Recovering && self.was_role != role && !is_expected {
            tracing::warn!(
                keyspace = self.shared.keyspace,
                "this member does not vote: its disk has lost something, or is not the one that it joined with; if \
                 this does not pass, replace it (`althing members remove`, then `add`)"
            );
        }
        self.was_role = role;
        let leading = role == Role::Leader;
        if leading == self.was_leading {
            return;
        }
        self.was_leading = leading;
        self.inherited = self.core.status().last;
        self.apply.push(ApplyInput::Leading(leading.then_some(epoch)));
    }

    fn finish_outcomes(&mut self, now: Now) {
        let mut outcomes = std::mem::take(&mut self.outcomes);
        for outcome in outcomes.drain(..) {
            self.restart_gate.handle_outcome(now.mono, &outcome, self.applied);
            let (ticket, refusal) = match outcome {
                Outcome::ReadAt { ticket, at } => {
                    self.confirm_early_answer(ticket);
                    if let Some(reply) = self.waiters.set_read_index(ticket, at, self.applied) {
                        self.serve_read(reply);
                    }
                    continue;
                }
                Outcome::Done { ticket, at } => {
                    if let Some(reply) = self.waiters.done(ticket, at, self.applied) {
                        self.serve_read(reply);
                    }
                    continue;
                }
                Outcome::Refused { ticket, refusal } => (ticket, Some(refusal)),
                Outcome::Unknown { ticket } => (ticket, None),
            };
            let ended = self.waiters.failed(ticket, refusal, &self.peers, &self.shared.metrics);
            self.ended(now, ended);
        }
        self.outcomes = outcomes;
    }

    /// Publishes what the member waits for before it serves: the restart gate, and its publication, so that no member list lacks its
    /// client URLs.
    fn publish_readiness(&mut self, now: Time) {
        let Some(log) = &mut self.waiting_log else { return };
        let has_leader = self.shared.leader.borrow().is_some();
        let unpublished = (!self.is_published).then(|| Waiting::for_quorum(has_leader));
        let waiting = self.restart_gate.waiting(has_leader, self.applied).or(unpublished);
        planted!(OldStateAfterRestart => let waiting = waiting.filter(|_| self.shared.keyspace.is_some()));
        self.shared.waiting.send_if_modified(|known| std::mem::replace(known, waiting) != waiting);
        match waiting {
            Some(waiting) => log.report(now, waiting, self.shared.keyspace.as_deref()),
            None => self.waiting_log = None,
        }
    }

    fn publish_status(&self, status: Status) {
        let metrics = &self.shared.metrics;
        metrics.proposals_committed.set(status.committed.0);
        metrics.proposals_applied.set(status.applied.0);
        metrics.proposals_pending.set(self.writes() as u64);
        let mut published = self.shared.status();
        let moved = (published.role, published.leader) != (status.role, status.leader);
        let leader = status.leader;
        let leading = status.role == Role::Leader;
        *published = status;
        drop(published);
        if moved {
            self.shared.leadership(leader, leading);
        }
    }
}
