//! The thread that owns the state machine: it applies entries in batches, with one commit each, and publishes the results.
//!
//! ```text
//!   [Committed 7-9, Committed 10, Leading, Question …] ──▶ apply 7-10 as one batch ──▶ timers, binding
//!                                                                │                       (first)
//!                                                                └──▶ AppliedReport ──▶ core ──▶ clients
//! ```
//!
//! - Y1  Entries are applied in slot order, each once; duplicates are skipped.
//! - Y2  The binding hears of a batch before any client gets a reply from it.
//! - Y3  The leader's timers propose commands, and never change the state themselves.
//! - Y4  A combiner with [`BlockingBudget::Medium`] applies only small commands: it does no maintenance and never waits for the engine.
//! - Y5  No combiner handles a checkpoint. A peer reader that installed one would read nothing for minutes; the leader would drop the
//!   log that it kept for this member, and would have to send the state again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use consensus::{CommittedEntry, Entry, EntryKind, FaultModel};
use disk::{OnDemandThread, StateEngine};
use spans::WriteTiming;
use state_machine::{
    Applier, Content, Executed, Fatal, LeaderTimers, Outcome, StateMachine, is_unknown_entry,
};
use transport::Peers;
use types::{Epoch, SessionId, Slot, Time};

use crate::binding::{Binding, encode_checked};
use crate::checkpoints::Checkpoints;
use crate::combining_lock::Worker;
use crate::errors::{NodeError, with_sources};
use crate::inline_apply::can_apply_inline;
use crate::inputs::{
    AppliedReport, ApplyInput, CommandOutcome, NOT_LEADER, OwnOutcome, Question, StatePort, WriteReply,
};
use crate::mailbox::{BlockingBudget, Mailbox};
use crate::member::{self, AppliedMembers};
use crate::metrics::SLOW_APPLY;
use crate::replies::Applied;
use crate::shared::Shared;
use crate::state_store::Checkpoint;
use crate::waiters::answer_question;

/// The apply thread's state.
pub(crate) struct ApplyThread<B: Binding> {
    binding: B,
    applier: Applier<B::Machine>,
    timers: Box<dyn LeaderTimers<B::Machine>>,
    /// In which epoch this node leads, as far as this thread has heard.
    leads_in: Option<Epoch>,
    group: ApplyBatch,
    /// Under BFT a proxy asks every member for its reply.
    builds_all_replies: bool,
    node: ApplyStart,
    /// Between two batches empty; keeps its memory.
    inputs: Vec<ApplyInput>,
    /// Of whoever runs the batch.
    budget: BlockingBudget,
}

/// What an apply thread gets from its node.
pub(crate) struct ApplyStart {
    pub(crate) checkpoints: Checkpoints,
    /// The session that this run of the node began with; it may have moved on to the ids right above.
    pub(crate) session: SessionId,
    pub(crate) inbox: Arc<Mailbox<ApplyInput>>,
    pub(crate) core: Arc<dyn StatePort>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) shared: Arc<Shared>,
    /// Who compares states; `None`: nobody.
    pub(crate) audits: Option<Audits>,
    /// Where the state is, for messages.
    pub(crate) path: String,
}

/// When the state is digested, and who does it.
pub(crate) struct Audits {
    /// At the slots that are multiples of this.
    pub(crate) every: u64,
    pub(crate) to: OnDemandThread<Checkpoint>,
}

/// Consecutive entries that wait to be applied together.
#[derive(Default)]
struct ApplyBatch {
    first: Slot,
    entries: Vec<(Epoch, Content)>,
    bytes: u64,
}

/// Sessions of this run have ids in this many above the first: one more for each that expired.
const SESSIONS_OF_A_RUN: u128 = 1 << 32;

/// How long a timer's command is tried.
const TIMER_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

