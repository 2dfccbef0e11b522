//! Bugs that a test can plant, to prove that the simulator's checks notice them. No shipped build has them.

/// A deliberate bug in the core.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A standing queue always serves its newest write.
    NewestAlwaysWins,
    /// A write is admitted although its client has left.
    AbandonedIsAdmitted,
    /// Large writes enter the log without a limit on their bytes.
    BytesWeighNothing,
    /// A member begins its next script without waiting for the writes that were held up at other members.
    ScriptsTakeNoTurns,
}

include!("../../planted.rs");
