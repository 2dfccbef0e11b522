//! Known historical bugs that a test can plant, to prove that its checker notices them.

/// Whether who has this configuration suffers from a bug: the constant `false` unless the feature is on.
macro_rules! suffers {
    ($config:expr, $bug:ident) => {{
        #[cfg(feature = "planted")]
        let planted = $config.common.planted == Some(crate::Planted::$bug.id());
        #[cfg(not(feature = "planted"))]
        let planted = false;
        planted
    }};
}

/// Whether this replica suffers from a bug.
macro_rules! planted {
    ($pbft:expr, $bug:ident) => {
        suffers!($pbft.config, $bug)
    };
}

/// A gate, or none where this replica suffers from a bug that opens it early.
macro_rules! gated {
    ($pbft:expr, $bug:ident, $gate:expr) => {
        if planted!($pbft, $bug) { consensus::WriteSeq::NONE } else { $gate }
    };
}

#[cfg(feature = "planted")]
types::bank! {
    /// A new view begins without what was prepared before it (concord-bft PR #50, raijin #8).
    "B1" DropsPrepared,
    /// A replica refuses a new view whose stable checkpoint is later than its own, and asks for the next one, for ever
    /// (Hyperledger Fabric PR #1111).
    "B2" RefusesLaterCheckpoint,
    /// One replica answers a read without ordering it (the paper's read-only optimisation is not live, arXiv 2107.11144; without
    /// its quorum it is not even safe).
    "B3" ReadsUnordered,
    /// Nobody watches over single requests: a primary may leave out whom it likes, as long as it orders something
    /// (Aardvark, NSDI'09).
    "B4" IgnoresUnfairness,
    /// What was accepted is not durable, so that a restarted replica accepts something else in the same view
    /// (asonnino/hotstuff, `core.rs`).
    "B5" ForgetsAccepted,
    /// A replica sends COMMIT without a prepared certificate, the proof that a quorum accepted the same batch.
    "B1" CommitsUnprepared,
    /// Signatures are not checked: a Byzantine replica can pose as any other.
    "B4" SkipsSignatureCheck,
    /// A proposal leaves before it is durable.
    "GATE" ProposesEarly,
    /// Votes leave before what they rest on is durable.
    "GATE" VotesEarly,
    /// A replica says that it left a view before that is durable.
    "GATE" LeavesViewEarly,
    /// Damaged records are taken for a shorter log ("Protocol-Aware Recovery", FAST'18).
    "A2" DamageIsForgotten,
}
