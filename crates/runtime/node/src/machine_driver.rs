//! Runs the state machine: it applies entries in batches, with one commit each, and publishes the results. The [turn](crate::loan) says where.
//!
//! ```text
//!   [Committed 7-9, Committed 10, Leading, Question …] ──▶ apply 7-10 as one batch ──▶ timers, binding
//!                                                                │                       (first)
//!                                                                └──▶ AppliedReport ──▶ core ──▶ clients
//! ```
//!
//! The leader's timers only propose commands; they never change the state themselves.
//!
//! Invariants:
//! - `ApplyInOrder`: entries are applied in slot order, each once. Those that the state already holds are skipped.
//! - `BindingBeforeReply`: the binding is told of a batch before any client gets a reply from it.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use budget::memory::ViewOwner;
use consensus::{CommittedEntry, FaultModel};
use disk::OnDemandThread;
use state_machine::mirror::Mode;
use state_machine::{Applier, Content, Executed, Fatal, Outcome, StateMachine, is_unknown_entry};
use trace_spans::WriteTiming;
use transport::Peers;
use types::with_sources;
use types::{Epoch, SessionId, Slot, Time, assert_invariant};
use write_queue::{Effect, Member};

use crate::audit::AuditSchedule;
use crate::binding::{Binding, Extent, encode_checked};
use crate::checkpoints::Checkpoints;
use crate::cluster_time::WallClock;
use crate::errors::NodeError;
use crate::inputs::{
    AppliedReport, ApplyInput, CommandOutcome, NOT_LEADER, OwnOutcome, Question, StatePort, WriteReply,
};
use crate::loan::{Apply, Place, Upkeep};
use crate::member::{self, AppliedMembers};
use crate::metrics::SLOW_APPLY;
use crate::replies::{Applied, ProposeError};
use crate::shared::{Answers, Shared, SharedTimers};
use crate::summaries::Summarizer;
use crate::tap::{Visits, content};
use crate::views::Checkpoint;
use crate::waiters::answer_question;

/// A machine, and all that acts on its state.
pub(crate) struct MachineDriver<B: Binding> {
    binding: B,
    applier: Applier<B::Machine>,
    timers: Arc<SharedTimers<B>>,
    /// The epoch in which this node leads, as last reported by the core thread.
    leads_in: Option<Epoch>,
    /// The same, unless the group is read-only or the state is incomplete.
    timers_run_in: Option<Epoch>,
    pending: ApplyBatch,
    visits: Visits,
    summarizer: Option<Box<dyn Summarizer<B::Machine>>>,
    /// Under BFT a proxy asks every member for its reply.
    builds_all_replies: bool,
    node: ApplyStart,
    /// Where the current batch runs.
    place: Place,
    /// The reports of the current batch, unless it runs on a pool.
    reports: Vec<AppliedReport>,
    /// When the current batch last applied entries.
    applied_at: Option<Time>,
    wall: WallClock,
    /// [`Extent::changes`] after the last batch.
    changes: u64,
}

/// What a machine's driver gets from its node.
pub(crate) struct ApplyStart {
    pub(crate) checkpoints: Checkpoints,
    /// The first session of this run of the node. Each session that expires is replaced by the next id.
    pub(crate) session: SessionId,
    pub(crate) core: Arc<dyn StatePort>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) shared: Arc<Shared>,
    /// `None` if audits are off.
    pub(crate) audits: Option<Audits>,
    /// The state's directory, for error messages.
    pub(crate) path: String,
}

/// When the state is digested, and by which thread.
pub(crate) struct Audits {
    pub(crate) schedule: AuditSchedule,
    pub(crate) to: OnDemandThread<Checkpoint>,
}

/// Consecutive entries that wait to be applied together.
#[derive(Default)]
struct ApplyBatch {
    first: Slot,
    entries: Vec<(Epoch, Content)>,
    bytes: u64,
}

/// Entries of a machine that [never blocks](Binding::NEVER_BLOCKS) are at most this large, and a batch is applied once it has
/// half as much. Such a machine gains nothing from a long batch, and the first clients can write again while later commands are applied.
pub(crate) const MEMORY_ENTRY_BYTES_MAX: u64 = 16 << 10;

