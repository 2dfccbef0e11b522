//! Adds groups to a keyspace and takes them away.

use types::NodeId;

use crate::catalog::{Catalog, SHARDS_MAX};
use crate::error::{CatalogError, PlacementError};
use crate::group::Group;
use crate::member::Member;
use crate::planner::Hosts;
use crate::signals::Signals;

impl Catalog {
    /// Appends `count` shards to a keyspace, which goes on serving. Until a new group is ready, it may be replaced by another.
    ///
    /// # Errors
    /// [`CatalogError`] if there is no such keyspace, or the groups cannot be placed.
    pub fn add_shards(&self, name: &str, count: u32, members: &[Member]) -> Result<Catalog, CatalogError> {
        let position = self.position(name)?;
        let mut next = self.clone().following(members);
        if next.keyspaces[position].ring.is_some() {
            return Err(PlacementError::RingHasNoGroups.into());
        }
        next.check_member_count(&next.keyspaces[position])?;
        next.append_groups(position, count, members)?;
        Ok(next.following(members))
    }

    /// Keeps the first `count` shards of a keyspace, and deletes the others with their data.
    ///
    /// # Errors
    /// [`CatalogError`] if there is no such keyspace, or `count` is 0.
    pub fn truncate_shards(&self, name: &str, count: u32) -> Result<Catalog, CatalogError> {
        if count == 0 {
            return Err(CatalogError::NoShards);
        }
        let mut next = self.clone();
        next.keyspaces[self.position(name)?].groups.truncate(count as usize);
        Ok(next)
    }

    /// Replaces a keyspace's [`layout`](crate::Keyspace::layout).
    ///
    /// # Errors
    /// [`CatalogError`] if there is no such keyspace.
    pub fn with_layout(&self, name: &str, layout: Vec<u8>) -> Result<Catalog, CatalogError> {
        let mut next = self.clone();
        next.keyspaces[self.position(name)?].layout = layout;
        Ok(next)
    }

    /// Appends `count` groups to the keyspace at `position`.
    pub(crate) fn append_groups(
        &mut self,
        position: usize,
        count: u32,
        members: &[Member],
    ) -> Result<(), CatalogError> {
        let shards = self.keyspaces[position].groups.len().saturating_add(count as usize);
        if shards > SHARDS_MAX && self.groups_max.is_none() {
            return Err(CatalogError::TooManyShards(shards));
        }
        let mut totals = Hosts::of(self, &Signals::default());
        let used = totals.load_max();
        if !self.keyspaces[position].is_placed() && used.saturating_add(count as usize) > self.groups_max() {
            return Err(CatalogError::TooManyGroups { used, needed: count, limit: self.groups_max() });
        }
        for _ in 0..count {
            let keyspace = &self.keyspaces[position];
            let hosts = match keyspace.replicas {
                None => self.staying(members),
                Some(replicas) => {
                    let hosts = totals.place(position, keyspace, replicas as usize);
                    if hosts.len() < replicas as usize {
                        return Err(self.no_room(keyspace).into());
                    }
                    as_voters(members, &hosts)
                }
            };
            let group = Group::new(self.next_group_id(), &hosts);
            self.keyspaces[position].groups.push(group);
        }
        Ok(())
    }

    /// Bootstrapping needs every initial member. A group that has lost one before it was ready holds no data, and is replaced.
    pub(crate) fn restart_bootstraps(&mut self, members: &[Member]) {
        let staying = self.staying(members);
        let is_staying = |initial: &Member| {
            staying.iter().any(|member| member.id == initial.id && member.peer_urls == initial.peer_urls)
        };
        for position in 0..self.keyspaces.len() {
            for shard in 0..self.keyspaces[position].groups.len() {
                let keyspace = &self.keyspaces[position];
                let can_start = |initial: &Member| {
                    is_staying(initial) && !(keyspace.is_placed() && self.is_dead(initial.id))
                };
                if !keyspace.groups[shard].initial_members.iter().all(can_start) {
                    self.keyspaces[position].groups[shard].replicas.clear();
                    let hosts = self.replacement_hosts(position, &staying);
                    self.keyspaces[position].groups[shard] = Group::new(self.next_group_id(), &hosts);
                }
            }
        }
    }

    /// A removal cannot be refused any more, so this takes as many hosts as there are, and at least one. The planner adds the rest later.
    fn replacement_hosts(&self, position: usize, staying: &[Member]) -> Vec<Member> {
        let keyspace = &self.keyspaces[position];
        let Some(replicas) = keyspace.replicas else { return staying.to_vec() };
        let chosen = Hosts::of(self, &Signals::default()).place(position, keyspace, replicas as usize);
        let mut hosts = as_voters(staying, &chosen);
        if hosts.is_empty() {
            hosts.extend(staying.iter().find(|member| member.is_voter && !self.is_dead(member.id)).cloned());
        }
        hosts
    }
}

/// Every host of a placed group votes in it.
fn as_voters(members: &[Member], hosts: &[NodeId]) -> Vec<Member> {
    let chosen = members.iter().filter(|member| hosts.contains(&member.id));
    chosen.map(|member| Member { is_voter: true, ..member.clone() }).collect()
}
