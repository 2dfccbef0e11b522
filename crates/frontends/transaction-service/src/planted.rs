//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A restored cluster rolls back a prepared branch that was decided after the backup
    RestorePresumesAbort,
    /// A transaction's messages are lost if the leader changes between its decision and its end
    DecisionOmitsMessages,
    /// An application that hangs keeps its rows locked after the time-out
    HungClientKeepsItsRows,
    /// An enlisted branch is shown as rolled back while it holds its rows
    RollbackIsPresumed,
    /// A guarded transaction commits although its lock was lost before the guard
    GuardOnlyReads,
    /// Messages are delivered in the order in which their transactions end, not in that of their commits
    OutboxOrdersByEnd,
    /// A subscriber gets one message at a time, so a key that hangs holds up all others
    OutboxIgnoresKeys,
    /// Messages with the same key are delivered in parallel
    OutboxReordersKey,
    /// A subscriber that falls behind without failing is not reported
    OutboxHidesLag,
    /// Replacing a subscriber's URL by one with a new password loses its backlog
    UnsubscribeDropsBacklog,
}