impl<B: Binding> ApplyThread<B> {
    pub(crate) fn new(mut binding: B, mut applier: Applier<B::Machine>, node: ApplyStart) -> ApplyThread<B> {
        let fault_model = node.shared.protocol().name().map(|protocol| protocol.capabilities().fault);
        if fault_model == Some(FaultModel::Byzantine) {
            applier.fix_version();
        }
        node.checkpoints.report_version(applier.version());
        binding.opened(applier.machine(), node.shared.protocol());
        ApplyThread {
            timers: binding.timers(),
            binding,
            applier,
            leads_in: None,
            builds_all_replies: fault_model == Some(FaultModel::Byzantine),
            group: ApplyBatch::default(),
            node,
            inputs: Vec::new(),
            budget: BlockingBudget::Short,
        }
    }

    fn batch(&mut self, inputs: &mut Vec<ApplyInput>) -> Result<(), NodeError> {
        for input in inputs.drain(..) {
            self.input(input)?;
        }
        self.apply_group()?;
        let now = self.node.shared.clock.mono();
        self.fire_timers(now);
        self.binding.maintain(self.applier.machine_mut(), now).map_err(|error| self.failed(&error))
    }

    fn input(&mut self, input: ApplyInput) -> Result<(), NodeError> {
        match input {
            ApplyInput::Committed { first, entries } => return self.collect(first, entries),
            other => {
                self.apply_group()?;
                match other {
                    ApplyInput::Committed { .. } => {}
                    ApplyInput::Checkpoint(event) => {
                        assert_eq!(self.budget, BlockingBudget::Short, "Y5");
                        self.checkpoint(event)?;
                    }
                    ApplyInput::Leading(epoch) => self.lead(epoch)?,
                    ApplyInput::Question(question) => self.answer(question),
                }
            }
        }
        Ok(())
    }

    /// Adds entries to the group. What has been applied before is skipped (Y1).
    fn collect(&mut self, first: Slot, entries: Vec<CommittedEntry>) -> Result<(), NodeError> {
        let next = match self.group.entries.len() {
            0 => self.applier.applied().0.next(),
            len => self.group.first.plus(len as u64),
        };
        if first > next {
            let reason = format!("entries from slot {first} on follow slot {}", next.prev());
            return Err(NodeError::State { path: self.node.path.clone(), reason });
        }
        for (entry, slot) in entries.into_iter().zip(first.0..) {
            self.group.bytes += entry.entry.payload.len() as u64;
            if slot >= next.0 {
                if self.group.entries.is_empty() {
                    self.group.first = Slot(slot);
                }
                self.group.entries.push((entry.epoch, content(entry.entry)));
                self.audit_at(Slot(slot))?;
            }
        }
        Ok(())
    }

    /// Hands the state over to be compared if this is a slot where all replicas do so.
    fn audit_at(&mut self, slot: Slot) -> Result<(), NodeError> {
        if !self.node.audits.as_ref().is_some_and(|audits| slot.0.is_multiple_of(audits.every)) {
            return Ok(());
        }
        self.apply_group()?;
        let state = self.applier.checkpoint().map_err(|error| self.failed(&error))?.boxed();
        if let Some(audits) = &self.node.audits {
            audits.to.post(state);
        }
        Ok(())
    }

