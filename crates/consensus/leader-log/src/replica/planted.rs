//! Deliberately faulty code, which the handlers call through `plant!` hooks. A test switches a bug on (*plants* it) to prove that a check
//! catches it. This module is compiled only in a development build.
//!
//! Each hook does nothing, or returns the correct value that it was given, unless its bug is planted. [`Planted`] describes the bugs, and
//! `planted!(self, Bug)` says whether one is switched on. A *slot* is a log index, and an *epoch* is a term, ballot or view.

use std::sync::Arc;

use consensus::{Config, Membership, WriteSeq};
use types::{Epoch, NodeId, Slot, Time};

use super::Replica;
use super::read::Reader;
use crate::{Log, Planted, Salvage};

impl Replica {
    /// Makes an empty log claim that it holds the leader's entries up to `prev`.
    pub(super) fn bug_acks_gap(&mut self, prev: Slot, prev_epoch: Epoch) {
        if planted!(self, AcksGap) && self.log.last() == Slot::ZERO && prev > Slot::ZERO {
            self.log = Log::new(prev, prev_epoch);
            self.writes.reset_to(prev);
        }
    }

    /// Truncates the log after an append that brought nothing new. `next` is the slot after that append's entries.
    pub(super) fn bug_old_append_truncates(&mut self, next: Slot) {
        let first = next.max(self.commit.next());
        if planted!(self, OldAppendTruncates) && first <= self.log.last() {
            self.log.truncate_from(first);
            self.writes.truncate_from(first);
            self.following.verified = self.following.verified.min(first.prev());
        }
    }

    /// Lets a follower commit up to the end of its log, instead of only up to `verified`, the last slot known to match the leader's.
    pub(super) fn bug_trusts_commit_index(&self, verified: Slot) -> Slot {
        if planted!(self, TrustsCommitIndex) { self.log.last() } else { verified }
    }

    /// Counts the leader's whole log as durable.
    pub(super) fn bug_counts_unsynced(&self, durable: Slot) -> Slot {
        if planted!(self, CountsUnsynced) { self.log.last() } else { durable }
    }

    /// Tries to commit without waiting for the leader's own write to complete.
    pub(super) fn bug_commits_before_sync(&mut self) {
        if planted!(self, CountsUnsynced) {
            self.try_commit();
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
        if planted!(self, CountsUnsorted) && count >= 5 { voters.nth(count / 2).map(held) } else { correct }
    }

    /// Hands committed entries to the state machine without waiting for `gate`, the write that makes them durable.
    pub(super) fn bug_emits_early(&self, gate: WriteSeq) -> WriteSeq {
        if planted!(self, CountsUnsynced, EmitsEarly) { WriteSeq::NONE } else { gate }
    }

    #[inline]
    pub(super) fn bug_reconfigures_on_commit<'a>(
        &'a self,
        latest: &'a Arc<Membership>,
    ) -> &'a Arc<Membership> {
        if planted!(self, ReconfiguresOnCommit) { self.configurations.settled() } else { latest }
    }

    /// Lets one half of a joint configuration decide alone.
    pub(super) fn bug_one_majority_decides<T: Ord + Copy>(
        &self,
        membership: &Membership,
        value: impl Fn(NodeId) -> T,
        correct: Option<T>,
    ) -> Option<T> {
        if planted!(self, CountsNewAlone) {
            membership.settled().quorum_value(value)
        } else if planted!(self, CountsOldAlone) && membership.is_joint() {
            Membership::of(membership.outgoing.iter().copied()).quorum_value(value)
        } else {
            correct
        }
    }

    /// Goes straight to the new voters, without a joint configuration.
    pub(super) fn bug_skips_joint(&self, next: Membership) -> Membership {
        if planted!(self, SkipsJoint) { next.settled() } else { next }
    }

    /// Pretends that the leader has just heard from a quorum.
    pub(super) fn bug_skips_check_quorum(&self, now: Time, contact: Time) -> Time {
        if planted!(self, SkipsCheckQuorum) { now } else { contact }
    }

    pub(super) fn bug_reads_at_applied(&self, commit: Slot) -> Slot {
        if planted!(self, ReadsAtApplied) { self.applied } else { commit }
    }

    /// Gives every ReadIndex heartbeat round the number 1.
    pub(super) fn bug_reuses_read_rounds(&mut self) {
        if planted!(self, ReusesReadRounds)
            && let Some(leading) = &mut self.leading
        {
            leading.rounds.latest = 1;
            leading.progress.values_mut().for_each(|progress| progress.round = 0);
        }
    }

    pub(super) fn bug_answers_followers_without_lease(&self, reader: Reader, has_lease: bool) -> bool {
        has_lease || (matches!(reader, Reader::Peer(..)) && planted!(self, AnswersFollowersWithoutLease))
    }

    /// Extends the lease on a peer's reply, without checking the rate of that peer's clock.
    pub(super) fn bug_trusts_clocks(&mut self, peer: NodeId, sent: Time) {
        if planted!(self, TrustsClocks)
            && let Some(progress) = self.progress(peer)
        {
            progress.clock.promised = progress.clock.promised.max(sent);
        }
    }

    /// Keeps a restarted replica from replaying its log: a sole voter never campaigns, or the whole log counts as handed to the state
    /// machine.
    pub(super) fn bug_skips_replay(&mut self) {
        let is_sole_voter = self.is_quorum(|node| node == self.config.id);
        if planted!(self, SoleVoterNeverCampaigns) && is_sole_voter && self.log.last() > self.applied {
            self.election_timer.deadline = Time(u64::MAX);
        }
        if planted!(self, NeverReplays) {
            (self.commit, self.emitted) = (self.log.last(), self.log.last());
            self.following.verified = self.commit;
        }
    }

    /// Claims that a damaged log has been restored as far as any leader could ask.
    pub(super) fn bug_repair_ends_early(&self, repaired: Slot) -> Slot {
        if planted!(self, RepairEndsEarly) { Slot(u64::MAX) } else { repaired }
    }
}

impl Salvage {
    /// Hides that a restart found records missing, and for `DamageFallsBack` also discards the log.
    pub(super) fn bug_hides_damage(mut self, config: &Config, applied: Slot, epoch: Epoch) -> Salvage {
        let is_planted = |bug: Planted| config.planted == Some(bug.id());
        if self.lost && is_planted(Planted::DamageFallsBack) {
            self.log = Log::new(applied, epoch);
        }
        self.lost &= !is_planted(Planted::DamageFallsBack) && !is_planted(Planted::DamageIsTruncation);
        self
    }
}
