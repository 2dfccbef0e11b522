//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A subscriber gets one message at a time, so a key that hangs holds up all others
    OutboxIgnoresKeys,
    /// Messages with the same key are delivered in parallel
    OutboxReordersKey,
    /// A message leaves at its transaction's decision, before the participants have applied the commit
    MessageLeavesAtDecision,
    /// Keys that fail are never parked, so enough of them stop all others
    OutboxNeverParks,
    /// A message overtakes a parked one of its key
    ParkedKeyIsOvertaken,
    /// A new leader takes a parked message for a delivered one
    FrontierPassesParked,
    /// A subscriber that falls behind without failing is not reported
    OutboxHidesLag,
    /// Replacing a subscriber's URL by one with a new password loses its backlog
    UnsubscribeDropsBacklog,
}
