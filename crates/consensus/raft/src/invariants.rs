//! The invariants that Raft adds to those of [`leader_log::Replica`].
//!
//! The shared replication layer calls a term an *epoch* and a log index a *slot*.

use consensus::Role;
use leader_log::{Core, Invariants};
use types::{BrokenInvariant, ensure_invariant};

use crate::Raft;

impl Invariants for Raft {
    /// A candidate or leader has voted for itself, and the first entry that a leader appended, at slot `start`, still has its term.
    fn check(&self) -> Result<(), BrokenInvariant> {
        let (term, vote) = (self.term(), self.vote);
        if self.campaign() == Role::Candidate || self.leads() {
            ensure_invariant!(
                vote == Some(self.config.id),
                ElectionSafety,
                "campaigned in term {term}, but voted for {vote:?}"
            );
        }
        let Some(leading) = &self.leading else { return Ok(()) };
        let (start, found) = (leading.start, self.log.epoch_at(leading.start));
        ensure_invariant!(
            found.is_none_or(|epoch| epoch == self.epoch),
            LeaderAppendOnly,
            "term {term} began at {start:?}, which now holds an entry of {found:?}"
        );
        Ok(())
    }
}
