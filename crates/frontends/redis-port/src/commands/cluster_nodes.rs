//! The one list of a Redis Cluster's nodes. `CLUSTER`, `ROLE` and `INFO replication` are all printed from it.
//!
//! A shard's leader is its primary. Clients give each node one role, and add up the keys of the primaries. So a member is a replica only
//! if it leads no shard, and then of one primary.

use redis_machine::reshard::SlotSet;
use types::NodeId;

use crate::endpoints::Endpoint;
use crate::hub::Hub;
use crate::shards::Shards;

/// A member as a node of a Redis Cluster.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) endpoint: Endpoint,
    pub(super) is_up: bool,
    pub(super) role: Role,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Role {
    Primary {
        slots: SlotSet,
    },
    Replica {
        primary: NodeId,
        /// A shard of that primary which it hosts. `None` for a member that forwards all commands, which only lists itself.
        shard: Option<usize>,
    },
}

/// Who serves a shard.
struct Placement {
    primary: Option<NodeId>,
    hosts: Vec<NodeId>,
    slots: SlotSet,
}

impl Node {
    pub(super) fn member(&self) -> NodeId {
        self.endpoint.member
    }

    /// `None` for a primary.
    pub(super) fn primary(&self) -> Option<NodeId> {
        match self.role {
            Role::Primary { .. } => None,
            Role::Replica { primary, .. } => Some(primary),
        }
    }

    /// `None` for a replica.
    pub(super) fn slots(&self) -> Option<&SlotSet> {
        match &self.role {
            Role::Primary { slots } => Some(slots),
            Role::Replica { .. } => None,
        }
    }
}

impl Hub {
    /// Where clients reach this member, once it has advertised that.
    pub(super) fn own_endpoint(&self) -> Option<Endpoint> {
        self.endpoints().into_iter().find(|endpoint| endpoint.member == self.member())
    }

    /// The primaries, the other hosts, and this member.
    pub(super) fn cluster_nodes(&self, shards: &Shards) -> Vec<Node> {
        let placement = |shard| Placement {
            primary: self.primary(shards, shard).map(|primary| primary.member),
            hosts: self.hosting_members(shard),
            slots: shards.layout.map.slots_of(shard),
        };
        let placements = Vec::from_iter((0..shards.count()).map(placement));
        list(self.endpoints(), &placements, self.member(), &|member| self.is_up(member))
    }
}

fn list(
    endpoints: Vec<Endpoint>,
    shards: &[Placement],
    own: NodeId,
    is_up: &dyn Fn(NodeId) -> bool,
) -> Vec<Node> {
    let mut nodes = Vec::new();
    for endpoint in endpoints {
        let member = endpoint.member;
        let role = slots_led_by(member, shards)
            .map(|slots| Role::Primary { slots })
            .or_else(|| replica_role(member, shards, &nodes, member == own));
        nodes.extend(role.map(|role| Node { endpoint, is_up: is_up(member), role }));
    }
    nodes
}

/// `None` if it is no shard's primary. A shard that a reshard has just added has no slots yet.
fn slots_led_by(member: NodeId, shards: &[Placement]) -> Option<SlotSet> {
    let mut slots = None;
    for shard in shards.iter().filter(|shard| shard.primary == Some(member)) {
        let slots: &mut SlotSet = slots.get_or_insert_default();
        shard.slots.ranges().iter().for_each(|range| slots.insert(*range));
    }
    slots
}

/// Of the primaries whose shards `member` hosts, it takes the one with the fewest replicas so far, so that reads spread.
fn replica_role(member: NodeId, shards: &[Placement], earlier: &[Node], is_own: bool) -> Option<Role> {
    let hosted = shards.iter().enumerate().filter(|(_, shard)| shard.hosts.contains(&member));
    let choices = hosted.filter_map(|(index, shard)| Some((shard.primary?, index)));
    let replicas_of = |primary| earlier.iter().filter(|node| node.primary() == Some(primary)).count();
    match choices.min_by_key(|(primary, _)| replicas_of(*primary)) {
        Some((primary, shard)) => Some(Role::Replica { primary, shard: Some(shard) }),
        None if is_own => Some(Role::Replica { primary: shards.first()?.primary?, shard: None }),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use redis_machine::reshard::SlotRange;

    use super::*;

    #[test]
    fn a_member_is_a_replica_only_if_it_leads_nothing_and_replicas_spread() {
        let shard = |primary, hosts: [u64; 3], slots: std::ops::Range<usize>| Placement {
            primary: Some(NodeId(primary)),
            hosts: hosts.map(NodeId).into(),
            slots: SlotRange::from(slots).into(),
        };
        let shards = [shard(1, [1, 3, 4], 0..10), shard(2, [2, 3, 4], 10..20), shard(1, [1, 2, 3], 20..30)];
        let endpoint = |member| Endpoint { member: NodeId(member), host: String::new(), port: 0 };

        let nodes = list((1..=6).map(endpoint).collect(), &shards, NodeId(6), &|_| true);

        let slots = Vec::from_iter(nodes.iter().filter_map(|node| Some(node.slots()?.len())));
        assert_eq!(slots, [20, 10]);
        let replica = |primary, shard| Role::Replica { primary: NodeId(primary), shard };
        assert_eq!(
            Vec::from_iter(nodes.into_iter().skip(2).map(|node| (node.member().0, node.role))),
            [(3, replica(1, Some(0))), (4, replica(2, Some(1))), (6, replica(1, None))]
        );
    }
}
