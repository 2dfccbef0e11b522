//! The bugs that the simulator can plant in the registry.

sim_hooks::bugs! {
    /// Any deletion in Consul's KV moves the index of every prefix
    DeleteMovesEveryIndex,
    /// A plain write of a Consul key undoes a concurrent acquire or release
    PutIgnoresLock,
    /// Concurrent registrations make two nodes of one name in different cases, or of one id
    NameIsNotClaimed,
    /// A blocking query goes on waiting at a member or agent that is cut off, so a lock's holder is not told
    CutOffQueryKeepsWaiting,
    /// A listing is answered with a rendering from before an acknowledged change
    OutdatedRenderingIsShared,
    /// A session made at a member's own node belongs to the shared node, so its locks outlive the member
    SessionOutlivesMember,
    /// A session without a TTL at a member's client port outlives that member, and so do its locks
    SessionWithoutTtlNeverEnds,
    /// A node stays in the catalog although its member was removed, or runs without it
    OrphanedNodeStays,
    /// A passing TTL check is critical after a restart of its member or agent
    RestartForgetsTtlResults,
    /// A blocking query with an index of a lost history waits on, although its key has gone back to an older value
    QueryOutlivesItsHistory,
}
