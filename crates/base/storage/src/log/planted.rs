//! Historical bugs that can be put back, to prove that the checks notice them.

use super::LogOptions;

pub(crate) fn is_planted(options: &LogOptions, bug: Planted) -> bool {
    options.planted == Some(bug)
}

types::bank! {
    /// A sync returns without making anything durable (etcd #14140, found with lazyfs).
    "durability" SyncDoesNothing,
    /// A failed sync is tried again, and succeeds without the data (ATC'20: PostgreSQL and others).
    "failed sync" FailedSyncIsRetried,
    /// What cannot be read is taken for the end of the log ("Protocol-Aware Recovery", FAST'18).
    "corruption" DamageIsTruncated,
    /// Term and vote reach the disk after the records of their batch (openraft `io_ordering.md`).
    "durability" MetaAfterRecords,
    /// After a failed sync the log goes on as if nothing had been (ATC'20: Redis and its append-only file).
    "failed sync" FailureIsForgotten,
    /// Opening trusts what the system's cache shows after a failed sync, and confirms it (ATC'20, and PostgreSQL's
    /// "fsyncgate" of 2018).
    "failed sync" CacheIsTrusted,
    /// The directory is not synced after a segment was created (ALICE, OSDI'14: LevelDB, Git, Mercurial and others).
    "crash consistency" NameIsNotSynced,
    /// A segment's header is not synced before the first batch is written (ZOOKEEPER-1621: a log file without its
    /// header, and a server that does not start).
    "crash consistency" HeaderIsNotSynced,
    /// What a crash tore stays where it is, and is later taken for damage (etcd's log, before it zeroed the rest of a
    /// segment on opening it).
    "crash consistency" TornIsNotErased,
    /// Segments are removed newest first, so that a crash leaves a gap (ALICE: directory operations out of order).
    "crash consistency" RemovalLeavesGap,
    /// Segments are removed before the batch that compacts them is durable (ALICE: removal of the old before the new
    /// is safe).
    "crash consistency" RemovalBeforeSync,
    /// What recovery found in the cache of a killed process is not synced, and is gone after the next power cut (ALICE:
    /// recovery that is not crash-safe itself).
    "crash consistency" RecoveryIsNotSynced,
    /// The meta record stands only in the batch that set it, and goes with its segment (the reason why etcd's log
    /// writes the hard state at the head of every segment).
    "crash consistency" MetaIsNotRepeated,
    /// Nothing is compared with the stamp of the batch before, so a stale batch counts ("Redundancy Does Not Imply Fault
    /// Tolerance", FAST'17: most of eight systems have no defence against lost writes).
    "corruption" ChainIsNotChecked,
    /// Zeros are the end of the log, whatever stands behind them (FAST'17: Kafka cuts its log at the first message that
    /// it cannot read).
    "corruption" ZerosAreTheEnd,
    /// A read error while scrubbing is taken for nothing to see ("Simple Testing Can Prevent Most Critical Failures",
    /// OSDI'14: an error handler that does nothing).
    "corruption" ScrubIgnoresErrors,
}
