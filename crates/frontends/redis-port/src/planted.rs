//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A Redis command whose client has left a cut-off member runs when that rejoins
    AbandonedCommandRuns,
    /// After a pause, a write that asked for no reply is dropped if its client has closed the connection
    MutedWritesAreDropped,
    /// A Redis follower is sent a command that it lacks, and drops that write
    FollowerGetsUnknownCommand,
    /// `ACL SETUSER` accepts `off` and ignores it
    AclUserStaysOn,
    /// A cut-off member names itself as Sentinel's master
    CutOffMemberIsMaster,
    /// A cut-off member keeps its subscribers, who get no more messages
    CutOffMemberKeepsSubscribers,
    /// A keyspace that its fallback or a mirror has replaced calls itself master, and keeps its subscribers waiting
    ReplacedKeyspaceStaysMaster,
    /// A stop or `CLIENT KILL` closes a blocked client's socket before its wait is withdrawn, so a job that is popped for it is lost
    StopDropsServedJobs,
    /// An element that is popped after its client has closed the connection is lost
    UnsentPopIsLost,
    /// An element is lost if its pop is in the log when the leader is lost, and its connection ends before the next one is elected
    PopInDoubtIsLost,
    /// After a leader move, the old master pops jobs for clients that are leaving it
    DeposedMasterKeepsPopping,
    /// After a leader move, a Redis Cluster client's listings miss that shard
    ScanMissesMovedShard,
    /// `SCAN` and `KEYS` miss the keys that a reshard has just taken from a shard
    ScanMissesMovingSlots,
    /// The writes that a client has pipelined behind a `BRPOP` that waits are neither run nor answered
    CommandsBehindWaitAreDropped,
}
