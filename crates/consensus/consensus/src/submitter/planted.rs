//! Historical bugs that a test can *plant* (switch on) in a [`Submitter`], to prove that the checks catch them. `bank!` generates the enum
//! `Planted` from the list below, in which the string before each bug is its category.
//!
//! A submitter proposes and retries its node's commands. It numbers them within a *session*, by which the state machine recognises a
//! retry, and it matches answers to requests by their *token*.

use super::{Submitter, SubmitterConfig};

pub(crate) fn is_planted(config: &SubmitterConfig, bug: Planted) -> bool {
    config.planted == Some(bug)
}

types::bank! {
    /// Each retry of a command gets a new number (Jepsen on Redis-Raft: retries applied again).
    "sessions" RenumbersRetries,
    /// A command is reported as refused while an earlier attempt is in flight (Jepsen on Redis-Raft: aborted reads).
    "sessions" RefusesTooEarly,
    /// Every read request has the same token, so a late answer serves a later read (etcd #20418).
    "reads" ReusesReadTokens,
    /// A late command is sent again, however large it is (Althing 0.5.0).
    "bandwidth" RepeatsSlowCommands,
}

impl Submitter {
    /// The body of `RenumbersRetries`: moves an outstanding command to a new number, and returns that number.
    pub(super) fn renumber(&mut self, number: u64) -> u64 {
        let Some(write) = self.writes.remove(&number) else { return number };
        self.writes.insert(self.number_next, write);
        self.number_next += 1;
        self.number_next - 1
    }
}
