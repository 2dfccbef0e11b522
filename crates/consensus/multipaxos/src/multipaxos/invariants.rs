//! The invariants that Multi-Paxos adds to those of [`leader_log::Replica`].

use consensus::Role;
use leader_log::{Core, Invariants};
use types::{BrokenInvariant, ensure_invariant};

use super::MultiPaxos;
use crate::record::is_blank;

impl Invariants for MultiPaxos {
    /// A proposer uses only its own ballots, the log above the commit index is of the current ballot, and a leader has
    /// proposed its whole window again.
    fn check(&self) -> Result<(), BrokenInvariant> {
        let (ballot, commit) = (self.epoch, self.commit);
        if self.campaign() == Role::Candidate || self.leads() {
            ensure_invariant!(
                ballot.proposer == self.config.id,
                ElectionSafety,
                "proposes in another node's {ballot:?}"
            );
        }
        let found = self.log.epoch_at(commit.next());
        ensure_invariant!(
            found.is_none_or(|epoch| epoch == ballot),
            LogInCurrentBallot,
            "the entry after commit {commit:?} is of {found:?}, current {ballot:?}"
        );
        ensure_invariant!(
            !self.leads() || self.window.is_empty(),
            HighestBallotWins,
            "the leader did not propose {:?} again",
            self.window.keys()
        );
        Ok(())
    }

    /// The window holds only real values, above the log, and of no ballot later than the promised one.
    fn scan(&self) -> Result<(), BrokenInvariant> {
        let last = self.log.last();
        for (slot, accepted) in &self.window {
            let ballot = accepted.record.epoch;
            ensure_invariant!(
                *slot > last && ballot <= self.epoch && !is_blank(&accepted.record),
                LogInCurrentBallot,
                "the window holds {slot:?} in {ballot:?}; last {last:?}, current {:?}",
                self.epoch
            );
        }
        Ok(())
    }
}
