//! The thread that owns the state machine: it applies entries in batches, with one engine write each, and publishes the results.
//!
//! ```text
//!   [Committed 7-9, Committed 10, Leading, Lease …] ──▶ apply 7-10 as one group ──▶ events ──▶ subscribers
//!                                                             │                                    (first)
//!                                                             └──▶ AppliedReport ──▶ core ──▶ clients
//! ```
//!
//! - Y1  Entries are applied in slot order, each once; duplicates are skipped.
//! - Y2  A revision's events are published before any client learns of the revision.
//! - Y3  The leader's lessor proposes revokes and never deletes anything itself. One proposal, of a bounded number of leases, is in
//!   flight at a time, so that a mass expiry leaves room for clients.
//! - Y4  A combiner with [`BlockingBudget::Medium`] applies only small commands: it neither sweeps nor waits for the engine.
//! - Y5  No combiner handles a checkpoint. A peer reader that installed one would read nothing for minutes; the leader would drop the
//!   log that it kept for this member, and would have to send the state again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use consensus::{CommittedEntry, Entry, EntryKind};
use disk::{StateEngine, StateView};
use kv::{ApplyOutput, CheckpointWriter, Content, Executed, Kv, LeaseChange, LeaseId, Lessor, Outcome};
use transport::Peers;
use types::{Batch, Epoch, NodeId, SessionId, Slot, Time, Wire};

use crate::checkpoints::Checkpoints;
use crate::combining_lock::Worker;
use crate::driven::Driven;
use crate::errors::{NodeError, with_sources};
use crate::inline_apply::can_apply_inline;
use crate::inputs::{
    AppliedReport, ApplyInput, ClientInput, CommandOutcome, CoreInput, LeaseAsk, Mailboxes, OwnOutcome,
    WriteReply,
};
use crate::leases::{LeaseAnswer, LeaseQuestion};
use crate::mailbox::BlockingBudget;
use crate::member;
use crate::metrics::SLOW_APPLY;
use crate::replies::Applied;
use crate::shared::{AppliedEvents, Published, Shared};
use crate::sweeps::Sweeps;
use crate::waiters::answer_lease;

/// The apply thread's state.
pub(crate) struct ApplyThread<P: Driven> {
    kv: Kv<StateEngine>,
    lessor: Lessor,
    /// In which epoch this node leads, as far as this thread has heard.
    leads_in: Option<Epoch>,
    /// When the next leases may be revoked, and the last one of those that are being revoked (Y3).
    revoke_at: Time,
    revoking: Option<LeaseId>,
    sweeps: Sweeps,
    checkpoints: Checkpoints<P>,
    /// The session that this run of the node began with; it may have moved on to the ids right above.
    session: SessionId,
    group: ApplyBatch,
    mailboxes: Mailboxes<P>,
    peers: Arc<Peers>,
    shared: Arc<Shared>,
    /// Who compares states; `None`: nobody.
    audits: Option<Audits>,
    /// Where the state is, for messages.
    path: String,
    /// Between two batches empty; keeps its memory.
    inputs: Vec<ApplyInput>,
    /// Of whoever runs the batch.
    budget: BlockingBudget,
}

/// When the state is digested, and who does it.
pub(crate) struct Audits {
    /// At the slots that are multiples of this.
    pub(crate) every: u64,
    pub(crate) to: SyncSender<CheckpointWriter<StateView>>,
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

/// Leases revoked at a time, and the pause after they are gone: with the time that a write takes, about 25,000 a second.
const REVOKES_MAX: usize = 128;
const REVOKES_PAUSE: Duration = Duration::from_millis(3);

/// How long the lessor waits for a revoke before the attempt is given up; it then reports the leases again.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(3);

impl<P: Driven> ApplyThread<P> {
    pub(crate) fn new(
        kv: Kv<StateEngine>,
        checkpoints: Checkpoints<P>,
        session: SessionId,
        mailboxes: Mailboxes<P>,
        peers: Arc<Peers>,
        shared: Arc<Shared>,
        path: String,
    ) -> ApplyThread<P> {
        let lessor = Lessor::new();
        ApplyThread {
            kv,
            lessor,
            leads_in: None,
            revoke_at: Time(0),
            revoking: None,
            sweeps: Sweeps::default(),
            checkpoints,
            session,
            group: ApplyBatch::default(),
            mailboxes,
            peers,
            shared,
            audits: None,
            path,
            inputs: Vec::new(),
            budget: BlockingBudget::Short,
        }
    }

    /// Hands over states to be compared.
    pub(crate) fn audited(self, audits: Option<Audits>) -> ApplyThread<P> {
        ApplyThread { audits, ..self }
    }

    fn batch(&mut self, inputs: &mut Vec<ApplyInput>) -> Result<(), NodeError> {
        for input in inputs.drain(..) {
            self.input(input)?;
        }
        self.apply_group()?;
        let now = self.shared.clock.mono();
        if self.revoke_due().is_some_and(|due| due <= now) {
            self.revoke_expired(now);
        }
        let is_urgent = self.shared.wants_room.load(Ordering::Relaxed);
        self.sweeps.go_on(&mut self.kv, now, is_urgent).map_err(|error| self.failed(error.to_string()))
    }

