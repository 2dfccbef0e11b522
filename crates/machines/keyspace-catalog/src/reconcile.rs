//! Decides the next steps that bring the catalog and the groups in line with the cluster's members.

use std::collections::{BTreeMap, BTreeSet};

use types::NodeId;

use crate::catalog::Catalog;
use crate::group::{Group, GroupId};
use crate::group_change::{GroupChange, follow_members, follow_placement, settle_move};
use crate::keyspace::Keyspace;
use crate::member::{Member, find};
use crate::signals::Signals;
use crate::voters::VoteChange;

/// What one member has read about the cluster.
///
/// Steps are safe only if the catalog was current for as long as the groups were read: read the catalog, then each group behind a
/// read barrier, then group 0 behind a read barrier, and start over if the catalog has changed. Otherwise a member that was just
/// added could be taken for one that was removed. Steps may be delayed, repeated or lost after that.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The catalog.
    pub catalog: Catalog,
    /// The members of group 0, ascending.
    pub members: Vec<Member>,
    /// The configuration of each further group that could be read.
    pub groups: BTreeMap<GroupId, Vec<Member>>,
    /// The members that seem to be up. A mistake here can delay or cancel a move, and never loses data.
    pub live: BTreeSet<NodeId>,
    /// What has been measured. The same holds for a mistake here.
    pub signals: Signals,
}

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Replace the catalog, if it still is the observed one.
    SetCatalog(Catalog),
    /// Change the configuration of a group.
    Change(GroupId, GroupChange),
}

impl Observation {
    /// The next steps of a member, which changes only the groups that it `leads`, and plans only if it leads group 0. Empty if there
    /// is nothing to do.
    pub fn steps(&self, leads: impl Fn(GroupId) -> bool) -> Vec<Step> {
        let next = self.next_catalog(leads(GroupId(0)));
        if next != self.catalog {
            return vec![Step::SetCatalog(next)];
        }
        let mut steps = Vec::new();
        let vote_change = self.catalog.next_vote_change(&self.members, &self.live);
        if leads(GroupId(0)) {
            steps.extend(vote_change.and_then(group_0_change).map(|change| Step::Change(GroupId(0), change)));
        }
        // A voter that is being removed leaves no group before a learner has taken over its vote.
        let awaits_successor = vote_change.is_some() && self.catalog.leaving().is_some();
        let staying = self.catalog.staying(&self.members);
        for (keyspace, group) in
            self.catalog.groups().filter(|(_, group)| group.is_ready() && leads(group.id))
        {
            let changes = match self.groups.get(&group.id) {
                Some(current) if keyspace.is_placed() => follow_placement(group, &self.members, current),
                Some(current) if !awaits_successor => follow_members(group, &staying, current, &self.live),
                _ => Vec::new(),
            };
            steps.extend(changes.into_iter().map(|change| Step::Change(group.id, change)));
        }
        let removable = self.catalog.leaving().filter(|member| self.has_left_all_groups(*member));
        if let Some(member) = removable.filter(|_| !awaits_successor) {
            steps.push(Step::Change(GroupId(0), GroupChange::Remove(member)));
        }
        steps
    }

    /// The catalog with all that was observed, and, if this member `plans`, with the next moves begun.
    fn next_catalog(&self, plans: bool) -> Catalog {
        let mut next = self.catalog.clone();
        for group in next.groups_mut() {
            if let Some(current) = self.groups.get(&group.id) {
                settle_move(group, current);
            }
        }
        next = next.following(&self.members).with_ready(|id| self.groups.contains_key(&id));
        if plans {
            next.groups_mut()
                .for_each(|group| group.cancel_move_unless(|member| self.live.contains(&member)));
            next.plan_round(&self.members, &self.live, &self.signals);
        }
        next
    }

    /// RemovedLast.
    fn has_left_all_groups(&self, member: NodeId) -> bool {
        let has_left = |current: Vec<Member>| find(&current, member).is_none();
        !self.catalog.holds_data(member)
            && self.unplaced_groups().all(|(_, group)| self.members_of(group).is_some_and(has_left))
    }

    /// The configuration of a group that runs on every member, by the members' ids. `None` if it could not be read.
    pub(crate) fn members_of(&self, group: &Group) -> Option<Vec<Member>> {
        Some(group.by_member(self.groups.get(&group.id)?, &self.members))
    }

    /// The ready groups that run on every member.
    pub(crate) fn unplaced_groups(&self) -> impl Iterator<Item = (&Keyspace, &Group)> {
        self.catalog.groups().filter(|(keyspace, group)| !keyspace.is_placed() && group.is_ready())
    }
}

fn group_0_change(VoteChange { promote, demote }: VoteChange) -> Option<GroupChange> {
    match (promote, demote) {
        (Some(promote), Some(demote)) => Some(GroupChange::Swap { promote, demote }),
        (Some(promote), None) => Some(GroupChange::Promote(promote)),
        (None, demote) => demote.map(GroupChange::Demote),
    }
}