    fn apply_group(&mut self) -> Result<(), NodeError> {
        let group = std::mem::take(&mut self.group);
        if group.entries.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        self.binding.before_apply(self.applier.machine_mut());
        if let Some(replies) = self.applier.machine_mut().reply_budget().filter(|_| !self.builds_all_replies)
        {
            let first = self.node.session.0;
            replies.renew(
                first..=first.saturating_add(SESSIONS_OF_A_RUN - 1),
                budget::memory::buffer_bytes_max(),
            );
        }
        let mut output = match self.applier.apply(group.first, &group.entries) {
            Err(error) if is_unknown_entry(&error) => {
                return Err(NodeError::UnknownEntry { path: self.node.path.clone(), reason: error.reason });
            }
            applied => applied.map_err(|error| self.failed(&error))?,
        };
        self.node.shared.time_ms.store(self.applier.time().0, Ordering::Relaxed);
        let version = self.applier.version();
        if self.node.shared.set_version(version) {
            tracing::info!(keyspace = self.node.shared.keyspace, %version, "a new version is active");
            self.node.checkpoints.version_raised(&self.applier).map_err(|error| self.failed(&error))?;
        }
        let (took, metrics) = (started.elapsed(), &self.node.shared.metrics);
        metrics.state_write.record(took);
        metrics.applies_slow.add(u64::from(took > SLOW_APPLY));
        for undecodable in &output.undecodable {
            tracing::error!(slot = %undecodable, "a committed entry cannot be decoded and changed nothing");
        }
        if self.leads_in.is_some() {
            self.timers.observe(self.node.shared.clock.now(), self.applier.machine(), &output.changes);
        }
        let members_changed = output.membership_changed || B::has_published(&output.changes);
        let is_removed = members_changed && self.tell_members()?;
        self.binding.committed(self.applier.machine(), &group.entries, &mut output);
        self.node.shared.read_lease.set_applied(self.applier.applied().0);

        let own = own_outcomes(self.node.session, output.executed, output.replies);
        let report =
            AppliedReport { upto: self.applier.applied().0, bytes: group.bytes, own, skipped: false };
        self.node.core.applied(report, self.budget);
        self.node.checkpoints.applied(&self.applier, group.bytes).map_err(|error| self.failed(&error))?;
        if is_removed {
            self.node.shared.removed(); // whoever asked for it gets an answer before the core ends
        }
        Ok(())
    }

    fn checkpoint(&mut self, event: consensus::Event) -> Result<(), NodeError> {
        let installed =
            self.node.checkpoints.event(event, &mut self.applier).map_err(|error| self.failed(&error))?;
        let Some(answer) = installed else { return Ok(()) };
        self.node.shared.time_ms.store(self.applier.time().0, Ordering::Relaxed);
        self.node.shared.set_version(self.applier.version());
        self.node.checkpoints.report_version(self.applier.version());
        let is_removed = self.tell_members()?;
        self.binding.restored(self.applier.machine());
        self.lead(self.leads_in)?;
        let report =
            AppliedReport { upto: self.applier.applied().0, bytes: 0, own: Vec::new(), skipped: true };
        self.node.core.installed(answer, report);
        if is_removed {
            self.node.shared.removed();
        }
        Ok(())
    }

    /// Before anyone is told that the change is applied. Returns whether this node was removed.
    fn tell_members(&self) -> Result<bool, NodeError> {
        let members = applied_members::<B>(&self.applier).map_err(|error| self.failed(&error))?.map(Arc::new);
        self.node.shared.members.send_replace(members.clone());
        let members = members.unwrap_or_default();
        Ok(self.node.peers.apply(&members.membership, members.started()))
    }

    fn lead(&mut self, epoch: Option<Epoch>) -> Result<(), NodeError> {
        self.leads_in = epoch;
        if epoch.is_none() {
            self.timers.follow();
            return Ok(());
        }
        self.timers
            .lead(self.node.shared.clock.now(), self.applier.machine())
            .map_err(|error| self.failed(&error))
    }

    fn answer(&mut self, Question { body, reply, .. }: Question) {
        let answer = self.leads_in.and_then(|_| self.timers.answer(self.node.shared.clock.now(), body));
        answer_question(reply, answer.unwrap_or(NOT_LEADER.into()), &self.node.peers);
    }

    fn timers_due(&self) -> Option<Time> {
        self.leads_in.and_then(|_| self.timers.deadline())
    }

