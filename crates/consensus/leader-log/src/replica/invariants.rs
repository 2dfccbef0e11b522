//! The invariants that one replica can check on its own state. The crate's documentation lists them by name.

use consensus::Role;
use types::{BrokenInvariant, ensure_invariant};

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
    /// `VoterDiskPinned` is not checked here: a candidate may learn only during its campaign that another disk is pinned for its id.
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
        let inherited = leading.commit_inherited.max(self.checkpoint);
        ensure_invariant!(
            commit <= inherited || commit >= start || self.log.epoch_at(commit) == Some(self.epoch),
            CommitByQuorum,
            "committed {commit:?} of an earlier epoch by counting, before a quorum holds {start:?}"
        );
        Ok(())
    }
}
