//! Rebuilds the broken replicas of groups that run on every member. There is no other place for them, so each is dropped and added again.

use types::NodeId;

use super::{MoveError, Planner, Proposal, works};
use crate::automation::Mode;
use crate::group::Group;
use crate::member::voter_ids;
use crate::reason::Reason;
use crate::signals::Fault;

impl Planner<'_> {
    /// A replica that is merely slow would be as slow after a rebuild, and may still catch up.
    pub(super) fn rebuild_unplaced(&mut self) {
        if self.catalog.mode() != Mode::On {
            return;
        }
        for (_, group) in self.catalog.groups().filter(|(keyspace, _)| !keyspace.is_placed()) {
            let is_due = |member: &NodeId| {
                self.signals
                    .fault(group, *member)
                    .is_some_and(|it| it.is_overdue && it.fault != Fault::Stalled)
                    && self.catalog.maintenance_until(*member).is_none()
                    && self.check_unplaced_rebuild(group, *member).is_ok()
            };
            if let Some(member) = group.replicas.iter().map(|replica| replica.member).find(is_due) {
                self.proposals.push(Proposal {
                    group: group.id,
                    from: Some(member),
                    to: None,
                    reason: Reason::Broken,
                });
            }
        }
    }

    /// The other voters must be a quorum among themselves, and the cluster's members must not be changing.
    pub(super) fn check_unplaced_rebuild(&self, group: &Group, member: NodeId) -> Result<(), MoveError> {
        group.replica_on(member).ok_or(MoveError::NoReplica)?;
        if !group.is_ready() || group.moving.is_some() || self.catalog.leaving().is_some() {
            return Err(MoveError::Busy);
        }
        let mut others = voter_ids(self.members);
        others.retain(|other| *other != member);
        let working = others.iter().filter(|other| works(group, **other, self.live, self.signals)).count();
        match 2 * working > others.len() && self.live.contains(&member) {
            true => Ok(()),
            false => Err(MoveError::CannotRebuild),
        }
    }
}
