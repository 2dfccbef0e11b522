//! What the planner is told besides the catalog and the members. It is measured, never stored, and may be out of date.

use std::collections::{BTreeMap, BTreeSet};

use types::{NodeId, WallTime};

use crate::group::{Group, GroupId, Replica};

/// The time, the loads, the members' room and the replicas' states. By default every shard is empty, idle and in order, every member is
/// unlimited, and nobody has been down for long.
#[derive(Clone, Debug, Default)]
pub struct Signals {
    /// The cluster's time.
    pub now: WallTime,
    /// The members that nobody has heard for `--replace-dead-after`.
    pub overdue: BTreeSet<NodeId>,
    /// Whether no member is still copying the keys of a ring.
    pub are_rings_filled: bool,
    /// The load of each group, as far as it is known.
    pub shards: BTreeMap<GroupId, ShardLoad>,
    /// The bytes that each member can still write, as far as that is known.
    pub disk_room: BTreeMap<NodeId, u64>,
    /// The memory of each member that has a limit.
    pub memory: BTreeMap<NodeId, Memory>,
    /// The groups whose state lives in memory.
    pub in_memory: BTreeSet<GroupId>,
    /// The replicas that do not work, on members that are up.
    pub faults: BTreeMap<(GroupId, Replica), ReplicaFault>,
    /// The members whose disks have been slow for `--replace-dead-after`.
    pub slow: BTreeSet<NodeId>,
    /// The groups that an operator has placed lately. They are repaired, and not balanced.
    pub held: BTreeSet<GroupId>,
    /// The members whose `--leader-priority` is below that of another.
    pub followers: BTreeSet<NodeId>,
    /// Whether a member that is up has yet to tell the sizes of its replicas.
    pub lacks_sizes: bool,
    /// Whether the request rates have been measured for a whole window since the shards last changed.
    pub are_rates_settled: bool,
}

/// The load of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardLoad {
    /// The size of one replica.
    pub bytes: u64,
    /// Requests per second, at all replicas together. They count against its leader.
    pub requests: u64,
}

/// The memory of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// What its replicas in memory may take together.
    pub capacity_bytes: u64,
    /// How far they may still raise its resident memory.
    pub headroom_bytes: u64,
}

/// What is wrong with one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaFault {
    /// Its state now.
    pub fault: Fault,
    /// Whether it has been bad for `--replace-dead-after`.
    pub is_overdue: bool,
}

/// Why a replica on a member that is up does not count. The tag of each in a message is its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It has stopped, or cannot start.
    Failed,
    /// Its files have lost something, so it may not vote.
    WithoutVote,
    /// It does not keep up with the others.
    Stalled,
}

impl Signals {
    /// What is wrong with the replica that `member` has of a group.
    pub fn fault(&self, group: &Group, member: NodeId) -> Option<ReplicaFault> {
        self.faults.get(&(group.id, group.replica_on(member)?)).copied()
    }

    /// The load of a group; zero if it is not known.
    pub fn load(&self, group: GroupId) -> ShardLoad {
        self.shards.get(&group).copied().unwrap_or_default()
    }
}

types::wire_enum!(Fault as "fault of a replica" {
    0 => Failed,
    1 => WithoutVote,
    2 => Stalled,
});

types::wire_fields! {
    Memory { capacity_bytes, headroom_bytes }
    ReplicaFault { fault, is_overdue }
}
