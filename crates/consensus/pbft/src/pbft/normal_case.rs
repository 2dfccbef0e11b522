//! Normal-case operation: the primary proposes a batch for a slot (a sequence number), and two rounds of votes commit it. A slot is
//! *decided* once this replica holds its commit certificate. The *window* is the range between the water marks: a fixed number of slots
//! above the last one that a quorum is known to have executed. A *prepared certificate* is a quorum's signed PREPAREs, and a *commit
//! certificate* a quorum's signed COMMITs. A replica is *active* unless it is in a view change. `planted!` injects a known bug, only in
//! tests.
//!
//! ```text
//!   primary ── PRE-PREPARE ──▶ PREPARE ══▶ COMMIT ══▶ decided      ══▶ is all-to-all, and needs a quorum
//! ```
//!
//! # Source
//! Castro and Liskov, "Practical Byzantine Fault Tolerance" (OSDI 1999), §4.2.

use types::{NodeId, Now, Slot, WallTime, assert_invariant, planted};

use super::Pbft;
use crate::log::Instance;
use crate::message::Body;
use crate::record::Vote;
use crate::{Batch, Named, Signature, Statement};

/// The first slot gives the state machine the membership. Each replica takes the membership from its own configuration, so a Byzantine
/// primary cannot falsify it. The batch that is agreed for this slot must be empty.
pub(crate) const MEMBERSHIP_SLOT: Slot = Slot(1);

impl Pbft {
    /// As primary, proposes batches of pending requests while the window and the quotas allow.
    pub(crate) fn propose(&mut self, now: Now) {
        while self.is_primary()
            && self.is_in_window(self.next)
            && self.is_within_lookahead(self.next)
            && self.has_room()
            && self.may_start_batch()
        {
            // A later view, which this replica has not heard of yet, may have committed the slot already.
            if self.log.get(self.next).is_some_and(|instance| instance.decided().is_some()) {
                self.next = self.next.next();
                continue;
            }
            let is_first = self.next == MEMBERSHIP_SLOT;
            let requests =
                if is_first { Vec::new() } else { self.pool.take(self.config.common.entry_bytes_max) };
            if requests.is_empty() && !is_first {
                return;
            }
            let batch = Batch { view: self.meta.view, wall: self.next_timestamp(now), requests };
            self.propose_in(self.next, Named::new(batch));
            self.next = self.next.next();
        }
    }

    /// Whether the primary may propose another batch: either few slots are in flight, or enough requests wait to fill one. Under load
    /// this makes batches larger instead of more numerous.
    fn may_start_batch(&self) -> bool {
        self.next.above(self.executed) <= self.config.inflight_slots_max
            || self.pool.fills(self.config.common.entry_bytes_max)
    }

    /// Whether the unexecuted batches of this view are within their quota.
    ///
    /// The quota is per view, so a Byzantine primary can neither exhaust memory nor use up its successor's share.
    fn has_room(&self) -> bool {
        self.log.bytes_above(self.executed, self.meta.view) < self.config.common.unapplied_bytes_max
    }

    /// The timestamp for the next proposal: the wall clock, but no earlier than any executed or accepted batch.
    ///
    /// Time thus does not go back after a primary whose clock was ahead. A Byzantine primary can still propose an earlier timestamp;
    /// only the state machine can guard against that.
    fn next_timestamp(&self, now: Now) -> WallTime {
        let accepted = |instance: &Instance| Some(instance.batch(instance.record.accepted?.digest)?.wall);
        let open = self.log.above(self.executed).filter_map(|(_, instance)| accepted(instance)).max();
        now.wall.max(self.wall).max(open.unwrap_or(self.wall))
    }

    /// Whether a proposal's timestamp is not too far ahead of the local clock. A timestamp that the log has already reached (`self.wall`)
    /// is always allowed, because a correct primary never proposes an earlier one.
    fn is_timely(&self, now: Now, wall: WallTime) -> bool {
        wall <= self.wall || wall.0.saturating_sub(now.wall.0) <= self.config.wall_ahead_max_ms
    }

