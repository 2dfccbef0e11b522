//! Known historical bugs that a test can *plant* (switch on), to prove that its checker notices them. `bank!` generates the enum `Planted`
//! from the list below, in which the string before each bug is its category.

use crate::Config;

pub(crate) fn is_planted(config: &Config, bug: Planted) -> bool {
    config.common.planted == Some(bug.id())
}

types::bank! {
    /// A new view drops the batches that were prepared in earlier views (concord-bft PR #50, raijin #8).
    "leader change" DropsPrepared,
    /// A replica refuses a new view whose stable checkpoint is later than its own, and asks for the next one, for ever
    /// (Hyperledger Fabric PR #1111).
    "liveness" RefusesLaterCheckpoint,
    /// One replica answers a read without ordering it (the paper's read-only optimisation is not live, arXiv 2107.11144; without
    /// its quorum it is not even safe).
    "reads" ReadsUnordered,
    /// Backups time only overall progress, so a primary can censor some requests as long as it orders others
    /// (Aardvark, NSDI'09).
    "Byzantine" IgnoresCensorship,
    /// An accepted proposal is not durable, so a restarted replica accepts another in the same view
    /// (asonnino/hotstuff, `core.rs`).
    "restart" ForgetsAccepted,
    /// A replica sends COMMIT without a prepared certificate, the proof that a quorum accepted the same batch.
    "commit rule" CommitsUnprepared,
    /// Signatures are not checked: a Byzantine replica can pose as any other.
    "Byzantine" SkipsSignatureCheck,
    /// A PRE-PREPARE is sent before it is durable.
    "early release" ProposesEarly,
    /// Votes are sent before the records that they depend on are durable.
    "early release" VotesEarly,
    /// A VIEW-CHANGE is sent before the new view number is durable.
    "early release" LeavesViewEarly,
    /// Damaged records are treated as a shorter log ("Protocol-Aware Recovery", FAST'18).
    "corruption" DamageIsForgotten,
    /// The view timer runs while a replica waits for disks, so slow ones cause one view change after another (Althing 0.7.0).
    "liveness" ViewTimerIgnoresDisks,
}
