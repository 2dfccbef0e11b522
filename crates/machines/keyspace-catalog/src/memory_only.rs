//! Keyspaces that are replicated in memory alone, and how one that has lost a quorum's memory begins again.
//!
//! ```text
//!   a shard can never commit again ──▶ being emptied: every replica is retired ──▶ most of each shard have stopped ──▶ new groups
//! ```
//!
//! The new groups have new ids, so they share no message and no state with the old ones. What the catalog records about this is kept
//! among the keyspace's options.

use std::collections::BTreeMap;

use types::{ColdSort, NodeId};

use crate::catalog::Catalog;
use crate::error::CatalogError;
use crate::group::{Group, GroupId, Replica};
use crate::keyspace::{Keyspace, Spec};
use crate::member::Member;

/// The option that says when a write counts as stored.
pub const DURABILITY_OPTION: &str = "durability";

/// Its value for a keyspace without files.
pub const NO_DURABILITY: &str = "none";

/// The settings that a model keeps in its state, in its own format, so that they outlast that state.
pub const SAVED_CONFIG_OPTION: &str = "saved-config";

/// Present once the keyspace's current groups have [`SAVED_CONFIG_OPTION`].
pub const CONFIG_APPLIED_OPTION: &str = "saved-config-applied";

const EMPTYING_OPTION: &str = "emptying";
const TIMES_EMPTIED_OPTION: &str = "times-emptied";
const LAST_EMPTIED_OPTION: &str = "last-emptied-unix-seconds";

/// They describe one keyspace's past, so a new one does not take them from a backup.
const HISTORY_OPTIONS: [&str; 4] =
    [CONFIG_APPLIED_OPTION, EMPTYING_OPTION, TIMES_EMPTIED_OPTION, LAST_EMPTIED_OPTION];

/// The replicas of a shard unless the operator gives a number.
const REPLICAS_DEFAULT: usize = 3;

/// Whether only the cluster itself sets this option of a memory-only keyspace.
pub fn is_recorded_option(name: &str) -> bool {
    name == SAVED_CONFIG_OPTION || HISTORY_OPTIONS.contains(&name)
}

/// Whether these are the options of a memory-only keyspace.
pub fn is_memory_only(options: &BTreeMap<String, String>) -> bool {
    options.get(DURABILITY_OPTION).is_some_and(|durability| durability == NO_DURABILITY)
}

impl Keyspace {
    /// Whether its replicas keep nothing over a restart. Such a keyspace is always placed.
    pub fn is_memory_only(&self) -> bool {
        is_memory_only(&self.options)
    }

    /// Whether its data has been given up, and its groups are about to be replaced. No replica of them may run.
    pub fn is_being_emptied(&self) -> bool {
        self.options.contains_key(EMPTYING_OPTION)
    }

    /// How often it has lost its data.
    pub fn times_emptied(&self) -> u64 {
        self.number(TIMES_EMPTIED_OPTION).unwrap_or(0)
    }

    /// When it last lost its data, in seconds since 1970.
    pub fn last_emptied_unix_seconds(&self) -> Option<u64> {
        self.number(LAST_EMPTIED_OPTION)
    }

    fn number(&self, option: &str) -> Option<u64> {
        self.options.get(option)?.parse().ok()
    }
}

impl Group {
    /// Whether the members for which `includes` holds have more than half of its replicas: first of those that are listed, then of those
    /// after its move. The group may be in either configuration.
    pub fn majorities(&self, includes: impl Fn(NodeId) -> bool) -> [bool; 2] {
        let source = self.moving.and_then(|moving| moving.from);
        let after: Vec<Replica> = self.all_replicas().filter(|replica| Some(*replica) != source).collect();
        [&self.replicas, &after].map(|replicas| {
            2 * replicas.iter().filter(|replica| includes(replica.member)).count() > replicas.len()
        })
    }

    /// Whether these members share a replica with each quorum that the group can have, also while one replica is without its vote.
    pub fn is_blocked_by(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.replicas.is_empty() || self.majorities(includes) == [true; 2]
    }
}

impl Catalog {
    /// What a new keyspace is created from. Only a placed group has voters that the catalog knows, so a memory-only keyspace is placed.
    pub(crate) fn completed(&self, spec: &Spec, members: &[Member]) -> Spec {
        let mut spec = spec.clone();
        if is_memory_only(&spec.options) {
            let eligible = self.clone().following(members).eligible().len();
            spec.replicas.get_or_insert(eligible.clamp(1, REPLICAS_DEFAULT) as u32);
            spec.options.retain(|name, _| !HISTORY_OPTIONS.contains(&name.as_str()));
        }
        spec
    }

