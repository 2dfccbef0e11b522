//! The longer wrong branches of the `planted!` statements in the handlers. [`Planted`](crate::Planted) describes the bugs. This module is
//! compiled only in a development build.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view.

use consensus::Membership;
use types::{Epoch, NodeId, Slot, Time};

use super::Replica;
use crate::{Log, Salvage};

impl Replica {
    /// Makes an empty log claim that it holds the leader's entries up to `prev`.
    pub(super) fn bug_acks_gap(&mut self, prev: Slot, prev_epoch: Epoch) {
        if self.log.last() == Slot::ZERO && prev > Slot::ZERO {
            self.log = Log::new(prev, prev_epoch);
            self.writes.reset_to(prev);
        }
    }

    /// Truncates the log after an append that brought nothing new. `next` is the slot after that append's entries.
    pub(super) fn bug_old_append_truncates(&mut self, next: Slot) {
        let first = next.max(self.commit.next());
        if first <= self.log.last() {
            self.log.truncate_from(first);
            self.writes.truncate_from(first);
            self.following.verified = self.following.verified.min(first.prev());
        }
    }

    /// Takes the middle voter's match index, without sorting the indexes first. `held` gives each voter's.
    pub(super) fn bug_counts_unsorted(
        &self,
        held: impl Fn(NodeId) -> Slot,
        correct: Option<Slot>,
    ) -> Option<Slot> {
        let mut voters = self.membership().voters();
        let count = voters.clone().count();
        if count >= 5 { voters.nth(count / 2).map(held) } else { correct }
    }

    /// Gives every ReadIndex heartbeat round the number 1.
    pub(super) fn bug_reuses_read_rounds(&mut self) {
        if let Some(leading) = &mut self.leading {
            leading.rounds.latest = 1;
            leading.progress.values_mut().for_each(|progress| progress.round = 0);
        }
    }

    /// Extends the lease on a peer's reply, without checking the rate of that peer's clock.
    pub(super) fn bug_trusts_clocks(&mut self, peer: NodeId, sent: Time) {
        if let Some(progress) = self.progress(peer) {
            progress.clock.promised = progress.clock.promised.max(sent);
        }
    }

    /// Keeps a restarted sole voter from campaigning while it has entries to replay.
    pub(super) fn bug_never_campaigns(&mut self) {
        let is_sole_voter = self.is_quorum(|node| node == self.config.id);
        if is_sole_voter && self.log.last() > self.applied {
            self.election_timer.deadline = Time(u64::MAX);
        }
    }

    /// Counts the whole log of a restarted replica as handed to the state machine.
    pub(super) fn bug_skips_replay(&mut self) {
        self.commit = self.log.last();
        self.emitted = self.commit;
        self.following.verified = self.commit;
    }
}

/// What the old voters of a joint configuration have reached, without the new ones.
pub(super) fn old_majority<T: Ord + Copy>(membership: &Membership, value: impl Fn(NodeId) -> T) -> Option<T> {
    match membership.is_joint() {
        true => Membership::of(membership.outgoing.iter().copied()).quorum_value(value),
        false => membership.quorum_value(value),
    }
}

impl Salvage {
    /// Hides that a restart found records missing.
    pub(super) fn bug_hides_damage(mut self) -> Salvage {
        self.lost = false;
        self
    }

    /// Silently discards a log in which a restart found records missing.
    pub(super) fn bug_falls_back(mut self, (applied, epoch): (Slot, Epoch)) -> Salvage {
        if self.lost {
            self.log = Log::new(applied, epoch);
        }
        self.bug_hides_damage()
    }
}
