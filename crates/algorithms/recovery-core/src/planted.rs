//! Bugs that a test can plant, to prove that the simulator's checks notice them. No shipped build has them.

/// A deliberate bug in the archive's core.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A restore takes whichever timeline was written last.
    LastUploaderWins,
    /// A cluster in use whose timeline has no moment counts as new, and is given another cluster's history.
    IgnoresOwnData,
    /// A restore overlooks a cluster that has forked, until its new timeline has a moment.
    IgnoresNewForks,
    /// A cluster goes on with its timeline although another cluster writes to it.
    OutranksRivals,
    /// A timeline that is not in the destination is begun anew, as on a mount point without its file system.
    MissingMountIsFirstStart,
    /// Each upload carries only one of the cuts that wait.
    OneCutForEachUpload,
    /// An upload that hangs is not repeated until it fails.
    WaitsForHungUploads,
    /// Retention counts a step of the clock as time that has passed.
    RetentionFollowsTheClock,
    /// After the clock is set back, cuts keep the times of the clock that was ahead.
    KeepsFutureTimes,
    /// The search for a moment fails at any segment that it cannot read.
    SearchNeedsEverySegment,
    /// A damaged index loses its timeline.
    NeedsTheIndex,
    /// A file is deleted as soon as the index no longer names it.
    DeletesAtOnce,
    /// Small segments are never merged.
    NeverMerges,
    /// An upload is repeated after a fixed time, although it is moving.
    RepeatsOnATimer,
    /// The pause after a failed upload grows with the outage, so the link is idle long after its end.
    BacksOffTooLong,
    /// The base of an idle shard and the destination's marker are written only once.
    NeverRenews,
    /// An idle cluster's moments are stored only by overwriting the index file.
    NeedsToOverwrite,
    /// A new writer names no gap for stored cuts that were lost with the newest segment.
    IgnoresLostCuts,
}

/// The bug that is planted. In a release build there is none, and this takes no space.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bugs {
    /// Which one.
    #[cfg(development)]
    pub planted: Option<Planted>,
}

#[cfg(development)]
pub(crate) fn is_planted(bugs: &Bugs, bug: Planted) -> bool {
    bugs.planted == Some(bug)
}