/// The first change of a key under a snapshot copies about this much of the tree that holds it.
const COPIED_BYTES_PER_CHANGE: u64 = 2 << 10;

/// The next batch reuses the room of this many entries.
const KEPT_ENTRIES_MAX: usize = 16;

/// How many session ids one run of the node may use, counted from its first.
const SESSIONS_OF_A_RUN: u128 = 1 << 32;

#[inline]
fn is_of_run(first_session: SessionId, session: SessionId) -> bool {
    session.0.wrapping_sub(first_session.0) < SESSIONS_OF_A_RUN
}

/// How long a timer's command is retried.
const TIMER_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

impl<B: Binding> MachineDriver<B> {
    pub(crate) fn new(
        mut binding: B,
        mut applier: Applier<B::Machine>,
        node: ApplyStart,
    ) -> MachineDriver<B> {
        let fault_model = node.shared.protocol().name().map(|protocol| protocol.capabilities().fault);
        if fault_model == Some(FaultModel::Byzantine) {
            applier.fix_version();
        }
        node.checkpoints.report_version(applier.version());
        binding.opened(applier.machine(), node.shared.protocol());
        node.shared.time_ms.store(applier.time().0, Ordering::Relaxed);
        node.shared.tap.summaries().skip_to(applier.applied().0);
        node.shared.tap.publish_mirroring(applier.mirror(), node.shared.keyspace.is_none());
        let timers = Arc::new(SharedTimers::new(&binding, node.shared.clock));
        node.shared.timers.get_or_init(|| timers.clone());
        let mut driver = MachineDriver {
            changes: u64::MAX,
            visits: Visits::default(),
            summarizer: node.shared.tap.settings.summarizers.create(),
            timers,
            binding,
            applier,
            leads_in: None,
            timers_run_in: None,
            builds_all_replies: fault_model == Some(FaultModel::Byzantine),
            pending: ApplyBatch::default(),
            applied_at: None,
            wall: WallClock::default(),
            node,
            place: Place::Pool,
            reports: Vec::new(),
        };
        driver.record_churn(0);
        driver
    }

    fn batch(&mut self, inputs: &mut Vec<ApplyInput>) -> Result<(), NodeError> {
        for input in inputs.drain(..) {
            self.input(input)?;
        }
        self.apply_pending()?;
        let clock = self.node.shared.clock;
        // An inline batch has done nothing slow since it read the clock.
        let is_inline = self.place != Place::Pool;
        let now = self.applied_at.take().filter(|_| is_inline).unwrap_or_else(|| clock.mono());
        self.fire_timers(now);
        self.binding.maintain(self.applier.machine_mut(), now).map_err(|error| self.failed(&error))
    }

    fn input(&mut self, input: ApplyInput) -> Result<(), NodeError> {
        match input {
            ApplyInput::Committed { first, entries } => return self.collect(first, entries),
            other => {
                self.apply_pending()?;
                match other {
                    ApplyInput::Committed { .. } => {}
                    ApplyInput::Checkpoint(event) => {
                        let place = self.place;
                        assert_invariant!(
                            place == Place::Pool,
                            InlineApplyIsSmall,
                            "{place:?} got a checkpoint"
                        );
                        self.checkpoint(event)?;
                    }
                    ApplyInput::FreeSpace => self.node.checkpoints.free_space(&self.applier),
                    ApplyInput::Visit { slot, visit } => {
                        self.visits.add(slot.unwrap_or(self.applier.applied().0), visit);
                        self.run_visits();
                    }
                    ApplyInput::Leading(epoch) => self.lead(epoch)?,
                    ApplyInput::Question(question) => self.answer(question),
                }
            }
        }
        Ok(())
    }

