//! The normal case: the primary proposes, and three rounds later everybody knows what a slot holds.
//!
//! ```text
//!   primary   ── PRE-PREPARE ──▶ PREPARE ══▶ COMMIT ══▶ decided      a quorum in each round; ══▶ everybody to everybody
//! ```
//!
//! # Source
//! Castro and Liskov, "Practical Byzantine Fault Tolerance" (OSDI 1999), §4.2.

use types::{NodeId, Now, Slot, WallTime};

use super::Pbft;
use crate::log::Instance;
use crate::message::Body;
use crate::record::Vote;
use crate::{Batch, Named, Signature, Statement};

/// The slot that tells the state machine who takes part: whatever is agreed on there, so that no primary can lie about it.
pub(crate) const MEMBERSHIP_SLOT: Slot = Slot(1);

impl Pbft {
    /// Orders what others ask for, as far as the window allows.
    pub(crate) fn propose(&mut self, now: Now) {
        while self.is_primary()
            && self.is_in_window(self.next)
            && self.is_within_lookahead(self.next)
            && self.has_room()
            && self.may_start_batch()
        {
            // A later view may have ordered something there, and this replica has not heard of that view yet.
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

    /// Whether few slots are under way, or the next batch is full anyway.
    fn may_start_batch(&self) -> bool {
        self.next.above(self.executed) <= self.config.inflight_slots_max
            || self.pool.fills(self.config.common.entry_bytes_max)
    }

    /// Whether there is room for another batch that is not executed yet. Every primary has its own share, so that a liar
    /// fills neither the memory nor what the next one needs (P9).
    fn has_room(&self) -> bool {
        self.log.bytes_above(self.executed, self.meta.view) < self.config.common.unapplied_bytes_max
    }

    /// The time for the next proposal: not before that of any other that this replica knows, so that time goes on although
    /// the last primary's clock was ahead. With a liar among the primaries only the state machine can see to that.
    fn next_timestamp(&self, now: Now) -> WallTime {
        let accepted = |instance: &Instance| Some(instance.batch(instance.record.accepted?.digest)?.wall);
        let open = self.log.above(self.executed).filter_map(|(_, instance)| accepted(instance)).max();
        now.wall.max(self.wall).max(open.unwrap_or(self.wall))
    }

    /// Whether a proposal's time is not too far ahead. What is ordered already has that time too.
    fn is_timely(&self, now: Now, wall: WallTime) -> bool {
        wall <= self.wall || wall.0.saturating_sub(now.wall.0) <= self.config.wall_ahead_max_ms
    }

    fn propose_in(&mut self, slot: Slot, proposal: Named) {
        let vote = Vote { view: self.meta.view, digest: proposal.digest };
        // Proposing is preparing: the primary's signature counts as its PREPARE.
        let statement = Statement::Prepare { view: vote.view, slot, digest: vote.digest };
        let signature = statement.sign(&self.config.common.keys);
        let id = self.config.common.id;
        if let Some(instance) = self.log.at(slot) {
            instance.note_prepare(id, vote, signature);
        }
        self.send_others(Body::PrePrepare { view: vote.view, slot, proposal: proposal.clone(), signature });
        self.accept(slot, vote, Some(proposal));
    }

    pub(crate) fn on_pre_prepare(
        &mut self,
        now: Now,
        (view, slot): (u64, Slot),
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
            self.accept(slot, vote, Some(proposal));
        }
    }

    /// Takes the one proposal of a view for a slot (P1).
    pub(crate) fn accept(&mut self, slot: Slot, vote: Vote, proposal: Option<Named>) {
        let Some(instance) = self.log.at(slot) else { return };
        let is_later = instance.record.accepted.is_none_or(|it| it.view < vote.view);
        // Something else than what is ordered can only be proposed if more lie than may.
        let is_possible = instance.decided().is_none_or(|it| it == vote.digest);
        if !is_later || !is_possible {
            return;
        }
        instance.accept(vote, proposal);
        self.writes.mark_dirty(slot);
        self.advance(slot);
    }

    pub(crate) fn on_votes(&mut self, from: NodeId, votes: &[(Statement, Signature)]) {
        for (statement, signature) in votes {
            match *statement {
                Statement::Prepare { view, slot, digest } => {
                    self.with_instance(slot, |instance| {
                        instance.note_prepare(from, Vote { view, digest }, *signature)
                    });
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

    /// Lets a slot hear something.
    pub(crate) fn with_instance(&mut self, slot: Slot, update: impl FnOnce(&mut Instance)) {
        if self.is_within_lookahead(slot)
            && let Some(instance) = self.log.at(slot)
        {
            update(instance);
            self.advance(slot);
        }
    }

    /// Whether a slot is near enough to what this replica has executed to keep anything of it: whoever lags further behind
    /// gets a state first.
    pub(crate) fn is_within_lookahead(&self, slot: Slot) -> bool {
        slot.above(self.executed) <= 2 * self.config.window
    }

    /// Says and concludes what can be said and concluded about a slot now.
    pub(crate) fn advance(&mut self, slot: Slot) {
        if self.meta.active && self.may_sign() && self.is_in_window(slot) {
            self.send_prepare(slot);
            self.send_commit(slot);
        }
        self.decide(slot);
    }

    /// PREPARE: this is the proposal that I accepted, and I have the batch.
    fn send_prepare(&mut self, slot: Slot) {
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

    /// COMMIT: a quorum accepted the same, and the proof of it is in my log (P2).
    fn send_commit(&mut self, slot: Slot) {
        let (id, view) = (self.config.common.id, self.meta.view);
        let threshold = if planted!(self, CommitsUnprepared) { 1 } else { self.config.quorum() };
        let Some(instance) = self.log.at(slot) else { return };
        let Some(vote) = instance.record.accepted.filter(|it| it.view == view) else { return };
        if instance.has_commit_from(id, view) || !instance.has_prepare_from(id, view) {
            return;
        }
        if instance.record.prepared.as_ref().is_none_or(|it| it.view < view) {
            let Some(proof) = instance.prepared(slot, vote, threshold) else { return };
            instance.record.prepared = Some(proof);
            self.writes.mark_dirty(slot);
        }
        let signature = self.broadcast_vote(Statement::Commit { view, slot, digest: vote.digest });
        if let Some(instance) = self.log.at(slot) {
            instance.note_commit(id, vote, signature);
        }
    }

    /// A quorum has committed: this is what the slot holds, whatever happens to the view.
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
