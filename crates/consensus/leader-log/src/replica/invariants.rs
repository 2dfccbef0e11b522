//! The checks that span several handlers. Each assertion names its invariant, such as `ElectionSafety`.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. A *step* handles one input, and a *flush* ends a batch of them.
//! `emitted` is the last slot handed to the state machine, `checkpoint` the last one that the state machine holds durably, and `verified`
//! the last one known to match the leader's log. The log is compacted up to its `base`. A leader's `start` is the slot at or below which
//! lie all the entries that it inherited from earlier epochs.
//!
//! Three kinds are here: checks of the state between batches, the postcondition of every step, and helpers for the assertions in the
//! handlers. A helper derives its answer by another route than the code that it guards, so that one mistake cannot fool both.

use consensus::{FaultModel, Role, WriteSeq};
use types::{BrokenInvariant, Epoch, NodeId, Slot, assert_invariant, ensure_invariant};

use super::Replica;
use crate::Integrity;

/// The invariants that a protocol adds to those of [`Replica`]. [`protocol!`](crate::protocol) checks both.
pub trait Invariants {
    /// Checks the invariants whose cost is bounded by the number of members. The server runs these after every flush.
    ///
    /// # Errors
    /// The invariant that is broken.
    fn check(&self) -> Result<(), BrokenInvariant>;

    /// Checks the invariants that need a scan of the state. Only simulators and tests run these.
    ///
    /// # Errors
    /// The invariant that is broken.
    fn scan(&self) -> Result<(), BrokenInvariant> {
        Ok(())
    }
}

/// The positions that no step or flush may move back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watermarks {
    epoch: Epoch,
    commit: Slot,
    emitted: Slot,
    verified: Slot,
    /// The end of the log, if this replica leads.
    leader_last: Option<Slot>,
}

/// Assertions for the handlers.
impl Replica {
    #[inline]
    pub(crate) fn watermarks(&self) -> Watermarks {
        let Replica { epoch, commit, emitted, .. } = *self;
        let leader_last = self.leads().then(|| self.log.last());
        Watermarks { epoch, commit, emitted, verified: self.following.verified, leader_last }
    }

    /// The postcondition of every step and flush, including those of a protocol's own handlers.
    pub(crate) fn assert_not_behind(&self, before: Watermarks) {
        let after = self.watermarks();
        assert_invariant!(after.epoch >= before.epoch, EpochNeverFalls, "{before:?} became {after:?}");
        assert_invariant!(after.commit >= before.commit, CommitNeverFalls, "{before:?} became {after:?}");
        assert_invariant!(after.emitted >= before.emitted, ApplyInOrder, "{before:?} became {after:?}");
        if after.epoch == before.epoch {
            assert_invariant!(
                after.verified >= before.verified,
                VerifiedNeverTruncated,
                "{before:?} became {after:?}"
            );
            let is_append_only = after.leader_last.is_none() || after.leader_last >= before.leader_last;
            assert_invariant!(is_append_only, LeaderAppendOnly, "{before:?} became {after:?}");
        }
    }

    /// The precondition of a leader's handlers.
    #[track_caller]
    pub(crate) fn assert_leads(&self) {
        assert_invariant!(
            self.leads(),
            HandlerMatchesRole,
            "acts as the leader of {:?}, which is {:?}",
            self.epoch,
            self.leader
        );
    }

    /// The precondition of the handlers for a leader's messages.
    #[track_caller]
    pub(crate) fn assert_follows(&self, sender: NodeId) {
        let Replica { epoch, leader, .. } = *self;
        assert_invariant!(
            !self.leads() && leader == Some(sender),
            HandlerMatchesRole,
            "acts as a follower of {sender:?}, but the leader of {epoch:?} is {leader:?}"
        );
    }

    /// Asserts that a message that waits for write `gate` cannot leave before the current epoch and vote are durable.
    #[track_caller]
    pub fn assert_meta_gated(&self, gate: WriteSeq) {
        let needed = self.writes.gate_meta();
        assert_invariant!(
            gate >= needed,
            DurableBeforeReply,
            "a reply in {:?} waits for {gate:?}, not for {needed:?}",
            self.epoch
        );
    }

    /// Whether the nodes for which `has` is true are a quorum of the latest configuration in the log. It cross-checks
    /// [`quorum_value`](Replica::quorum_value), which sorts the nodes' values, by counting the nodes instead. Until bootstrap is complete
    /// (`founded`), a quorum is all voters.
    pub(crate) fn recount_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        let membership = self.configurations.current();
        if self.founded {
            membership.is_quorum_of(FaultModel::Crash, has)
        } else {
            membership.voters().all(has)
        }
    }
}