    fn revoke_due(&self) -> Option<Time> {
        self.lessor.deadline().map(|due| due.max(self.revoke_at))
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
                    ApplyInput::Lease(ask) => self.lease(ask),
                }
            }
        }
        Ok(())
    }

    /// Adds entries to the group. What has been applied before is skipped (Y1).
    fn collect(&mut self, first: Slot, entries: Vec<CommittedEntry>) -> Result<(), NodeError> {
        let next = match self.group.entries.len() {
            0 => self.kv.applied().0.next(),
            len => self.group.first.plus(len as u64),
        };
        if first > next {
            return Err(self.failed(format!("entries from slot {first} on follow slot {}", next.prev())));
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
        if !self.audits.as_ref().is_some_and(|audits| slot.0.is_multiple_of(audits.every)) {
            return Ok(());
        }
        self.apply_group()?;
        let state = self.kv.checkpoint().map_err(|error| self.failed(error.to_string()))?;
        if let Some(audits) = &self.audits {
            audits.to.try_send(state).ok(); // or it is busy with an earlier one
        }
        Ok(())
    }

    fn apply_group(&mut self) -> Result<(), NodeError> {
        let group = std::mem::take(&mut self.group);
        if group.entries.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let is_watched = self.shared.events.receiver_count() > 0;
        self.kv.set_watched(is_watched);
        let output =
            self.kv.apply(group.first, &group.entries).map_err(|error| self.failed(error.to_string()))?;
        self.count(&output, started.elapsed());
        if let Some(reply_cache) = &self.shared.reply_cache {
            reply_cache.record(&batches(&group.entries), &output.executed);
        }
        let (slot, _) = self.kv.applied();
        for undecodable in &output.undecodable {
            tracing::error!(slot = %undecodable, "a committed entry cannot be decoded and changed nothing");
        }
        self.note_leases(&output.leases);
        let is_removed = output.members_changed && self.tell_members()?;
        if !output.events.is_empty() {
            let events = Arc::new(AppliedEvents { revisions: output.events, slot });
            // Without receivers by now, nobody misses it.
            self.shared.events.send(Published::Events(events)).ok();
        }
        let has_changed = self.kv.revision() != self.shared.revision();
        self.shared.set_revision(self.kv.revision());
        if has_changed && !is_watched && self.shared.events.receiver_count() > 0 {
            // Who came in between may have seen the revision before.
            self.shared.events.send(Published::Jumped).ok();
        }
        let own = output.executed.into_iter().filter_map(|executed| self.own(executed)).collect();
        let report = AppliedReport { upto: slot, bytes: group.bytes, own, skipped: false };
        self.mailboxes.core.bring(CoreInput::Applied(report), self.budget);
        self.checkpoints.applied(slot);
        if is_removed {
            self.shared.removed(); // whoever asked for it gets an answer before the core ends
        }
        Ok(())
    }

    fn count(&self, output: &ApplyOutput, took: Duration) {
        let metrics = &self.shared.metrics;
        metrics.state_write.record(took);
        metrics.applies_slow.add(u64::from(took > SLOW_APPLY));
        for executed in &output.executed {
            if let Outcome::Done { result: Ok(response), .. } = &executed.outcome {
                metrics.operations.count_command(response);
            }
        }
        for change in &output.leases {
            match change {
                LeaseChange::Granted { ttl_seconds, .. } => {
                    metrics.lease_ttls.record(Duration::from_secs((*ttl_seconds).max(0).cast_unsigned()));
                }
                LeaseChange::Revoked { .. } => metrics.leases_revoked.add(1),
            }
        }
    }

    fn own(&self, executed: Executed) -> Option<OwnOutcome> {
        let Executed { slot, session, number, outcome } = executed;
        if session.0.wrapping_sub(self.session.0) >= SESSIONS_OF_A_RUN {
            return None;
        }
        let outcome = match outcome {
            Outcome::Done { result, revision } => CommandOutcome::Done(Applied { result, revision, slot }),
            Outcome::Duplicate => CommandOutcome::Duplicate,
            Outcome::SessionMissing => CommandOutcome::SessionMissing,
            Outcome::SessionOpened => CommandOutcome::SessionOpened,
        };
        Some(OwnOutcome { session, number, outcome })
    }

    fn checkpoint(&mut self, event: consensus::Event) -> Result<(), NodeError> {
        let installed =
            self.checkpoints.event(event, &mut self.kv).map_err(|error| self.failed(with_sources(&error)))?;
        let Some(answer) = installed else { return Ok(()) };
        let is_removed = self.tell_members()?;
        let (upto, _) = self.kv.applied();
        self.shared.set_revision(self.kv.revision());
        // Without receivers, nobody missed anything.
        self.shared.events.send(Published::Jumped).ok();
        let report = AppliedReport { upto, bytes: 0, own: Vec::new(), skipped: true };
        self.mailboxes.core.post_all([CoreInput::Reply(answer), CoreInput::Applied(report)]);
        if is_removed {
            self.shared.removed();
        }
        Ok(())
    }

    /// Before anyone is told that the change is applied. Returns whether this node was removed.
    fn tell_members(&self) -> Result<bool, NodeError> {
        let (membership, published) =
            member::members(&self.kv).map_err(|error| self.failed(with_sources(&error)))?;
        Ok(self.peers.apply(&membership, published.iter().map(|member| NodeId(member.id)).collect()))
    }

    fn lead(&mut self, epoch: Option<Epoch>) -> Result<(), NodeError> {
        self.leads_in = epoch;
        (self.revoke_at, self.revoking) = (Time(0), None);
        if epoch.is_some() {
            let leases = self.kv.reader().leases().map_err(|error| self.failed(with_sources(&error)))?;
            self.lessor.promote(self.shared.clock.mono(), leases);
        } else {
            self.lessor.demote();
        }
        Ok(())
    }

    fn lease(&mut self, ask: LeaseAsk) {
        let answer = ask.question.answer(&mut self.lessor, self.shared.clock.mono());
        let is_renewed =
            matches!((ask.question, answer), (LeaseQuestion::Renew(_), LeaseAnswer::Lease { .. }));
        self.shared.metrics.leases_renewed.add(u64::from(is_renewed));
        answer_lease(ask.reply, answer, &self.peers);
    }

    fn note_leases(&mut self, changes: &[LeaseChange]) {
        if changes.is_empty() || !self.lessor.is_leading() {
            return;
        }
        let now = self.shared.clock.mono();
        for change in changes {
            match *change {
                LeaseChange::Granted { id, ttl_seconds } => self.lessor.granted(now, id, ttl_seconds),
                LeaseChange::Revoked { id } => {
                    self.lessor.revoked(id);
                    if self.revoking == Some(id) {
                        self.revoking = None;
                        self.revoke_at = now + REVOKES_PAUSE;
                    }
                }
            }
        }
    }

    /// Y3.
    fn revoke_expired(&mut self, now: Time) {
        let Some(epoch) = self.leads_in else { return };
        let ids = self.lessor.expired(now, REVOKES_MAX);
        self.shared.metrics.leases_expired.add(ids.len() as u64);
        self.revoking = ids.last().copied();
        self.revoke_at = now + REVOKE_TIMEOUT;
        self.mailboxes.core.post(CoreInput::Client(ClientInput::Write {
            body: kv::Command::LeaseExpire { ids }.by(kv::Caller::Server).to_bytes(),
            timeout: REVOKE_TIMEOUT,
            reply: WriteReply::Revoke(epoch),
        }));
    }

    fn failed(&self, reason: String) -> NodeError {
        NodeError::State { path: self.path.clone(), reason }
    }
}

