//! The members of the cluster, and what the catalog records about each: its zone, and whether it may hold replicas.

use types::NodeId;

use crate::catalog::Catalog;

/// The longest zone name, in bytes: that of a Kubernetes label value.
const ZONE_LEN_MAX: usize = 63;

/// A member of the cluster, or a replica in a group's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its member id, or its [`Replica::id`](crate::Replica::id).
    pub id: NodeId,
    /// Whether it votes.
    pub is_voter: bool,
    /// Where its peers reach it.
    pub peer_urls: Vec<String>,
}

/// What the catalog knows about one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberRecord {
    pub(crate) id: NodeId,
    /// Whether it has published its zone, or that it has none.
    is_registered: bool,
    pub(crate) zone: Option<String>,
    pub(crate) is_full_member: bool,
    is_draining: bool,
}

impl Catalog {
    /// The zone that a member has published.
    pub fn zone(&self, member: NodeId) -> Option<&str> {
        self.record(member)?.zone.as_deref()
    }

    /// Whether a member has published its zone, or that it has none. Until then nothing is placed on it.
    pub fn is_registered(&self, member: NodeId) -> bool {
        self.record(member).is_some_and(|record| record.is_registered)
    }

    /// Whether a member was added as a voter, or promoted. It may still be a learner of group 0, if that has enough voters.
    pub fn is_full_member(&self, member: NodeId) -> bool {
        self.record(member).is_some_and(|record| record.is_full_member)
    }

    /// Whether an operator has asked to move everything off a member.
    pub fn is_draining(&self, member: NodeId) -> bool {
        self.record(member).is_some_and(|record| record.is_draining)
    }

    /// Whether a member holds a replica of a placed keyspace, or keys of a ring.
    pub fn holds_data(&self, member: NodeId) -> bool {
        let mut rings = self.keyspaces().iter().filter_map(|keyspace| keyspace.ring.as_ref());
        self.holds_replicas(member)
            || rings.any(|ring| ring.hosts.contains(&member) || ring.handing_over.contains(&member))
    }

    /// Records a member's zone.
    #[must_use]
    pub fn with_zone(mut self, member: NodeId, zone: Option<&str>) -> Catalog {
        let record = self.record_mut(member);
        (record.is_registered, record.zone) = (true, zone.map(str::to_owned));
        self
    }

    /// Lets a learner of group 0 hold replicas, and vote there when a voter is needed.
    #[must_use]
    pub fn with_full_member(mut self, member: NodeId) -> Catalog {
        self.record_mut(member).is_full_member = true;
        self
    }

    pub(crate) fn with_draining(mut self, member: NodeId, is_draining: bool) -> Catalog {
        self.record_mut(member).is_draining = is_draining;
        self
    }

    pub(crate) fn holds_replicas(&self, member: NodeId) -> bool {
        self.placed_groups().any(|(_, group)| group.replica_on(member).is_some())
    }

    /// Whether a member is being drained or removed, or is dead.
    pub(crate) fn is_departing(&self, member: NodeId) -> bool {
        self.is_draining(member) || self.leaving() == Some(member) || self.is_dead(member)
    }

    /// The members that may be given replicas and votes, ascending.
    pub fn eligible(&self) -> Vec<NodeId> {
        let full = self.members.iter().filter(|record| record.is_registered && record.is_full_member);
        full.map(|record| record.id).filter(|member| !self.is_departing(*member)).collect()
    }

    /// Forgets former members, and records every voter as a full member.
    pub(crate) fn follow_members(&mut self, members: &[Member]) {
        self.members.retain(|record| find(members, record.id).is_some());
        for voter in members.iter().filter(|member| member.is_voter) {
            self.record_mut(voter.id).is_full_member = true;
        }
    }

    fn record(&self, member: NodeId) -> Option<&MemberRecord> {
        let position = self.members.binary_search_by_key(&member, |record| record.id).ok()?;
        Some(&self.members[position])
    }

    pub(crate) fn record_mut(&mut self, id: NodeId) -> &mut MemberRecord {
        let position =
            self.members.binary_search_by_key(&id, |record| record.id).unwrap_or_else(|position| {
                let record = MemberRecord {
                    id,
                    is_registered: false,
                    zone: None,
                    is_full_member: false,
                    is_draining: false,
                };
                self.members.insert(position, record);
                position
            });
        &mut self.members[position]
    }
}

/// Checks a zone's name. The rule is that of a Kubernetes label value, so `topology.kubernetes.io/zone` always fits.
///
/// # Errors
/// The rule that it breaks.
pub fn check_zone(zone: &str) -> Result<(), &'static str> {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    let is_allowed = |character: char| is_alphanumeric(character) || matches!(character, '-' | '_' | '.');
    if zone.len() <= ZONE_LEN_MAX
        && zone.starts_with(is_alphanumeric)
        && zone.ends_with(is_alphanumeric)
        && zone.chars().all(is_allowed)
    {
        return Ok(());
    }
    Err("use 1 to 63 letters, digits, '-', '_' or '.', starting and ending with a letter or digit")
}

pub(crate) fn find(members: &[Member], id: NodeId) -> Option<&Member> {
    members.iter().find(|member| member.id == id)
}

pub(crate) fn votes(members: &[Member], id: NodeId) -> bool {
    find(members, id).is_some_and(|member| member.is_voter)
}

pub(crate) fn voter_ids(members: &[Member]) -> Vec<NodeId> {
    members.iter().filter(|member| member.is_voter).map(|member| member.id).collect()
}

types::wire_fields! {
    Member { id, is_voter, peer_urls }
    MemberRecord { id, is_registered, zone, is_full_member, is_draining }
}
