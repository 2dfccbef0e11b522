//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A script that only reads runs beside the log without waiting for earlier writes
    ScriptReadsOldState,
    /// A pop of nothing, or another write that changes nothing, is answered by a replica that may be stale
    EmptyPopReadsStaleReplica,
    /// With `--durability memory`, a reshard deletes keys whose copies are not synced, so a power cut loses keys of any age
    ReshardStepsAreNotSynced,
    /// Connections whose writes were merged all get the replies of the first one
    ReplyToWrongConnection,
    /// A write that a long script has held up polls for the shard, and loses it to the next script again and again
    HeldWritesPoll,
    /// A Redis shard stops to free each large value that is deleted
    ShardFreesLargeValues,
    /// A keyspace with an eviction policy refuses writes at its share of a member's memory
    CacheRefusesAtItsShare,
    /// A cache evicts for a lowered limit only when it is written to
    IdleCacheKeepsItsSize,
    /// A Redis follower that resumes does not get the writes that it has missed
    FollowerSkipsBacklog,
    /// A keyspace goes on taking writes after the switch to its fallback
    SwitchSkipsFence,
    /// A member leaves its replica with requests in flight, and never hears of the last jobs that were popped
    MoveDropsServedJobs,
    /// A request that was logged in parts is sent again although it has run
    LargeRequestRunsTwice,
}
