//! Known bugs of the replication layer (its *bug bank*). A test switches a bug on (*plants* it) to prove that a check catches it.
//!
//! An *epoch* is a term, ballot or view. A *checkpoint* is a durable snapshot of the state machine. A *gate* is the disk write that must
//! be durable before a message or event is released. A *read round* is the heartbeat exchange that confirms leadership for a ReadIndex
//! read.
//!
//! A wrong branch of more than a line or two is in `replica/planted.rs`.

use consensus::Config;

pub(crate) fn is_planted(config: &Config, bug: Planted) -> bool {
    config.planted == Some(bug.id())
}

// The string before each name is the bug's family in `reliability/bug-bank.md`.
types::bank! {
    /// Entries of earlier epochs are committed by counting copies (LogCabin #44, 2013).
    "commit rule" CommitsOldTerms,
    /// Voters change in one step, and before an entry of the leader's own epoch is committed (Ongaro on raft-dev,
    /// 2015; etcd's TLA+ specification lacked the same guard until 2026).
    "membership" SkipsJoint,
    /// While a configuration is joint, the new majority decides alone (Raft §6 requires both majorities).
    "membership" CountsNewAlone,
    /// While a configuration is joint, the old majority decides alone.
    "membership" CountsOldAlone,
    /// A follower that installs a checkpoint keeps its old configuration (MatrixOne #24966 on Dragonboat).
    "membership" ForgetsCheckpointMembership,
    /// A configuration stays in force although its entry was truncated.
    "membership" KeepsTruncatedMembership,
    /// A stale, shorter append truncates the entries after it (openraft 9540c904, CCF #5674).
    "log matching" OldAppendTruncates,
    /// A new leader answers reads before it has committed an entry of its own epoch (TiKV #6340).
    "reads" ReadsBeforeOwnCommit,
    /// A leader answers reads without asking whether it still leads (Jepsen's etcd 0.4 and Redis-Raft findings).
    "reads" ReadsWithoutRound,
    /// The number of a read round is used again, so that a late answer confirms the wrong one (etcd #20418).
    "reads" ReusesReadRounds,
    /// The leader counts and applies its own copy before it is durable (etcd #14370).
    "durability" CountsUnsynced,
    /// A member with a new disk votes and acknowledges as if it had the old one (Vanlightly's `raft-tlaplus`, TiKV #9579).
    "membership" CountsWipedDisk,
    /// A majority can bootstrap a group, so a wiped member and a lagging one can bootstrap it a second time.
    "membership" BootstrapsByMajority,
    /// An append after a gap is taken into an empty log and acknowledged (oxia #1239).
    "log matching" AcksGap,
    /// Votes and acknowledgements do not wait for the epoch and vote to be durable (openraft `io_ordering.md`).
    "durability" AnswersBeforeMeta,
    /// A restarted replica forgets the lease that it granted the leader, and votes at once (etcd's lease-based reads have this
    /// gap).
    "reads" ForgetsGrantedLease,
    /// A leader goes on serving lease reads after it has sent `TimeoutNow` (TiKV #8034 is similar).
    "reads" KeepsLeaseOnTransfer,
    /// A follower's reply extends the lease, however fast that follower's clock runs.
    "reads" TrustsClocks,
    /// A leader gives followers a read index from a lease that has expired, without a read round.
    "reads" AnswersFollowersWithoutLease,
    /// The configuration in force is the latest committed one instead of the latest in the log (etcd #7280 and
    /// #11284, where it is the latest applied one).
    "membership" ReconfiguresOnCommit,
    /// With five voters or more, the commit index is the middle of an unsorted list of match indexes (openraft #1802).
    "commit rule" CountsUnsorted,
    /// Entries go to the state machine while a checkpoint is being installed (openraft eed681d5).
    "checkpoints" AppliesDuringInstall,
    /// A checkpoint is installed although the commit index passed it while it was being received (openraft eed681d5).
    "checkpoints" InstallsStaleCheckpoint,
    /// A sole voter with entries to replay starts no election after a restart (openraft #1246, braft #64).
    "restart" SoleVoterNeverCampaigns,
    /// After a restart, the whole log counts as applied and is not replayed (openraft #1246).
    "restart" NeverReplays,
    /// A leader that receives no messages does not step down, and its heartbeats prevent an election (Howard and Abraham 2020;
    /// Cloudflare 2020).
    "liveness" SkipsCheckQuorum,
    /// The read index is the leader's applied index instead of its commit index (TiKV #9208 is similar).
    "reads" ReadsAtApplied,
    /// A follower trusts the leader's commit index for entries that it has not matched (etcd's "tocommit is out of range", #10817,
    /// #13509 and #15699).
    "commit rule" TrustsCommitIndex,
    /// A replica with a damaged log silently discards it and restarts from its last checkpoint (NuRaft #185).
    "corruption" DamageFallsBack,
    /// Acknowledgements do not wait for the entries to be durable (the gate is released early).
    "early release" AcksBeforeDurable,
    /// A heartbeat of a new epoch is answered before the epoch is durable.
    "early release" AnswersHeartbeatsEarly,
    /// An append of a new epoch is rejected before the epoch is durable.
    "early release" RejectsEarly,
    /// Committed entries go to the state machine before they are locally durable.
    "early release" EmitsEarly,
    /// A checkpoint is installed before the entries that went to the state machine earlier are durable.
    "early release" InstallsEarly,
    /// A damaged replica votes again before its log is repaired ("Protocol-Aware Recovery", FAST'18).
    "corruption" RepairEndsEarly,
    /// A log with damaged records is treated as a shorter, intact log ("Protocol-Aware Recovery", FAST'18).
    "corruption" DamageIsTruncation,
    /// A peer that returns gets a full append after every heartbeat, until the first has arrived (Althing 0.5.0).
    "bandwidth" ProbesWithEntries,
    /// Chunks of a checkpoint are sent again while they are still on their way (Althing 0.5.0).
    "bandwidth" RepeatsSlowChunks,
    /// An election must end within one timeout, however long its syncs take (Althing 0.7.0).
    "liveness" ElectionIgnoresDisks,
    /// A failed election does not lengthen the next one, so a fast candidate never waits for a slow voter (Althing 0.7.0).
    "liveness" ElectionNeverBacksOff,
    /// The reply to a heartbeat waits for every write of the meta record, so a leader of slow followers steps down (Althing 0.7.0).
    "liveness" HeartbeatsWaitForDisk,
    /// A leader with a slow disk hands over to a voter that is as slow, and resumes before that voter has written its vote (Althing 0.7.0).
    "liveness" TransferIgnoresDisks,
}