    /// Y3.
    fn fire_timers(&mut self, now: Time) {
        if let Some(epoch) = self.leads_in
            && self.timers_due().is_some_and(|due| due <= now)
            && let Some(command) = self.timers.fire(self.node.shared.clock.now(), self.applier.machine())
        {
            self.node.core.propose(encode_checked(&command), TIMER_WRITE_TIMEOUT, WriteReply::Timer(epoch));
        }
    }

    fn failed(&self, error: &dyn std::error::Error) -> NodeError {
        NodeError::State { path: self.node.path.clone(), reason: with_sources(error) }
    }
}

impl<B: Binding> Worker for ApplyThread<B> {
    const NAME: &'static str = "apply";

    fn work(&mut self, budget: BlockingBudget) -> bool {
        if budget == BlockingBudget::Medium {
            if self.binding.maintenance_due(self.applier.machine()).is_some()
                || self.node.shared.store.engine().is_some_and(StateEngine::is_busy)
            {
                return true; // Y4
            }
            self.node.inbox.take_if(&mut self.inputs, can_apply_inline::<B>);
        } else if budget == BlockingBudget::Long {
            let is_checkpoint = |input: &ApplyInput| matches!(input, ApplyInput::Checkpoint(_));
            self.node.inbox.take_if(&mut self.inputs, |inputs| !inputs.iter().any(is_checkpoint)); // Y5
        } else if !self.node.inbox.take_now(&mut self.inputs) {
            return false;
        }
        let mut inputs = std::mem::take(&mut self.inputs);
        self.budget = budget;
        let done = self.batch(&mut inputs);
        self.inputs = inputs;
        done.map_err(|error| self.node.shared.fail(error)).is_ok()
    }

    fn wakes_at(&self) -> Option<Instant> {
        let due =
            self.timers_due().into_iter().chain(self.binding.maintenance_due(self.applier.machine())).min();
        due.and_then(|time| self.node.shared.clock.instant(time))
    }

    fn end(mut self) {
        self.node.checkpoints.stop();
        let shared = &self.node.shared;
        if shared.checkpoints_at_end.load(Ordering::Relaxed) && !shared.has_failed() {
            self.node.checkpoints.save_at_stop(&self.applier);
        }
    }
}

/// The members that a state holds; `None` while it waits for a checkpoint.
pub(crate) fn applied_members<B: Binding>(
    applier: &Applier<B::Machine>,
) -> Result<Option<AppliedMembers>, Fatal> {
    if applier.machine().is_incomplete() {
        return Ok(None);
    }
    let membership = member::membership(applier.membership());
    Ok(Some(AppliedMembers { membership, published: B::publications(applier.machine())? }))
}

/// What became of the commands of the run whose first session is `first_session`.
fn own_outcomes<R: Send + 'static>(
    first_session: SessionId,
    executed: Vec<Executed>,
    replies: Vec<R>,
) -> Vec<OwnOutcome> {
    let mut replies = replies.into_iter();
    let own = |Executed { slot, session, number, outcome }| {
        let reply = if outcome == Outcome::Done { replies.next() } else { None };
        if session.0.wrapping_sub(first_session.0) >= SESSIONS_OF_A_RUN {
            return None;
        }
        let outcome = match outcome {
            Outcome::Done => CommandOutcome::Done(Applied {
                slot,
                reply: Box::new(reply?),
                timing: WriteTiming::default(),
            }),
            Outcome::Duplicate => CommandOutcome::Duplicate,
            Outcome::SessionMissing => CommandOutcome::SessionMissing,
            Outcome::SessionOpened => CommandOutcome::SessionOpened,
        };
        Some(OwnOutcome { session, number, outcome })
    };
    executed.into_iter().filter_map(own).collect()
}

/// What the state machine makes of an entry.
fn content(entry: Entry) -> Content {
    match entry.kind {
        EntryKind::Noop => Content::Nothing,
        EntryKind::Commands => Content::Commands(entry.payload),
        EntryKind::Membership => Content::Membership(entry.payload),
    }
}