    /// Gives up the data of a memory-only keyspace. This cannot be taken back.
    ///
    /// # Errors
    /// [`CatalogError`] if there is no keyspace of that name.
    pub fn with_emptying(&self, name: &str, unix_seconds: u64) -> Result<Catalog, CatalogError> {
        let mut next = self.clone();
        let keyspace = &mut next.keyspaces[self.position(name)?];
        assert!(keyspace.is_memory_only(), "keyspace {name} has files");
        let times = keyspace.times_emptied() + 1;
        for (option, value) in [(TIMES_EMPTIED_OPTION, times), (LAST_EMPTIED_OPTION, unix_seconds)] {
            keyspace.options.insert(option.to_owned(), value.to_string());
        }
        keyspace.options.insert(EMPTYING_OPTION.to_owned(), true.to_string());
        Ok(next)
    }

    /// Replaces every group of a keyspace that is being emptied, on those of its hosts that have `stopped` their replicas for good. The
    /// planner adds the rest. `None` if an old group could still have a quorum.
    pub fn with_emptied(&self, name: &str, stopped: &[NodeId], members: &[Member]) -> Option<Catalog> {
        let position = self.position(name).ok()?;
        let old = &self.keyspaces[position];
        let has_stopped = |member: NodeId| stopped.contains(&member);
        if !old.is_being_emptied() || !old.groups.iter().all(|group| group.is_blocked_by(has_stopped)) {
            return None;
        }
        let mut next = self.clone();
        let groups = old.groups.iter().map(|group| next.successor(group, has_stopped, members)).collect();
        let keyspace = &mut next.keyspaces[position];
        (keyspace.groups, keyspace.layout, keyspace.is_ready) = (groups, Vec::new(), false);
        keyspace.options.retain(|name, _| name != EMPTYING_OPTION && name != CONFIG_APPLIED_OPTION);
        Some(next.following(members))
    }

    /// Replaces a group that has never served. `None` if it is ready, or is gone.
    pub fn with_new_bootstrap(&self, id: GroupId, members: &[Member]) -> Option<Catalog> {
        let (keyspace, old) = self.group(id).filter(|(_, group)| !group.is_ready())?;
        let mut next = self.clone();
        let group = match keyspace.is_placed() {
            true => next.successor(old, |_| true, members),
            false => Group::new(next.next_group_id(), &self.staying(members)),
        };
        let groups = &mut next.keyspaces[self.position(&keyspace.name).ok()?].groups;
        *groups.iter_mut().find(|listed| listed.id == id)? = group;
        Some(next.following(members))
    }

    fn successor(&mut self, old: &Group, is_usable: impl Fn(NodeId) -> bool, members: &[Member]) -> Group {
        let mut hosts = self.staying(members);
        let is_host = |member: &Member| {
            is_usable(member.id) && old.replicas.iter().any(|replica| replica.member == member.id)
        };
        if hosts.iter().any(is_host) {
            hosts.retain(is_host);
        } else {
            hosts.cold_sort_by_key(|member| (!is_usable(member.id), self.is_dead(member.id)));
            hosts.truncate(1);
        }
        hosts.iter_mut().for_each(|host| host.is_voter = true);
        Group::new(self.next_group_id(), &hosts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Topology;

    fn cache(member_count: u64) -> Topology {
        let cluster =
            (1..=member_count).fold(Topology::default(), |cluster, id| cluster.with_member(NodeId(id), None));
        let options = [(DURABILITY_OPTION, NO_DURABILITY), (TIMES_EMPTIED_OPTION, "7")];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        cluster.with_keyspace(&Spec { shards: 2, options, ..Spec::new("cache", "redis", 1) }).unwrap()
    }

    #[test]
    fn a_new_keyspace_is_placed_and_has_no_past() {
        for (members, replicas) in [(1, 1), (3, 3), (5, 3)] {
            let keyspace = cache(members).catalog.keyspace("cache").unwrap().clone();
            assert_eq!((keyspace.replicas, keyspace.times_emptied()), (Some(replicas), 0));
        }
    }

    #[test]
    fn new_groups_follow_only_once_most_replicas_of_the_old_ones_have_stopped() {
        let Topology { catalog, members } = cache(3);
        let stopped = [1, 3].map(NodeId);
        assert_eq!(catalog.with_emptied("cache", &stopped, &members), None, "nothing has been given up");

        let emptying = catalog.with_emptying("cache", 99).unwrap();
        assert!(emptying.is_retired(GroupId(1), Replica { member: NodeId(2), serial: 0 }));
        assert_eq!(emptying.with_emptied("cache", &stopped[..1], &members), None);

        let emptied = emptying.with_emptied("cache", &stopped, &members).unwrap();
        let keyspace = emptied.keyspace("cache").unwrap();
        assert!(emptied.is_deleted(GroupId(1)) && emptied.is_deleted(GroupId(2)));
        assert!(keyspace.groups.iter().all(|group| group.hosts() == stopped));
        assert!(!keyspace.is_ready() && !keyspace.is_being_emptied());
        assert_eq!((keyspace.times_emptied(), keyspace.last_emptied_unix_seconds()), (1, Some(99)));
    }
}