    /// Adds entries to the pending batch, and skips those that were applied before.
    fn collect(&mut self, first: Slot, entries: Vec<CommittedEntry>) -> Result<(), NodeError> {
        let next = match self.pending.entries.len() {
            0 => self.applier.applied().0.next(),
            len => self.pending.first.plus(len as u64),
        };
        assert_invariant!(
            first <= next,
            ApplyInOrder,
            "entries from slot {first} on follow slot {}",
            next.prev()
        );
        for (entry, slot) in entries.into_iter().zip(first.0..) {
            let (bytes, content) = (entry.entry.payload.len() as u64, content(entry.entry));
            let stands_alone = slot >= next.0 && self.isolate(&content)?;
            self.pending.bytes += bytes;
            if slot >= next.0 {
                if self.pending.entries.is_empty() {
                    self.pending.first = Slot(slot);
                }
                self.pending.entries.push((entry.epoch, content));
                let is_full = B::NEVER_BLOCKS && 2 * self.pending.bytes >= MEMORY_ENTRY_BYTES_MAX;
                if is_full || stands_alone || self.visits.is_due(Slot(slot)) {
                    self.apply_pending()?;
                    self.run_visits();
                }
                self.audit_at(Slot(slot))?;
            }
        }
        Ok(())
    }

    /// Applies the pending batch if the summarizer wants to see the state before `entry`, and returns whether it does.
    fn isolate(&mut self, entry: &Content) -> Result<bool, NodeError> {
        if !self.summarizer.as_ref().is_some_and(|summarizer| summarizer.stands_alone(entry)) {
            return Ok(false);
        }
        self.apply_pending()?;
        self.summarizer.iter_mut().for_each(|summarizer| summarizer.before(self.applier.machine()));
        Ok(true)
    }

    fn run_visits(&mut self) {
        for visit in self.visits.take(self.applier.applied().0) {
            visit(&|| Ok(self.node.shared.views.open(ViewOwner::Backup, self.applier.checkpoint()?.boxed())));
        }
    }

    /// Passes a snapshot to the audit thread if `slot` is one at which all replicas compare their states.
    fn audit_at(&mut self, slot: Slot) -> Result<(), NodeError> {
        if !self.node.audits.as_ref().is_some_and(|audits| audits.schedule.is_candidate(slot)) {
            return Ok(());
        }
        self.apply_pending()?;
        let state = self.applier.checkpoint().map_err(|error| self.failed(&error))?.boxed();
        let views = &self.node.shared.views;
        if let Some(audits) = &mut self.node.audits
            && audits.schedule.choose(self.applier.time(), views.churn.size_bytes())
        {
            audits.to.post(views.open(ViewOwner::Audit, state));
        }
        Ok(())
    }

    /// Counts what entries of `bytes` have replaced, and pauses if the budget says that views pin too much of it.
    fn record_churn(&mut self, bytes: u64) {
        let Some(Extent { size_bytes, changes }) = B::extent(self.applier.machine()) else { return };
        let changed = changes.saturating_sub(std::mem::replace(&mut self.changes, changes));
        let copied = changed.saturating_mul(COPIED_BYTES_PER_CHANGE).min(size_bytes);
        let pause = self.node.shared.views.churn.record(bytes + copied, size_bytes);
        if !pause.is_zero() && self.place == Place::Pool {
            std::thread::sleep(pause);
        }
    }

    fn apply_pending(&mut self) -> Result<(), NodeError> {
        let mut pending = std::mem::take(&mut self.pending);
        let applied = if pending.entries.is_empty() { Ok(()) } else { self.apply_batch(&pending) };
        pending.entries.clear();
        pending.entries.shrink_to(KEPT_ENTRIES_MAX);
        self.pending.entries = pending.entries;
        applied
    }