    /// Broadcasts the PRE-PREPARE for `slot`, and accepts it locally.
    fn propose_in(&mut self, slot: Slot, proposal: Named) {
        assert_invariant!(
            self.is_primary(),
            OnlyPrimaryProposes,
            "proposing {slot:?} as a backup of view {}",
            self.meta.view
        );
        self.assert_may_vote(slot);
        let vote = Vote { view: self.meta.view, digest: proposal.digest };
        // The signature on the PRE-PREPARE doubles as the primary's PREPARE.
        let statement = Statement::Prepare { view: vote.view, slot, digest: vote.digest };
        let signature = statement.sign(&self.config.common.keys);
        let id = self.config.common.id;
        if let Some(instance) = self.log.at(slot) {
            instance.note_prepare(id, vote, signature);
        }
        self.fetches.note_size(proposal.batch.cost_bytes());
        self.send_others(Body::PrePrepare { view: vote.view, slot, proposal: proposal.clone(), signature });
        self.accept(slot, vote, Some(proposal));
    }

    /// Handles PRE-PREPARE: accepts a proposal of the current view that is within the water marks and the quota.
    ///
    /// Anything else is dropped. A correct primary retransmits a proposal that merely came too early.
    pub(crate) fn on_pre_prepare(
        &mut self,
        now: Now,
        view: u64,
        slot: Slot,
        proposal: Named,
        signature: Signature,
    ) {
        let Some(primary) = self.config.primary(view) else { return };
        let is_acceptable = view == self.meta.view
            && self.meta.active
            && self.is_in_window(slot)
            && self.is_within_lookahead(slot)
            && self.has_room()
            && (slot != MEMBERSHIP_SLOT || proposal.batch.requests.is_empty())
            && proposal.batch.view == view
            && self.is_timely(now, proposal.batch.wall);
        if is_acceptable && let Some(instance) = self.log.at(slot) {
            let vote = Vote { view, digest: proposal.digest };
            instance.note_prepare(primary, vote, signature);
            self.fetches.note_size(proposal.batch.cost_bytes());
            self.accept(slot, vote, Some(proposal));
        }
    }

    /// Accepts a proposal, unless one was already accepted for this slot and view. Ignoring the second one is what defeats an
    /// equivocating primary (`OneProposalPerView`).
    pub(crate) fn accept(&mut self, slot: Slot, vote: Vote, proposal: Option<Named>) {
        let (view, active) = (self.meta.view, self.meta.active);
        assert_invariant!(
            active && vote.view == view,
            VotesInCurrentView,
            "accepting {vote:?} for {slot:?} in view {view}, active: {active}"
        );
        let Some(instance) = self.log.at(slot) else { return };
        let is_later = instance.record.accepted.is_none_or(|it| it.view < vote.view);
        // A proposal can contradict a commit certificate if the primary is Byzantine. It never gets our vote.
        let is_possible = instance.decided().is_none_or(|it| it == vote.digest);
        if !is_later || !is_possible {
            return;
        }
        instance.accept(vote, proposal);
        self.writes.mark_dirty(slot);
        self.advance(slot);
    }

    /// Handles a peer's PREPAREs, COMMITs and checkpoint reports. Votes of any view are kept, as they may arrive before its NEW-VIEW.
    pub(crate) fn on_votes(&mut self, from: NodeId, votes: &[(Statement, Signature)]) {
        for (statement, signature) in votes {
            match *statement {
                Statement::Prepare { view, slot, digest } => {
                    self.with_instance(slot, |instance| {
                        instance.note_prepare(from, Vote { view, digest }, *signature)
                    });
                    self.resend_overtaken(from, view, slot);
                }
                Statement::Commit { view, slot, digest } => {
                    self.with_instance(slot, |instance| {
                        instance.note_commit(from, Vote { view, digest }, *signature)
                    });
                }
                Statement::Executed { slot } => self.on_executed(from, slot, *signature),
                Statement::State { slot, digest } => self.on_state_vote(from, slot, digest, *signature),
                Statement::Request { .. } | Statement::ViewChange { .. } | Statement::NewView { .. } => {}
            }
        }
    }

    /// Updates the agreement state of a slot and then calls `advance`, unless the slot is compacted or too far ahead.
    pub(crate) fn with_instance(&mut self, slot: Slot, update: impl FnOnce(&mut Instance)) {
        if self.is_within_lookahead(slot)
            && let Some(instance) = self.log.at(slot)
        {
            update(instance);
            self.advance(slot);
        }
    }

