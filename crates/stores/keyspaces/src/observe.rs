//! Reads the catalog and the members of all groups.

use std::sync::Arc;

use consensus::Standing;
use futures_util::future::join_all;
use keyspace_catalog::{Catalog, Group, GroupId, Keyspace, Member, Observation};
use node::MemberInfo;

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::group::RunningGroup;

/// Chooses the groups that an observation needs.
pub(crate) type Wanted<'a> = &'a (dyn Fn(&Keyspace, &Group) -> bool + Sync);

impl Keyspaces {
    /// What this member has applied, and the catalog's generation. It may be outdated: it only tells whether a closer look is due.
    pub(crate) fn glance(&self) -> Result<(u64, Observation), KeyspaceError> {
        let (generation, catalog) = self.stored_catalog()?;
        let members = catalog_members(&self.0.default.applied_members().map_err(unavailable)?);
        let mut observed = self.observed_groups(&catalog, &|_, _| true);
        // The others matter only to the last step of a removal.
        observed.retain(|group| catalog.leaving().is_some() || group.is_leader());
        let groups = observed.iter().filter_map(|group| configuration(group)).collect();
        let live = self.live(&members);
        let signals = self.signals(&catalog, &live);
        Ok((generation, Observation { catalog, members, groups, live, signals }))
    }

    /// An observation that is safe to act on (see [`Observation`]), and the catalog's generation. It wakes the `wanted` groups, and
    /// leaves out the others.
    pub(crate) async fn observe(&self, wanted: Wanted<'_>) -> Result<(u64, Observation), KeyspaceError> {
        let read = async |group: &RunningGroup| {
            group.node.read_barrier(self.scaled(2 * self.0.config.election_timeout)).await.ok()?;
            configuration(group)
        };
        loop {
            let (generation, catalog) = self.stored_catalog()?;
            let observed = self.observed_groups(&catalog, wanted);
            let mut reads = Vec::new();
            for group in &observed {
                reads.push(read(group));
            }
            let groups = join_all(reads).await.into_iter().flatten().collect();
            let members = catalog_members(&self.current_members().await?);
            if self.stored_catalog()?.0 == generation {
                let live = self.live(&members);
                let signals = self.signals(&catalog, &live);
                return Ok((generation, Observation { catalog, members, groups, live, signals }));
            }
        }
    }

    /// The groups that this member leads, and the ready ones that run on every member. A new group is left out, and so does not become
    /// ready, until it has the version of group 0.
    fn observed_groups(&self, catalog: &Catalog, wanted: Wanted<'_>) -> Vec<Arc<RunningGroup>> {
        let mut groups = self.groups();
        groups.retain(|group| {
            let Some((keyspace, listed)) = catalog.group(group.id) else { return false };
            match listed.is_ready() {
                _ if !wanted(keyspace, listed) => false,
                true => !keyspace.is_placed() || group.is_leader(),
                false => group.is_leader() && group.node.version() >= self.0.default.version(),
            }
        });
        groups
    }
}

/// The configuration that a group has applied; `None` before its first entry.
fn configuration(group: &RunningGroup) -> Option<(GroupId, Vec<Member>)> {
    let members = group.node.applied_replicas().ok().filter(|members| !members.is_empty())?;
    Some((group.id, catalog_members(&members)))
}

/// Whether a member votes now. One that was added as a voter does not until it has caught up.
pub fn is_voter(member: &MemberInfo) -> bool {
    matches!(member.standing, Standing::Voter | Standing::Leaving)
}

pub(crate) fn catalog_members(members: &[MemberInfo]) -> Vec<Member> {
    let convert = |member: &MemberInfo| Member {
        id: member.id,
        is_voter: is_voter(member),
        peer_urls: member.peer_urls.clone(),
    };
    members.iter().map(convert).collect()
}
