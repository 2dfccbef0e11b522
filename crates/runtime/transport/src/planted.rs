//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// The connections of a cloned machine replace those of the running member
    CloneReplacesMember,
    /// A member that starts on an old copy of its disk votes at once
    OldDiskVotes,
    /// The copy of a member that is down joins both production and the copies of the other members
    CopyJoinsBothClusters,
}
