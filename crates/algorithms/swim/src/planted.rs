//! Bugs that a test can plant, to prove that the simulator's checks notice them. No shipped build has them.

/// A deliberate bug in the core.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A refutation keeps the incarnation of the accusation.
    RefutesWithSameIncarnation,
    /// An old `Alive` overrides a suspicion of the same incarnation.
    StaleAliveWins,
    /// A suspicion never ends in `Dead`.
    SuspicionNeverExpires,
    /// An unanswered ping is not repeated through relays.
    NoIndirectProbes,
    /// A restarted member does not correct the metadata that the group remembers of it.
    KeepsStaleMetadata,
    /// Members that are believed dead are never contacted again, so a partition does not heal.
    NeverReconnects,
}

include!("../../planted.rs");
