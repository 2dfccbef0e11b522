//! Fault models, and the quorum sizes that follow from them.

/// Which faults a protocol survives, and how many replicas that takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultModel {
    /// Replicas stop or lose messages, but do not lie: `2f + 1` replicas survive `f` faults.
    Crash,
    /// Replicas may do anything: `3f + 1` replicas survive `f` faults.
    Byzantine,
}

impl FaultModel {
    /// How many of so many voters are a quorum: any two quorums share a voter that is not faulty, and those that are not
    /// faulty are one.
    ///
    /// # Source
    /// A majority (Raft §5.3); `2f + 1` of `3f + 1` (Castro & Liskov 1999, §4).
    pub const fn quorum(self, voters: u64) -> u64 {
        (voters + self.liars_max(voters)) / 2 + 1
    }

    /// How many of so many voters may lie.
    pub const fn liars_max(self, voters: u64) -> u64 {
        match self {
            FaultModel::Crash => 0,
            FaultModel::Byzantine => voters.saturating_sub(1) / 3,
        }
    }

    /// How many replicas survive so many faults.
    pub const fn replicas(self, faults: u64) -> u64 {
        match self {
            FaultModel::Crash => 2 * faults + 1,
            FaultModel::Byzantine => 3 * faults + 1,
        }
    }
}
