//! The members of a keyspace that has no consensus groups. How they share its keys is not decided here (`anti-entropy`).

use std::collections::BTreeMap;

use types::{ColdSort, NodeId};

use crate::catalog::Catalog;
use crate::group::GroupId;
use crate::keyspace::Keyspace;

/// The members that share the keys of an [`EVENTUAL`](crate::EVENTUAL) keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    /// Drawn from the group ids, so it is never used twice.
    pub id: GroupId,
    /// Every member that may hold replicas, and the dead ones that it cannot do without; ascending.
    pub hosts: Vec<NodeId>,
    /// Former hosts that are still members and may hold keys that the hosts lack, ascending.
    pub handing_over: Vec<NodeId>,
    /// Random bytes that sign the contexts which clients are given. It is never shown.
    pub secret: Vec<u8>,
}

impl Ring {
    /// Makes the `eligible` members the hosts, and keeps the `dead` ones that are hosts now. The former ones hand their keys over
    /// for as long as they are members.
    pub(crate) fn follow(
        &mut self,
        eligible: &[NodeId],
        dead: &[NodeId],
        is_member: impl Fn(NodeId) -> bool,
    ) {
        let mut hosts = eligible.to_vec();
        hosts.extend(dead.iter().filter(|member| self.hosts.contains(member)));
        hosts.cold_sort();
        self.handing_over.append(&mut self.hosts);
        self.handing_over.retain(|member| is_member(*member) && !hosts.contains(member));
        self.handing_over.cold_sort();
        self.hosts = hosts;
    }
}

impl Keyspace {
    /// The read or write quorum of a ring, by the name of its option.
    pub(crate) fn ring_quorum(&self, option: &str) -> usize {
        let majority = self.replicas.unwrap_or(0) as usize / 2 + 1;
        self.options.get(option).and_then(|count| count.parse().ok()).unwrap_or(majority)
    }
}

impl Catalog {
    /// Whether every key of a ring can be read and written without the members of `zone`, by the keyspace's own quorums.
    pub(crate) fn ring_survives(&self, keyspace: &Keyspace, ring: &Ring, zone: &str) -> bool {
        let mut zone_sizes: BTreeMap<_, usize> = BTreeMap::new();
        for host in &ring.hosts {
            *zone_sizes.entry(self.zone(*host)).or_default() += 1;
        }
        let lost_hosts = zone_sizes.remove(&Some(zone)).unwrap_or(0);
        let replicas = keyspace.replicas.unwrap_or(0) as usize;
        // The zones take turns at a key's replicas. For some keys the lost zone has the first turn of each round.
        let replicas_until_turn =
            |turn: usize| turn + zone_sizes.values().map(|size| (turn - 1).min(*size)).sum::<usize>();
        let lost_replicas =
            (1..=lost_hosts).take_while(|turn| replicas_until_turn(*turn) <= replicas).count();
        let replicas_left = replicas.min(ring.hosts.len()) - lost_replicas;

        let quorum = |name| keyspace.ring_quorum(name);
        let answering = if keyspace.options.get("quorum").is_some_and(|it| it == "strict") {
            replicas_left
        } else {
            ring.hosts.len() - lost_hosts
        };
        replicas_left > 0 && answering >= quorum("read-quorum").max(quorum("write-quorum"))
    }

    /// Stops waiting for a member to hand over the keys of any ring. What only it has is lost.
    pub(crate) fn without_handover(mut self, member: NodeId) -> Catalog {
        for ring in self.keyspaces.iter_mut().filter_map(|keyspace| keyspace.ring.as_mut()) {
            ring.handing_over.retain(|former| *former != member);
        }
        self
    }
}

types::wire_fields! {
    Ring { id, hosts, handing_over, secret }
}
