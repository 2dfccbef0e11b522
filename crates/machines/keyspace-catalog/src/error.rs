//! Why the catalog is not changed.

use types::NodeId;

use crate::catalog::{GROUPS_MAX, LEGACY_GROUPS_MAX, RINGS_MAX, SHARDS_MAX};
use crate::keyspace::{DEFAULT, EVENTUAL, SYSTEM};
use crate::planner::Lack;

/// Why the catalog is not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// The name breaks the rule.
    #[error("invalid keyspace name {name:?}: {rule}")]
    BadName {
        /// The name.
        name: String,
        /// The rule.
        rule: &'static str,
    },
    /// The name is taken.
    #[error("keyspace {0:?} already exists")]
    Exists(String),
    /// There is no such keyspace.
    #[error("keyspace {0:?} does not exist")]
    NotFound(String),
    /// The keyspace of group 0 cannot go.
    #[error("keyspace {DEFAULT:?} holds the cluster's members and users, and cannot be deleted")]
    DeletesDefault,
    /// A keyspace needs a group.
    #[error("a keyspace needs at least one shard")]
    NoShards,
    /// The limit on the shards of one keyspace would be exceeded.
    #[error("a keyspace has at most {SHARDS_MAX} shards, not {0}")]
    TooManyShards(usize),
    /// A keyspace on every member would take one of them past the limit.
    #[error("too many groups: a member runs {used} of at most {limit}{}, and the keyspace needs {needed}", later_limit(*.limit))]
    TooManyGroups {
        /// The groups of the fullest member, with group 0.
        used: usize,
        /// One for each shard.
        needed: u32,
        /// As [`Catalog::groups_max`](crate::Catalog::groups_max).
        limit: usize,
    },
    /// The replicas cannot be placed.
    #[error(transparent)]
    Placement(#[from] PlacementError),
}

/// Why a placement cannot be met.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// Zero replicas were asked for.
    #[error("a keyspace needs at least one replica")]
    NoReplicas,
    /// Each replica of a group needs a member of its own.
    #[error(
        "keyspace {keyspace:?} needs {replicas} members for its replicas, and would have {available}; add a member first"
    )]
    TooFewMembers {
        /// The keyspace.
        keyspace: String,
        /// Its replicas.
        replicas: u32,
        /// The full members that have started and are neither drained nor being removed.
        available: usize,
    },
    /// The members that the zones call for are at the limit.
    #[error(
        "no room for the replicas of keyspace {keyspace:?}: a member runs at most {limit} groups{}; add a member first",
        later_limit(*.limit)
    )]
    NoRoom {
        /// The keyspace.
        keyspace: String,
        /// As [`Catalog::groups_max`](crate::Catalog::groups_max).
        limit: usize,
    },
    /// The members that would get its replicas would then refuse writes.
    #[error(
        "the other members have too little {lack} for the replicas of keyspace {keyspace:?}; add a member first"
    )]
    DoesNotFit {
        /// The keyspace.
        keyspace: String,
        /// What they are short of.
        lack: Lack,
    },
    /// A group cannot move a replica.
    #[error("keyspace {0:?} has no quorum; bring its members back, or run `althing keyspace repair {0}`")]
    NoQuorum(String),
    /// No member in the preferred zone could lead.
    #[error("no member in zone {0:?} can lead the keyspace; check the members' --zone")]
    EmptyLeaderZone(String),
    /// The services on every member read `system` locally.
    #[error(
        "keyspace {SYSTEM:?} is on every member, and takes neither a number of replicas nor a leader zone"
    )]
    PlacesSystem,
    /// A ring has no groups.
    #[error("a keyspace of the model {EVENTUAL} has neither shards nor leaders")]
    RingHasNoGroups,
    /// The new replicas of a key would answer before they have it.
    #[error(
        "the replicas of a keyspace of the model {EVENTUAL} are fixed; restore its backup into a new keyspace"
    )]
    ResizesRing,
    /// Which replicas vote is not known.
    #[error("keyspace {0:?} has no quorum, or its voters are changing; try again when that is over")]
    Unsettled(String),
    /// The limit on rings would be exceeded.
    #[error("a cluster has at most {RINGS_MAX} keyspaces of the model {EVENTUAL}")]
    TooManyRings,
    /// There is no such member.
    #[error("there is no member {:x}", .0.0)]
    UnknownMember(NodeId),
    /// The member is no choice for a group's leader.
    #[error(
        "member {:x} cannot lead this shard: it has no vote in it, is drained or dead, or is outside the leader zone",
        .0.0
    )]
    CannotLead(NodeId),
    /// No member would be left to take over.
    #[error("the last member that is not drained cannot be drained")]
    LastMember,
}

/// Says how the limit of a cluster that is not fully upgraded is lifted.
fn later_limit(limit: usize) -> String {
    if limit == LEGACY_GROUPS_MAX {
        format!(" ({GROUPS_MAX} after `althing upgrade finalize`)")
    } else {
        String::new()
    }
}