impl<P: Driven> Worker for ApplyThread<P> {
    const NAME: &'static str = "apply";

    fn work(&mut self, budget: BlockingBudget) -> bool {
        if budget == BlockingBudget::Medium {
            if self.kv.is_sweep_due() || self.shared.engine.is_busy() {
                return true; // Y4
            }
            self.mailboxes.apply.take_if(&mut self.inputs, can_apply_inline);
        } else if budget == BlockingBudget::Long {
            let is_checkpoint = |input: &ApplyInput| matches!(input, ApplyInput::Checkpoint(_));
            self.mailboxes.apply.take_if(&mut self.inputs, |inputs| !inputs.iter().any(is_checkpoint)); // Y5
        } else if !self.mailboxes.apply.take_now(&mut self.inputs) {
            return false;
        }
        let mut inputs = std::mem::take(&mut self.inputs);
        self.budget = budget;
        let done = self.batch(&mut inputs);
        self.inputs = inputs;
        done.map_err(|error| self.shared.fail(error)).is_ok()
    }

    fn wakes_at(&self) -> Option<Instant> {
        let due = self.revoke_due().into_iter().chain(self.sweeps.due(&self.kv)).min();
        due.and_then(|time| self.shared.clock.instant(time))
    }

    fn end(mut self) {
        self.checkpoints.stop();
    }
}

/// The commands of some entries.
fn batches(entries: &[(Epoch, Content)]) -> Vec<Batch> {
    let batch = |(_, content): &(Epoch, Content)| match content {
        Content::Commands(payload) => Batch::from_bytes(payload.clone()).ok(),
        _ => None,
    };
    entries.iter().filter_map(batch).collect()
}

/// What the state machine makes of an entry.
fn content(entry: Entry) -> Content {
    match entry.kind {
        EntryKind::Noop => Content::Nothing,
        EntryKind::Commands => Content::Commands(entry.payload),
        EntryKind::Membership => Content::Membership(entry.payload),
    }
}
