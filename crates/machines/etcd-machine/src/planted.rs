//! Known historical bugs that a test can plant, to prove that its checker notices them.

/// What a store suffers from; nothing in a release build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bugs(#[cfg(development)] pub(crate) Option<Planted>);

#[cfg(development)]
pub(crate) fn is_planted(bugs: &Bugs, bug: Planted) -> bool {
    bugs.0 == Some(bug)
}

#[cfg(development)]
types::bank! {
    /// The record of the applied slot is ahead of the changes, so that a crash skips an entry (etcd #14685: a crash
    /// in a defragmentation).
    "state machine" AppliedAhead,
    /// The record of the applied slot is behind the changes, so that a crash applies an entry again (etcd #13766: a
    /// crash under load).
    "state machine" AppliedBehind,
    /// After a restart the revision is the highest that a living key bears (etcd #17780: revisions decrease after a
    /// crash in a compaction).
    "state machine" RevisionFromKeys,
    /// Compaction removes the changes of the compacted revision itself, which a watch may still ask for (etcd #18089
    /// and #19179).
    "state machine" SweepsFloor,
    /// A transaction reads at a revision that is compacted (etcd #18667).
    "state machine" ReadsCompactedInTxn,
    /// A transaction tells watchers its events twice (etcd #17247).
    "state machine" EventsTwice,
    /// Which commands were executed is forgotten on a restart (Jepsen on Redis-Raft: retries applied again).
    "sessions" SessionsNotKept,
    /// Sessions expire once a group of entries instead of at each entry, so that replicas that group them in another
    /// way differ.
    "determinism" ExpiresPerGroup,
    /// A checkpoint leaves out which commands were executed.
    "determinism" CheckpointLosesSessions,
    /// A checkpoint leaves out the leases.
    "determinism" CheckpointLosesLeases,
    /// A state is called whole before the last chunk of its checkpoint is there.
    "checkpoints" HalfInstallIsServed,
}

/// The highest revision that a living key bears (`RevisionFromKeys`).
#[cfg(development)]
pub(crate) fn highest_revision(engine: &storage::AnyEngine) -> Result<crate::Revision, storage::EngineError> {
    use storage::Engine;

    let mut highest = 1;
    for row in crate::store::Store::new(engine.view()).scan_all(crate::layout::LATEST) {
        highest = highest.max(crate::record::Pair::decode(row?.1)?.mod_revision);
    }
    Ok(highest)
}