/// Checks of the state between batches.
impl Replica {
    /// Checks the shared invariants whose cost is bounded by the number of members. `campaign` is the protocol's
    /// [`Core::campaign`](crate::Core::campaign).
    ///
    /// # Errors
    /// The invariant that is broken. Only our own bug can cause this.
    pub fn check(&self, campaign: Role) -> Result<(), BrokenInvariant> {
        self.log.check()?;
        self.check_positions()?;
        self.check_role(campaign)?;
        self.check_leader_state()
    }

    /// Checks the shared invariants that need a scan of the log or of the appends in flight.
    ///
    /// # Errors
    /// The invariant that is broken. Only our own bug can cause this.
    pub fn scan(&self) -> Result<(), BrokenInvariant> {
        self.log.scan()?;
        let mut peers = self.leading.iter().flat_map(|leading| &leading.progress);
        peers.try_for_each(|(peer, progress)| progress.scan(*peer))
    }

    /// Checks the order of the positions in the log: base ≤ checkpoint ≤ applied ≤ emitted ≤ commit ≤ verified ≤ last.
    fn check_positions(&self) -> Result<(), BrokenInvariant> {
        let Replica { checkpoint, applied, emitted, commit, .. } = *self;
        let (base, cached, last) = (self.log.base(), self.log.cache_first(), self.log.last());
        ensure_invariant!(commit <= last, CommitWithinLog, "commit {commit:?}, last {last:?}");
        ensure_invariant!(
            [checkpoint, applied, emitted, commit].is_sorted(),
            ApplyInOrder,
            "checkpoint {checkpoint:?}, applied {applied:?}, emitted {emitted:?}, commit {commit:?}"
        );
        ensure_invariant!(
            base <= applied,
            LogContiguous,
            "the log starts after {base:?}, applied {applied:?}"
        );
        // Committed entries are handed over from the cache, so none may be evicted before that.
        ensure_invariant!(
            cached <= emitted.next(),
            ApplyInOrder,
            "emitted {emitted:?}, cached from {cached:?}"
        );
        let durable = self.writes.durable_slot();
        ensure_invariant!(durable <= last, DurableBeforeReply, "durable {durable:?}, last {last:?}");
        if !self.leads() {
            let verified = self.following.verified;
            ensure_invariant!(
                commit <= verified,
                CommitWithinVerified,
                "commit {commit:?}, verified {verified:?}"
            );
            ensure_invariant!(verified <= last, AckMatchesLeader, "verified {verified:?}, last {last:?}");
        }
        Ok(())
    }

    /// Checks that the role agrees with the epoch, the known leader and the state of the disk.
    ///
    /// Each disk has a random id, and the configuration stores the id of each voter's disk, so that a wiped voter is recognised
    /// (`VoterDiskPinned`). That is not checked here: a wiped replica may already be a candidate when it learns that its id differs.
    fn check_role(&self, campaign: Role) -> Result<(), BrokenInvariant> {
        let Replica { epoch, leader, integrity, .. } = *self;
        let (leads, campaigns, last_epoch) =
            (self.leads(), campaign != Role::Follower, self.log.last_epoch());
        ensure_invariant!(
            last_epoch <= epoch,
            LogEpochsOrdered,
            "the log ends in {last_epoch:?}, current {epoch:?}"
        );
        ensure_invariant!(
            integrity == Integrity::Intact || !(leads || campaigns),
            DamagedReplicaAbstains,
            "{:?} in {epoch:?} with {integrity:?}",
            self.role(campaign)
        );
        ensure_invariant!(
            leads == (leader == Some(self.config.id)) && !(campaigns && leader.is_some()),
            ElectionSafety,
            "leads: {leads}, campaign {campaign:?}, but the known leader of {epoch:?} is {leader:?}"
        );
        Ok(())
    }

    /// Checks a leader's record of each peer, and that it has not committed an inherited entry by counting its copies.
    fn check_leader_state(&self) -> Result<(), BrokenInvariant> {
        let Some(leading) = &self.leading else { return Ok(()) };
        for (peer, progress) in &leading.progress {
            progress.check(*peer, self.log.last(), &self.config)?;
        }
        let (commit, start) = (self.commit, leading.start);
        // An entry of an earlier epoch may be the last committed one only if it was committed before this leader's election, or if the
        // commit index has reached `start` (Raft, Figure 8).
        let inherited = leading.commit_inherited.max(self.checkpoint);
        ensure_invariant!(
            commit <= inherited || commit >= start || self.log.epoch_at(commit) == Some(self.epoch),
            CommitByQuorum,
            "committed {commit:?} of an earlier epoch by counting, before a quorum holds {start:?}"
        );
        Ok(())
    }
}
