//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A new cluster takes its data for that of an earlier release, and lacks the newest features
    NewClusterIsBornOld,
    /// The replacement of a dead member's replica counts as done before the new replica votes
    ReplacementNeverVotes,
    /// A member whose disk is slow keeps leading, and one whose disk hangs is noticed only by writes to `default`
    IdleDiskIsNotProbed,
    /// Leaders stay on a link that drops large packets
    LinkProbesAreSmall,
    /// A new keyspace waits for good for the vote of a replica on an old disk
    BootstrapWaitsForOldDisk,
    /// A replica that cannot start or vote is never copied again
    BadReplicaStays,
    /// The planner gives a member more replicas than its memory holds
    PlannerIgnoresMemory,
    /// A memory-only keyspace waits for good for the vote of a dead host
    CacheWaitsForTheDead,
    /// A repair, and the recovery from a power cut, go on from the shortest log
    ShortestLogGoesOn,
    /// After a power cut, a shard goes on without the replica of a member that is still down
    PowerCutWaitsForNobody,
    /// A member with slow links or little CPU keeps leading
    SlowMemberKeepsLeading,
    /// Leaders move although all members are equally slow
    CommitTimesAreNotCompared,
    /// After a fork, open work goes on, and time-outs undo what the lost history has completed
    ForkHoldsNothing,
    /// A repair does not raise revisions, so fences go back
    RepairWithoutBump,
    /// Each fork sets fences further ahead of the clock, so a later restore of an older backup takes them back
    ForksStackTheirMargins,
}

/// The replacement of a dead replica counts as done once its successor has been added.
#[cfg(development)]
pub(crate) fn take_learners_for_voters(observation: &mut keyspace_catalog::Observation) {
    use keyspace_catalog::{Observation, Reason, Replica};

    let Observation { catalog, groups, .. } = observation;
    for (id, replicas) in groups.iter_mut().filter(|(id, _)| catalog.move_reason(**id) == Some(Reason::Dead))
    {
        let source = catalog.group(*id).and_then(|(_, group)| group.moving?.from);
        replicas.retain(|replica| Some(replica.id) != source.map(Replica::id));
        replicas.iter_mut().for_each(|replica| replica.is_voter = true);
    }
}