    fn apply_batch(&mut self, pending: &ApplyBatch) -> Result<(), NodeError> {
        let started = self.node.shared.clock.mono();
        // A log that begins at the first slot completes such a state, too.
        let was_incomplete = self.applier.machine().is_incomplete();
        self.binding.before_apply(self.applier.machine_mut());
        if let Some(replies) = self.applier.machine_mut().reply_budget().filter(|_| !self.builds_all_replies)
        {
            let first = self.node.session.0;
            replies.renew(
                first..=first.saturating_add(SESSIONS_OF_A_RUN - 1),
                budget::memory::buffer_bytes_max(),
            );
        }
        let mut output = match self.applier.apply(pending.first, &pending.entries) {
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
        let took = self.applied_at.insert(self.node.shared.clock.mono()).since(started);
        let metrics = &self.node.shared.metrics;
        metrics.state_write.record(took);
        if took > SLOW_APPLY {
            metrics.applies_slow.add(1);
        }
        for undecodable in &output.undecodable {
            tracing::error!(slot = %undecodable, "a committed entry cannot be decoded and changed nothing");
        }
        let has_new_mode = self.applier.mirror().is_some() && self.publish_mirroring();
        if self.timers_run_in.is_some() {
            self.timers.lock().observe(
                self.node.shared.clock.now_with(&mut self.wall),
                self.applier.machine(),
                &output.changes,
            );
        }
        let members_changed = output.membership_changed || B::has_published(&output.changes);
        let is_removed = members_changed && self.publish_members()?;
        if let Some(summarizer) = &mut self.summarizer {
            let summaries =
                summarizer.after(self.applier.machine(), pending.first, &pending.entries, &output);
            self.node.shared.tap.summaries().extend(summaries);
        }
        self.binding.committed(self.applier.machine(), &pending.entries, &mut output);
        if has_new_mode {
            self.binding.restored(self.applier.machine());
        }
        if has_new_mode || was_incomplete {
            self.lead(self.leads_in)?;
        }
        if self.node.shared.holds.is_contended()
            || output.replies.iter().any(|reply| B::hold_effect(reply) != Effect::Ran)
        {
            self.note_holds(&output);
        }
        self.node.shared.read_lease.set_applied(self.applier.applied().0);

        let own = own_outcomes(self.node.session, output.executed, output.replies, &output.refused);
        let report =
            AppliedReport { upto: self.applier.applied().0, bytes: pending.bytes, own, skipped: false };
        let may_block = self.place == Place::Pool;
        if may_block {
            // At once, so that these clients can write again while later entries are applied.
            self.node.core.applied(report);
        } else {
            self.reports.push(report);
        }
        self.record_churn(pending.bytes);
        self.node.checkpoints.set_importing(B::is_importing(self.applier.machine()));
        self.node
            .checkpoints
            .applied(&self.applier, pending.bytes, may_block)
            .map_err(|error| self.failed(&error))?;
        if is_removed {
            self.node.shared.removed(); // last, so that the client that requested the removal is answered before the core stops
        }
        Ok(())
    }

    #[cold]
    fn note_holds(&mut self, output: &state_machine::Output<B::Machine>) {
        let (now, own) = (self.node.shared.clock.mono(), self.node.session);
        let hold = self.binding.hold(self.applier.machine(), now);
        let member = |session: SessionId| {
            if is_of_run(own, session) { Member::This } else { Member::Other(session.0) }
        };
        let done = output.executed.iter().filter(|executed| executed.outcome == Outcome::Done);
        let mut commands = done
            .zip(&output.replies)
            .map(|(executed, reply)| (member(executed.session), B::hold_effect(reply)));
        self.node.shared.holds.note_applied(now, &mut commands, hold);
    }

    fn checkpoint(&mut self, event: consensus::Event) -> Result<(), NodeError> {
        let installed =
            self.node.checkpoints.event(event, &mut self.applier).map_err(|error| self.failed(&error))?;
        let Some(answer) = installed else { return Ok(()) };
        self.record_churn(0);
        self.node.shared.time_ms.store(self.applier.time().0, Ordering::Relaxed);
        self.node.shared.set_version(self.applier.version());
        self.node.checkpoints.report_version(self.applier.version());
        let is_removed = self.publish_members()?;
        self.publish_mirroring();
        self.binding.restored(self.applier.machine());
        self.node.shared.tap.summaries().skip_to(self.applier.applied().0);
        self.run_visits();
        self.lead(self.leads_in)?;
        let report =
            AppliedReport { upto: self.applier.applied().0, bytes: 0, own: Vec::new(), skipped: true };
        self.node.core.installed(answer, report);
        if is_removed {
            self.node.shared.removed();
        }
        Ok(())
    }

    /// Publishes the applied membership. Call it before any client learns of the change. Returns whether this node was removed.
    fn publish_members(&self) -> Result<bool, NodeError> {
        let members = applied_members::<B>(&self.applier).map_err(|error| self.failed(&error))?.map(Arc::new);
        self.node.shared.members.send_replace(members.clone());
        let members = members.unwrap_or_default();
        Ok(self.node.peers.apply(&members.membership, members.started()))
    }

    /// Returns whether the group's mode has changed.
    fn publish_mirroring(&self) -> bool {
        self.node.shared.tap.publish_mirroring(self.applier.mirror(), self.node.shared.keyspace.is_none())
    }

    /// A read-only group runs no timers, so it expires nothing by its own clock. Nor does a state that waits for a checkpoint:
    /// under PBFT, the view can make its replica the primary all the same.
    fn lead(&mut self, epoch: Option<Epoch>) -> Result<(), NodeError> {
        self.leads_in = epoch;
        let is_writable = self.applier.mirror().is_none_or(|mirror| mirror.mode == Mode::Writable);
        self.timers_run_in = epoch.filter(|_| is_writable && !self.applier.machine().is_incomplete());
        self.timers.lead(self.timers_run_in, self.applier.machine()).map_err(|error| self.failed(&error))
    }

    fn answer(&mut self, Question { body, reply, .. }: Question) {
        let answer = self.timers_run_in.and_then(|epoch| self.timers.answer(epoch, &body));
        answer_question(reply, answer.unwrap_or(NOT_LEADER.into()), &self.node.peers);
    }

    fn timers_due(&self) -> Option<Time> {
        self.timers_run_in.and_then(|_| self.timers.lock().deadline())
    }

    /// Proposes the command of the leader's timers, if one is due.
    fn fire_timers(&mut self, now: Time) {
        let Some(epoch) = self.timers_run_in else { return };
        let mut timers = self.timers.lock();
        let is_due = timers.deadline().is_some_and(|due| due <= now);
        let command =
            is_due.then(|| timers.fire(self.node.shared.clock.now(), self.applier.machine())).flatten();
        drop(timers);
        if let Some(command) = command {
            self.node.core.propose(encode_checked(&command), TIMER_WRITE_TIMEOUT, WriteReply::Timer(epoch));
        }
    }

    fn failed(&self, error: &dyn std::error::Error) -> NodeError {
        NodeError::State { path: self.node.path.clone(), reason: with_sources(error) }
    }
}

impl<B: Binding> Apply for MachineDriver<B> {
    fn apply(
        &mut self,
        inputs: &mut Vec<ApplyInput>,
        place: Place,
        reports: &mut Vec<AppliedReport>,
    ) -> Result<Upkeep, NodeError> {
        self.place = place;
        self.batch(inputs)?;
        reports.append(&mut self.reports);
        let maintenance_due = self.binding.maintenance_due(self.applier.machine());
        Ok(Upkeep {
            due_at: self.timers_due().into_iter().chain(maintenance_due).min(),
            needs_pool: maintenance_due.is_some() || self.node.checkpoints.is_mark_due(),
        })
    }

