//! The consistent-hash ring: which members hold which keys.
//!
//! The ring is cut into equal partitions, and each member owns many random tokens on it (Dynamo, section 6.2, strategy 2).
//! A partition's replicas are the first members clockwise from its start, taking each zone once before any zone twice. A
//! member that comes or goes therefore moves about its own share of the data.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::Arc;

use types::{Fingerprinter, NodeId, Rng};

/// The number of partitions. A key's partition is the first byte of its position.
pub const PARTITIONS: usize = 256;
const TOKENS_PER_MEMBER: usize = 128;

/// A member of the keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: NodeId,
    /// Its zone. Members without one share the zone with the empty name.
    pub zone: String,
    /// It is being drained: it is a replica of nothing, and hands over what it holds.
    pub is_leaving: bool,
}

/// The placement of all partitions: a function of the set of members and N alone. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Ring {
    members: Arc<[NodeId]>,
    /// For each partition, all members that are not leaving: the home replicas, then the stand-ins.
    preferences: Arc<[Vec<NodeId>]>,
    replicas: usize,
    digest: u64,
}

impl Ring {
    /// Places `n` replicas of each partition, or one on each member if there are fewer.
    pub fn new(members: &[Member], n: u8) -> Ring {
        let by_id: BTreeMap<NodeId, &Member> = members.iter().map(|member| (member.id, member)).collect();
        let owners: Vec<&Member> = by_id.values().copied().filter(|member| !member.is_leaving).collect();
        let tokens = tokens_of(&owners);
        let zones = zone_numbers(&owners);
        let preference = |partition: u8| {
            let clockwise = walk(&tokens, u64::from(partition) << 56, owners.len());
            spread(clockwise, &zones).map(|owner| owners[owner].id).collect()
        };
        Ring {
            members: by_id.keys().copied().collect(),
            preferences: (0..=u8::MAX).map(preference).collect(),
            replicas: owners.len().min(n.into()),
            digest: digest_of(by_id.values().copied(), n),
        }
    }

    /// All members, sorted, with those that are leaving.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// The home replicas of a key.
    pub fn replicas_of(&self, key: &[u8]) -> &[NodeId] {
        self.homes(partition_of(key))
    }

    /// Of how many of the [`PARTITIONS`] a member is a home replica.
    pub fn share_of(&self, member: NodeId) -> usize {
        (0..=u8::MAX).filter(|partition| self.homes(*partition).contains(&member)).count()
    }

    /// How many of the [`PARTITIONS`] have no live home replica, or fewer live replicas than `quorum`.
    ///
    /// With `is_sloppy`, live stand-ins take the places of home replicas that are down.
    pub fn unavailable_partitions(
        &self,
        quorum: usize,
        is_sloppy: bool,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> usize {
        let count_alive = |members: &[NodeId]| members.iter().filter(|member| is_alive(**member)).count();
        let is_unavailable = |partition: &u8| {
            let homes = count_alive(self.homes(*partition));
            let stand_ins = if is_sloppy { count_alive(self.stand_ins(*partition)) } else { 0 };
            homes == 0 || (homes + stand_ins).min(self.replicas) < quorum
        };
        (0..=u8::MAX).filter(is_unavailable).count()
    }

    /// Equal on two nodes if they agree on the members and N.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn contains(&self, member: NodeId) -> bool {
        self.members.binary_search(&member).is_ok()
    }

    /// Whether it is a member, and not leaving.
    pub(crate) fn takes_data(&self, member: NodeId) -> bool {
        self.preferences[0].contains(&member)
    }

    pub(crate) fn homes(&self, partition: u8) -> &[NodeId] {
        &self.preferences[usize::from(partition)][..self.replicas]
    }

    pub(crate) fn stand_ins(&self, partition: u8) -> &[NodeId] {
        &self.preferences[usize::from(partition)][self.replicas..]
    }
}

/// A key's place on the ring. Stored rows are ordered by it, so it must never change.
pub fn position_of(key: &[u8]) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write_usize(key.len());
    hasher.write(key);
    hasher.finish()
}

pub(crate) fn partition_of(key: &[u8]) -> u8 {
    position_of(key).to_be_bytes()[0]
}

/// Sorted positions, each with the index of its owner.
fn tokens_of(owners: &[&Member]) -> Vec<(u64, usize)> {
    let mut tokens = Vec::with_capacity(owners.len() * TOKENS_PER_MEMBER);
    for (index, owner) in owners.iter().enumerate() {
        let mut rng = Rng::new(owner.id.0);
        tokens.extend((0..TOKENS_PER_MEMBER).map(|_| (rng.next_u64(), index)));
    }
    tokens.sort_unstable();
    tokens
}

/// For each owner, the index of the first owner in its zone.
fn zone_numbers(owners: &[&Member]) -> Vec<usize> {
    let mut numbers = BTreeMap::new();
    owners.iter().enumerate().map(|(index, owner)| *numbers.entry(&owner.zone).or_insert(index)).collect()
}

/// The owners in the order in which their tokens first appear, clockwise from `start`.
fn walk(tokens: &[(u64, usize)], start: u64, owner_count: usize) -> impl Iterator<Item = usize> {
    let (before, after) = tokens.split_at(tokens.partition_point(|(position, _)| *position < start));
    let mut is_met = vec![false; owner_count];
    let owners = after.iter().chain(before).map(|(_, owner)| *owner);
    owners.filter(move |owner| !std::mem::replace(&mut is_met[*owner], true)).take(owner_count)
}

/// Reorders owners so that the first of each zone come first, then the second of each, and so on.
fn spread(clockwise: impl Iterator<Item = usize>, zones: &[usize]) -> impl Iterator<Item = usize> {
    let mut taken = vec![0_usize; zones.len()];
    let mut ranked = Vec::with_capacity(zones.len());
    for owner in clockwise {
        ranked.push((taken[zones[owner]], owner));
        taken[zones[owner]] += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, owner)| owner)
}

fn digest_of<'a>(members: impl Iterator<Item = &'a Member>, n: u8) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write_u8(n);
    for member in members {
        hasher.write_u64(member.id.0);
        hasher.write_u8(member.is_leaving.into());
        hasher.write_usize(member.zone.len());
        hasher.write(member.zone.as_bytes());
    }
    hasher.finish()
}
