//! What an operator asks for one shard. It must be as safe as what the planner would do by itself.

use std::collections::BTreeSet;

use types::NodeId;

use super::{Lack, Margin, Planner, Shard};
use crate::automation::MoveReason;
use crate::catalog::Catalog;
use crate::group::GroupId;
use crate::reason::Reason;
use crate::signals::Signals;
use crate::topology::Topology;

/// A change of one shard's replicas. It needs `Feature::ReplicaRepair`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveRequest {
    /// Move a replica.
    Move {
        /// The member that has it.
        from: NodeId,
        /// The member that gets it.
        to: NodeId,
    },
    /// Replace this member's replica by a new copy: on another member if one is suitable, and otherwise on the same.
    Rebuild(NodeId),
    /// Give up the move under way, unless its target votes already.
    Cancel,
}

/// Why a [`MoveRequest`] is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    /// The keyspace is on every member.
    #[error(
        "the keyspace is on every member; place it first, with `althing keyspace update NAME --replicas N`"
    )]
    NotPlaced,
    /// The shard has a move already.
    #[error("a replica of the shard is moving already; wait for that, or cancel it")]
    Busy,
    /// Too few of its replicas work.
    #[error("the shard has no quorum; bring its members back, or use `althing keyspace repair`")]
    NoQuorum,
    /// The source has no replica.
    #[error("that member has no replica of the shard")]
    NoReplica,
    /// The target has one.
    #[error("the target has a replica of the shard already")]
    HasReplica,
    /// The target takes no replicas.
    #[error("the target is down, dead or drained, or runs too many groups")]
    Unsuitable,
    /// The target would refuse writes.
    #[error("the target has too little {0} for the replica")]
    Lacks(Lack),
    /// Neither way to rebuild is open.
    #[error(
        "no member can take a new copy, and the shard cannot do without this one or its member has no room"
    )]
    CannotRebuild,
    /// There is nothing to cancel.
    #[error("no replica of the shard is being copied")]
    NotMoving,
}

impl Topology {
    /// The catalog with a request for the group `id` begun.
    ///
    /// # Errors
    /// [`MoveError`].
    pub fn with_request(
        &self,
        id: GroupId,
        request: MoveRequest,
        live: &BTreeSet<NodeId>,
        signals: &Signals,
    ) -> Result<Catalog, MoveError> {
        let (keyspace, listed) = self.catalog.group(id).ok_or(MoveError::NotPlaced)?;
        let planner = Planner::new(&self.catalog, &self.members, live, signals);
        let shard = |from: NodeId| {
            let idle = planner.idle.iter().copied().find(|shard| shard.group.id == id);
            let shard =
                idle.ok_or(if listed.moving.is_some() { MoveError::Busy } else { MoveError::NoQuorum })?;
            listed.replica_on(from).map(|_| shard).ok_or(MoveError::NoReplica)
        };
        let ends = match request {
            MoveRequest::Rebuild(from) if !keyspace.is_placed() => {
                planner.check_unplaced_rebuild(listed, from)?;
                Some((from, None))
            }
            _ if !keyspace.is_placed() => return Err(MoveError::NotPlaced),
            MoveRequest::Move { from, to } => Some((from, Some(planner.check_target(shard(from)?, to)?))),
            MoveRequest::Rebuild(from) => Some((
                from,
                planner.rebuild(shard(from)?, from, true).ok_or(MoveError::CannotRebuild)?.target(),
            )),
            MoveRequest::Cancel if listed.moving.is_some_and(|moving| moving.to.is_some()) => None,
            MoveRequest::Cancel => return Err(MoveError::NotMoving),
        };
        let mut next = self.catalog.clone();
        let Some((from, to)) = ends else {
            next.groups_mut()
                .filter(|group| group.id == id)
                .for_each(|group| group.cancel_move_unless(|_| false));
            return Ok(next);
        };
        next.begin_move(id, Some(from), to);
        next.automation.reasons.retain(|it| it.group != id);
        next.automation.reasons.push(MoveReason { group: id, reason: Reason::Operator });
        next.balance_leaders(&self.members);
        Ok(next)
    }
}

impl Planner<'_> {
    fn check_target(&self, shard: Shard<'_>, to: NodeId) -> Result<NodeId, MoveError> {
        if shard.group.replica_on(to).is_some() {
            return Err(MoveError::HasReplica);
        }
        let host =
            self.hosts.all.iter().find(|host| host.id == to && host.is_eligible && self.hosts.has_room(host));
        let host = host.filter(|_| self.live.contains(&to)).ok_or(MoveError::Unsuitable)?;
        host.room.lack(shard.demand, Margin::Narrow).map_or(Ok(to), |lack| Err(MoveError::Lacks(lack)))
    }
}
