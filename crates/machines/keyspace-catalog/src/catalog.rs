//! The catalog and its changes. Its bytes are specified in `docs/internals/state-format.md`.

use types::{ColdSort, NodeId, Reader, Wire, WireError};

use crate::automation::Automation;
use crate::error::{CatalogError, PlacementError};
use crate::group::{Group, GroupId, Replica};
use crate::keyspace::{DEFAULT, EVENTUAL, Keyspace, SYSTEM, Spec, check_name};
use crate::keyspace_list::KeyspaceList;
use crate::member::{Member, MemberRecord, find, votes};
use crate::ports::is_port_option;
use crate::ring::Ring;

/// The most groups that one member runs, group 0 included.
pub const GROUPS_MAX: usize = 1000;

/// The same while the catalog is one value. Until `Feature::CatalogRows`, a member may go back to a program with threads for each group.
pub(crate) const LEGACY_GROUPS_MAX: usize = 16;

/// The most shards of one keyspace. Each member that serves it keeps a link to all of them.
pub const SHARDS_MAX: usize = 1000;

/// The most [`EVENTUAL`] keyspaces of a cluster. Every member runs each of them.
pub(crate) const RINGS_MAX: usize = 16;

/// The replicas of an [`EVENTUAL`] keyspace unless the operator gives a number.
const RING_REPLICAS_DEFAULT: usize = 3;

const FORMAT: u8 = 1;

/// [`FORMAT`], followed by the state of automation. Only a cluster with `Feature::SelfHealing` has any.
const FORMAT_WITH_AUTOMATION: u8 = 2;

/// The keyspaces of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The highest group id that was ever given out.
    pub(crate) last_group: u64,
    /// Sorted by name.
    pub(crate) keyspaces: KeyspaceList,
    /// The member that is being removed. It is removed from group 0 after all other groups.
    pub(crate) leaving: Option<NodeId>,
    /// Sorted.
    pub(crate) addresses: Vec<ListenerAddress>,
    /// Sorted by id.
    pub(crate) members: Vec<MemberRecord>,
    pub(crate) automation: Automation,
    /// The encoding as one value leaves it out.
    pub(crate) has_rows: bool,
    /// Replaces [`GROUPS_MAX`] in an imagined cluster, which has no [`SHARDS_MAX`] either. It is not stored.
    pub(crate) groups_max: Option<usize>,
}

/// Where clients reach one port of one member. Under names that no port can have, members also publish facts about their ports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerAddress {
    /// The member.
    pub member: NodeId,
    /// The name in `--listen NAME=ADDRESS`.
    pub listener: String,
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the port uses TLS.
    pub is_tls: bool,
}

impl Catalog {
    /// All keyspaces but [`DEFAULT`], sorted by name.
    pub fn keyspaces(&self) -> &[Keyspace] {
        &self.keyspaces
    }

