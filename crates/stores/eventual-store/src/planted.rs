//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A new, empty replica of an eventual keyspace counts towards quorums
    EmptyReplicaCounts,
    /// With an eventual keyspace, no backup can be taken while a member is down
    BackupNeedsEveryMember,
}