    fn end(mut self: Box<Self>) {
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

/// Returns the outcomes of this run's own commands. `first_session` is the run's first session.
fn own_outcomes<R: Send + 'static>(
    first_session: SessionId,
    executed: Vec<Executed>,
    replies: Vec<R>,
    refused: &[usize],
) -> Vec<OwnOutcome> {
    let mut replies = replies.into_iter().enumerate();
    let erased = |(position, reply): (usize, R)| -> Box<dyn Any + Send> {
        if refused.binary_search(&position).is_ok() {
            Box::new(ProposeError::ReadOnly)
        } else {
            Box::new(reply)
        }
    };
    let own = |Executed { slot, session, number, outcome }| {
        let reply = if outcome == Outcome::Done { replies.next() } else { None };
        if !is_of_run(first_session, session) {
            return None;
        }
        let outcome = match outcome {
            Outcome::Done => {
                CommandOutcome::Done(Applied { slot, reply: erased(reply?), timing: WriteTiming::default() })
            }
            Outcome::Duplicate => CommandOutcome::Duplicate,
            Outcome::SessionMissing => CommandOutcome::SessionMissing,
            Outcome::SessionOpened => CommandOutcome::SessionOpened,
        };
        Some(OwnOutcome { session, number, outcome })
    };
    // Not `collect`: it would reuse the memory of `executed`, and resize that even for a follower, which has no outcomes.
    let mut outcomes = Vec::new();
    outcomes.extend(executed.into_iter().filter_map(own));
    outcomes
}