    /// The keyspace called `name`.
    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        Some(&self.keyspaces[self.search(name)?])
    }

    /// All groups but group 0, each with its keyspace.
    pub fn groups(&self) -> impl Iterator<Item = (&Keyspace, &Group)> {
        self.keyspaces.iter().flat_map(|keyspace| keyspace.groups.iter().map(move |group| (keyspace, group)))
    }

    /// One group other than group 0, with its keyspace.
    pub fn group(&self, id: GroupId) -> Option<(&Keyspace, &Group)> {
        self.keyspaces.group(id)
    }

    /// Whether a group or a ring is gone for good. One that an outdated catalog has not heard of yet is not.
    pub fn is_deleted(&self, id: GroupId) -> bool {
        let mut rings = self.keyspaces.iter().filter_map(|keyspace| keyspace.ring.as_ref());
        (1..=self.last_group).contains(&id.0) && self.group(id).is_none() && rings.all(|ring| ring.id != id)
    }

    /// Whether a replica is gone for good, so that its files may be deleted. An outdated catalog errs only towards `false`.
    pub fn is_retired(&self, id: GroupId, replica: Replica) -> bool {
        match self.group(id) {
            Some((keyspace, _)) if keyspace.is_being_emptied() => true,
            Some((keyspace, group)) if keyspace.is_placed() => {
                replica.serial <= group.last_serial && group.all_replicas().all(|listed| listed != replica)
            }
            Some((_, group)) => {
                group.replica_on(replica.member).is_some_and(|listed| listed.serial > replica.serial)
            }
            None => self.is_deleted(id),
        }
    }

    /// The catalog of an imagined cluster, whose members can each run `groups_max` groups.
    #[must_use]
    pub fn with_groups_max(self, groups_max: usize) -> Catalog {
        Catalog { groups_max: Some(groups_max), ..self }
    }

    /// The most groups that one member may run, group 0 included.
    pub fn groups_max(&self) -> usize {
        self.groups_max.unwrap_or(if self.has_rows { GROUPS_MAX } else { LEGACY_GROUPS_MAX })
    }

    pub(crate) fn no_room(&self, keyspace: &Keyspace) -> PlacementError {
        PlacementError::NoRoom { keyspace: keyspace.name.clone(), limit: self.groups_max() }
    }

    /// The member that is being removed.
    pub fn leaving(&self) -> Option<NodeId> {
        self.leaving
    }

    /// The advertised ports of all members, sorted by member.
    pub fn addresses(&self) -> &[ListenerAddress] {
        &self.addresses
    }

    /// Adds a keyspace, and places its groups on the cluster's `members`.
    ///
    /// # Errors
    /// [`CatalogError`] for a bad or used name, or a placement that cannot be met.
    pub fn create(&self, spec: &Spec, members: &[Member]) -> Result<Catalog, CatalogError> {
        let spec = &self.completed(spec, members);
        let Spec { name, model, protocol, shards, mut replicas, leader_zone, options, secret } = spec.clone();
        check_name(&name).map_err(|rule| CatalogError::BadName { name: name.clone(), rule })?;
        if name == DEFAULT || self.keyspace(&name).is_some() {
            return Err(CatalogError::Exists(name));
        }
        if shards == 0 {
            return Err(CatalogError::NoShards);
        }
        let mut next = self.clone().following(members);
        next.check_placement(spec, members)?;
        let ring = (model == EVENTUAL).then(|| next.new_ring(secret));
        if let Some(ring) = &ring {
            replicas = replicas.or(Some(ring.hosts.len().clamp(1, RING_REPLICAS_DEFAULT) as u32));
        }
        let (position, is_ready) =
            (next.keyspaces.partition_point(|other| other.name < name), ring.is_some());
        let (layout, groups) = (Vec::new(), Vec::new());
        let keyspace = Keyspace {
            name,
            model,
            protocol,
            options,
            replicas,
            leader_zone,
            layout,
            groups,
            ring,
            is_ready,
        };
        next.check_member_count(&keyspace)?;
        next.keyspaces.insert(position, keyspace);
        if !is_ready {
            next.append_groups(position, shards, members)?;
        }
        Ok(next.following(members))
    }

    pub(crate) fn check_placement(&self, spec: &Spec, members: &[Member]) -> Result<(), PlacementError> {
        if spec.replicas == Some(0) {
            return Err(PlacementError::NoReplicas);
        }
        if spec.name == SYSTEM && (spec.replicas.is_some() || spec.leader_zone.is_some()) {
            return Err(PlacementError::PlacesSystem);
        }
        if spec.model == EVENTUAL && (spec.shards != 1 || spec.leader_zone.is_some()) {
            return Err(PlacementError::RingHasNoGroups);
        }
        let rings = self.keyspaces.iter().filter(|keyspace| keyspace.ring.is_some());
        if spec.model == EVENTUAL && rings.count() >= RINGS_MAX {
            return Err(PlacementError::TooManyRings);
        }
        let Some(zone) = &spec.leader_zone else { return Ok(()) };
        let could_lead = |member: NodeId| spec.replicas.is_some() || votes(members, member);
        match self.eligible().into_iter().any(|member| self.zone(member) == Some(zone) && could_lead(member))
        {
            true => Ok(()),
            false => Err(PlacementError::EmptyLeaderZone(zone.clone())),
        }
    }

    /// Checks that there is a member for each replica of `keyspace`.
    pub(crate) fn check_member_count(&self, keyspace: &Keyspace) -> Result<(), PlacementError> {
        let available = self.eligible().len();
        match keyspace.replicas {
            Some(replicas) if replicas as usize > available => {
                Err(PlacementError::TooFewMembers { keyspace: keyspace.name.clone(), replicas, available })
            }
            _ => Ok(()),
        }
    }

    fn new_ring(&mut self, secret: Vec<u8>) -> Ring {
        Ring { id: self.next_group_id(), hosts: self.eligible(), handing_over: Vec::new(), secret }
    }

    /// Removes a keyspace.
    ///
    /// # Errors
    /// [`CatalogError`] if there is none of that name, or it is [`DEFAULT`].
    pub fn delete(&self, name: &str) -> Result<Catalog, CatalogError> {
        if name == DEFAULT {
            return Err(CatalogError::DeletesDefault);
        }
        let mut next = self.clone();
        next.keyspaces.remove(self.position(name)?);
        Ok(next)
    }

    /// Deletes the keyspace `name`, and gives its name and its ports to the keyspace `with`.
    ///
    /// # Errors
    /// [`CatalogError`] if either does not exist.
    pub fn replace(&self, name: &str, with: &str) -> Result<Catalog, CatalogError> {
        let mut next = self.delete(name)?;
        let position = next.position(with)?;
        let mut ports = self.keyspaces[self.position(name)?].options.clone();
        ports.retain(|option, _| is_port_option(option));
        let successor = &mut next.keyspaces[position];
        successor.name = name.to_owned();
        successor.options.retain(|option, _| !is_port_option(option));
        successor.options.extend(ports);
        next.keyspaces.cold_sort_by(|left, right| left.name.cmp(&right.name));
        Ok(next)
    }

    /// Sets an option of a keyspace, unless it is set.
    ///
    /// # Errors
    /// [`CatalogError`] if there is no keyspace of that name.
    pub fn with_default_option(
        mut self,
        name: &str,
        option: &str,
        value: &str,
    ) -> Result<Catalog, CatalogError> {
        let position = self.position(name)?;
        self.keyspaces[position].options.entry(option.to_owned()).or_insert_with(|| value.to_owned());
        Ok(self)
    }

    /// Removes an option of a keyspace.
    ///
    /// # Errors
    /// [`CatalogError`] if there is no keyspace of that name.
    pub fn without_option(&self, name: &str, option: &str) -> Result<Catalog, CatalogError> {
        let mut next = self.clone();
        let position = next.position(name)?;
        next.keyspaces[position].options.remove(option);
        Ok(next)
    }

    /// Records that a former host of a ring has passed all of its keys on.
    ///
    /// # Errors
    /// [`CatalogError`] if there is no keyspace of that name.
    pub fn with_handed_over(&self, name: &str, member: NodeId) -> Result<Catalog, CatalogError> {
        let mut next = self.clone();
        if let Some(ring) = &mut next.keyspaces[self.position(name)?].ring {
            ring.handing_over.retain(|former| *former != member);
        }
        Ok(next)
    }

    /// Replaces the advertised ports of one member.
    #[must_use]
    pub fn with_addresses(&self, member: NodeId, addresses: &[ListenerAddress]) -> Catalog {
        let mut next = self.clone();
        next.addresses.retain(|address| address.member != member);
        next.addresses.extend_from_slice(addresses);
        next.addresses.cold_sort();
        next
    }

    /// Begins the removal of a member, which cannot be taken back: no group accepts an id again that it has removed.
    pub(crate) fn with_leaving(&self, member: NodeId, members: &[Member]) -> Catalog {
        Catalog { leaving: Some(member), ..self.clone() }.following(members)
    }

    /// Marks the groups as ready that are bootstrapped, and the keyspaces whose groups all are.
    pub(crate) fn with_ready(mut self, is_bootstrapped: impl Fn(GroupId) -> bool) -> Catalog {
        for group in self.groups_mut().filter(|group| is_bootstrapped(group.id)) {
            group.initial_members.clear();
        }
        for keyspace in self.keyspaces.iter_mut() {
            keyspace.is_ready |= keyspace.groups.iter().all(Group::is_ready);
        }
        self
    }

    /// Brings everything up to date that follows from the cluster's `members` alone. Doing that twice changes nothing more.
    pub(crate) fn following(mut self, members: &[Member]) -> Catalog {
        let is_member = |id: NodeId| find(members, id).is_some();
        // After `repair-quorum` the member that was leaving may be the only voter.
        let is_replaceable = |id: NodeId| members.iter().any(|member| member.is_voter && member.id != id);
        self.leaving = self.leaving.filter(|id| is_member(*id) && is_replaceable(*id));
        self.addresses.retain(|address| is_member(address.member));
        self.follow_members(members);
        self.follow_automation(members);
        self.restart_bootstraps(members);
        let (staying, eligible) = (self.staying(members), self.eligible());
        let mut dead = self.dead().to_vec();
        dead.retain(|member| !self.is_draining(*member) && self.leaving != Some(*member));
        for keyspace in self.keyspaces.iter_mut() {
            if let Some(ring) = &mut keyspace.ring {
                ring.follow(&eligible, &dead, is_member);
            }
            let is_placed = keyspace.is_placed();
            for group in &mut keyspace.groups {
                if is_placed {
                    group.retain_members(is_member);
                    group.cancel_move_unless(|member| eligible.contains(&member));
                } else {
                    group.retain_members(is_member);
                    group.set_hosts(&staying);
                }
            }
        }
        self.balance_leaders(members);
        self
    }

    pub(crate) fn staying(&self, members: &[Member]) -> Vec<Member> {
        members.iter().filter(|member| Some(member.id) != self.leaving).cloned().collect()
    }

    pub(crate) fn placed_groups(&self) -> impl Iterator<Item = (&Keyspace, &Group)> {
        self.groups().filter(|(keyspace, _)| keyspace.is_placed())
    }

    pub(crate) fn groups_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.groups)
    }

    pub(crate) fn position(&self, name: &str) -> Result<usize, CatalogError> {
        self.search(name).ok_or_else(|| CatalogError::NotFound(name.to_owned()))
    }

    fn search(&self, name: &str) -> Option<usize> {
        self.keyspaces.binary_search_by(|keyspace| keyspace.name.as_str().cmp(name)).ok()
    }

    pub(crate) fn next_group_id(&mut self) -> GroupId {
        self.last_group += 1;
        GroupId(self.last_group)
    }
}

types::wire_fields! {
    ListenerAddress { member, listener, address, is_tls }
}

impl Wire for Catalog {
    fn encode(&self, out: &mut Vec<u8>) {
        let has_automation = self.automation != Automation::default();
        out.push(if has_automation { FORMAT_WITH_AUTOMATION } else { FORMAT });
        self.last_group.encode(out);
        self.keyspaces.encode(out);
        self.leaving.encode(out);
        self.addresses.encode(out);
        self.members.encode(out);
        if has_automation {
            self.automation.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Catalog, WireError> {
        match u8::decode(input)? {
            format @ (FORMAT | FORMAT_WITH_AUTOMATION) => Ok(Catalog {
                last_group: u64::decode(input)?,
                keyspaces: KeyspaceList::new(Vec::decode(input)?),
                leaving: Option::decode(input)?,
                addresses: Vec::decode(input)?,
                members: Vec::decode(input)?,
                automation: if format == FORMAT { Automation::default() } else { Automation::decode(input)? },
                has_rows: false,
                groups_max: None,
            }),
            tag => Err(WireError::Tag { what: "catalog format", tag }),
        }
    }
}