    /// Whether a slot is at most two windows ahead of execution. Messages about later slots are dropped, so that a Byzantine peer cannot
    /// fill memory with them. A replica that lags further catches up first.
    pub(crate) fn is_within_lookahead(&self, slot: Slot) -> bool {
        slot.above(self.executed) <= 2 * self.config.window
    }

    /// Sends whichever votes are now due for a slot, and decides it if possible. A replica that may not vote, for example after disk
    /// damage, still learns decisions.
    pub(crate) fn advance(&mut self, slot: Slot) {
        if self.meta.active && self.may_sign() && self.is_in_window(slot) {
            self.send_prepare(slot);
            self.send_commit(slot);
        }
        self.decide(slot);
    }

    /// Sends PREPARE for the accepted proposal, once. The replica waits until it has the batch and not only its digest, so that a prepared
    /// batch can always be fetched from a correct replica.
    fn send_prepare(&mut self, slot: Slot) {
        self.assert_may_vote(slot);
        let (id, view) = (self.config.common.id, self.meta.view);
        let Some(instance) = self.log.get(slot) else { return };
        let Some(vote) = instance.record.accepted.filter(|it| it.view == view) else { return };
        if instance.has_prepare_from(id, view) || !instance.has_batch(vote.digest) {
            return;
        }
        let signature = self.broadcast_vote(Statement::Prepare { view, slot, digest: vote.digest });
        if let Some(instance) = self.log.at(slot) {
            instance.note_prepare(id, vote, signature);
        }
    }

    /// Sends COMMIT, once, after a quorum has sent matching PREPAREs.
    ///
    /// The prepared certificate is written first. A restarted replica could otherwise omit it from a VIEW-CHANGE, and the next view
    /// could lose a committed batch (`PreparedBeforeCommit`).
    fn send_commit(&mut self, slot: Slot) {
        self.assert_may_vote(slot);
        let (id, view) = (self.config.common.id, self.meta.view);
        let quorum = self.config.quorum();
        planted!(CommitsUnprepared in self.config => let quorum = 1);
        let Some(instance) = self.log.at(slot) else { return };
        let Some(vote) = instance.record.accepted.filter(|it| it.view == view) else { return };
        if instance.has_commit_from(id, view) || !instance.has_prepare_from(id, view) {
            return;
        }
        // After a restart the certificate may be on disk already, while the PREPAREs are gone.
        if !instance.is_prepared_in(view, quorum) {
            let Some(proof) = instance.prepared(slot, vote, quorum) else { return };
            instance.record.prepared = Some(proof);
            self.writes.mark_dirty(slot);
        }
        assert_invariant!(
            instance.is_prepared_in(view, self.config.quorum()),
            PreparedBeforeCommit,
            "COMMIT for {slot:?} in view {view} with {} PREPAREs",
            instance.record.prepared.as_ref().map_or(0, |it| it.votes.len())
        );
        let signature = self.broadcast_vote(Statement::Commit { view, slot, digest: vote.digest });
        if let Some(instance) = self.log.at(slot) {
            instance.note_commit(id, vote, signature);
        }
    }

    /// The precondition of signing a PRE-PREPARE, PREPARE or COMMIT for `slot`.
    fn assert_may_vote(&self, slot: Slot) {
        let (view, low) = (self.meta.view, self.low_water_mark());
        self.assert_may_sign();
        assert_invariant!(
            self.meta.active,
            VotesInCurrentView,
            "voting on {slot:?} during the change to view {view}"
        );
        assert_invariant!(
            self.is_in_window(slot),
            WithinWaterMarks,
            "voting on {slot:?} with low water mark {low:?} and window {}",
            self.config.window
        );
    }

    /// Stores a commit certificate once a quorum has sent matching COMMITs. No view change can alter the slot after that.
    fn decide(&mut self, slot: Slot) {
        let quorum = self.config.quorum();
        let Some(instance) = self.log.at(slot).filter(|instance| instance.decided().is_none()) else {
            return;
        };
        if let Some(proof) = instance.committed(slot, quorum) {
            instance.decide(proof);
            self.writes.mark_dirty(slot);
        }
    }
}
