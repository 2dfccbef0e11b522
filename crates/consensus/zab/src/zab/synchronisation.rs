//! Phase 2, synchronisation: a quorum adopts the leader's initial history, which is the log with which it starts its epoch.
//!
//! ```text
//!   leader:    currentEpoch = epoch, durably ──▶ leads; its first Append says where the initial history ends (NEWLEADER)
//!   follower:  has the whole initial history ──▶ truncates the rest, currentEpoch = epoch ──one write──▶ Appended (the ACK)
//! ```
//!
//! A replica's currentEpoch is the latest epoch whose initial history it has adopted, and `self.epoch` is the latest that it has
//! accepted. An election compares histories (logs) by currentEpoch first. If currentEpoch became durable before the history, a follower
//! with missing entries could win the next election (`FullHistoryAdopted`). If the ACK were sent before currentEpoch is durable, a
//! history without the committed entries could win that election (`DurableBeforeReply`). Writes are atomic and ordered, so both are easy
//! to avoid: currentEpoch goes into the same write as the last part of the history, and the ACK waits for that write.
//!
//! On a follower, `following.start` is the last log index of the initial history, and `following.verified` the last one known to match
//! the leader's log. A *gate* is the disk write that must be durable before a message is sent or a step is taken, and `gate_meta()` is
//! `NONE` once both epochs are durable. `planted!` lets tests inject known bugs, and changes nothing otherwise.

use consensus::WriteSeq;
use types::{Now, assert_invariant, planted};

use super::{Campaign, Zab};

/// The leader's side.
impl Zab {
    /// Makes this replica's log the epoch's initial history. The caller has checked that a quorum accepted the epoch.
    pub(super) fn become_elected(&mut self) {
        let (epoch, current, leader) = (self.epoch.number, self.current_epoch, self.leader);
        let is_unused = current < epoch && leader.is_none();
        assert_invariant!(
            is_unused,
            ElectionSafety,
            "wins epoch {epoch} with currentEpoch {current}, leader {leader:?}"
        );
        self.campaign = Campaign::Elected;
        self.save_current_epoch();
    }

    /// Starts to lead once currentEpoch is durable. Before that, the leader's own copy of an entry must not count towards a commit: after a
    /// crash, this replica would report its old currentEpoch, and could lose the election to a replica with a later one that lacks the
    /// entry.
    pub(crate) fn lead_if_durable(&mut self, now: Now) {
        let is_durable = self.gate_meta() == WriteSeq::NONE;
        planted!(LeadsEarly in self.config => let is_durable = true);
        if matches!(self.campaign, Campaign::Elected) && is_durable {
            self.become_leader(now);
        }
    }

    fn become_leader(&mut self, now: Now) {
        let (epoch, current, pending) = (self.epoch.number, self.current_epoch, self.writes.gate_meta());
        let is_durable = current == epoch && pending == WriteSeq::NONE;
        assert_invariant!(
            is_durable,
            DurableBeforeReply,
            "leads epoch {epoch} with currentEpoch {current}, awaiting {pending:?}"
        );
        self.campaign = Campaign::None;
        let start = self.log.last();
        self.lead(now, start);
    }

    /// Sets currentEpoch to the accepted epoch, in the same disk write as the pending log changes.
    fn save_current_epoch(&mut self) {
        self.current_epoch = self.epoch.number;
        self.writes.save_meta_in_epoch();
    }
}

/// A follower's side.
impl Zab {
    /// Adopts the leader's initial history, once this follower has received all of it.
    pub(super) fn synchronise(&mut self) {
        let has_history = self.holds_history();
        planted!(EpochBeforeHistory in self.config => let has_history = true);
        planted!(AdoptsPartialHistory in self.config =>
            let has_history = has_history || self.bug_lacks_at_most_one());
        if self.current_epoch == self.epoch.number || self.leader.is_none() || !has_history {
            return;
        }
        let (epoch, start, verified) = (self.epoch.number, self.following.start, self.following.verified);
        let is_complete = start.is_some_and(|start| verified >= start);
        assert_invariant!(
            is_complete,
            FullHistoryAdopted,
            "adopts epoch {epoch} with {verified:?} of {start:?}"
        );
        self.truncate_unmatched();
        let last = self.log.last();
        assert_invariant!(
            last == verified,
            PrimaryOrder,
            "adopts epoch {epoch} up to {verified:?}, keeps up to {last:?}"
        );
        self.save_current_epoch();
    }

    /// TRUNC: removes the entries beyond the part that matches the leader's log. Under the new currentEpoch, an old leader's leftover
    /// proposals would pass for part of this epoch's history (`PrimaryOrder`).
    fn truncate_unmatched(&mut self) {
        planted!(KeepsTail in self.config => return);
        let first = self.following.verified.next();
        if first <= self.log.last() {
            self.truncate_from(first);
        }
    }
}
