//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A new, empty replica of an eventual keyspace counts towards quorums
    EmptyReplicaCounts,
    /// With an eventual keyspace, no backup can be taken while a member is down
    BackupNeedsEveryMember,
    /// A member above an eventual keyspace's quota refuses its clients' writes, while the others accept theirs
    QuotaIsJudgedAlone,
}
