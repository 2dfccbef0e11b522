//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A follower whose disk hangs keeps its ZooKeeper clients, and serves them old data
    StalledZookeeperFollower,
    /// A Redis command whose client has left a cut-off member runs when that rejoins
    AbandonedCommandRuns,
    /// `doctor` does not name a lack of CPU
    CpuWaitsAreNotReported,
    /// `doctor` does not name packet loss
    PacketLossIsNotReported,
    /// `doctor` does not name a lack of inodes
    InodesAreNotReported,
    /// After a leader's clock was ahead, nothing expires until real time catches up
    ClockFreezesExpiry,
    /// A starting member trusts its clock until a majority contradicts it, so a clock that is ahead ends locks and keys early
    StartTrustsOwnClock,
    /// `doctor` is clean while every write of a service waits
    WaitsAreNotReported,
    /// `doctor` is clean while one kind of request always fails
    FailuresAreNotReported,
    /// `doctor` is clean although a running member's files are gone
    RestartIsNotChecked,
    /// One nearly full disk makes all members refuse writes for good
    ShortDiskStopsAll,
    /// A member without disk, memory or descriptors refuses what the others serve, and says that it is ready
    ExhaustedMemberStaysReady,
    /// When all members are short of memory, all send their clients away
    AllMembersWithdraw,
    /// A member whose replica of an eventual keyspace has failed refuses that keyspace's clients, and says that it is ready
    FailedRingStaysReady,
    /// A member goes on serving a port that the catalog has closed or moved
    ClosedPortStaysOpen,
}
