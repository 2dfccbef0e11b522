//! Bugs that a test can plant, to prove that the simulator's checks notice them. No shipped build has them.

/// A deliberate bug in one of the cores.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// The coordinator tells the client of a commit before its record is durable.
    CommitBeforeDurable,
    /// The coordinator counts missing votes as yes.
    MissingVoteIsYes,
    /// A prepared participant aborts on its own when it times out.
    PreparedAbortsAlone,
    /// A prepared participant never asks for the outcome, so an orphaned branch keeps its locks.
    NeverInquires,
    /// Termination does not wait for a majority.
    MinorityTerminates,
    /// A participant accepts a proposal of an attempt older than the one that it has promised.
    IgnoresPromise,
}

include!("../../planted.rs");
