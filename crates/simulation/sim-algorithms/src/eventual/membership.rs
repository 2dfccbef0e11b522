//! The members as the operator has set them. Each node learns of a change a little later.

use std::collections::{BTreeMap, BTreeSet};

use anti_entropy::{Member, Ring};
use sim_kernel::schedule::{Fault, MemberChange, Target, Timed};
use types::{ColdSort, NodeId};

use super::setup::Setup;

pub(super) struct Membership {
    members: BTreeMap<NodeId, Member>,
    replicas: u8,
    zones: u64,
    pub ring: Ring,
}

impl Membership {
    /// All nodes are members, but for those that `faults` add before they remove them.
    pub fn new(setup: &Setup, nodes: u64, faults: &[Timed]) -> Membership {
        let (replicas, zones) = (setup.config.quorums.n(), setup.zones);
        let mut members: BTreeMap<_, _> = (1..=nodes).map(NodeId).map(|id| (id, member(id, zones))).collect();
        let mut changes: Vec<&Timed> = faults.iter().collect();
        changes.cold_sort_by_key(|timed| timed.at);
        let mut mentioned = BTreeSet::new();
        for timed in changes {
            if let Fault::Member { who: Target::Node(node), change } = timed.fault
                && mentioned.insert(node)
                && change == MemberChange::Add
                && members.len() > replicas.into()
            {
                members.remove(&node);
            }
        }
        Membership { ring: ring_of(&members, replicas), members, replicas, zones }
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.members.contains_key(&node)
    }

    /// Adds or drains a member, and says whether that changed anything. At least N members stay.
    pub fn change(&mut self, node: NodeId, change: MemberChange) -> bool {
        let is_active = self.members.get(&node).is_some_and(|member| !member.is_leaving);
        let active = self.members.values().filter(|member| !member.is_leaving).count();
        let is_leaving = match change {
            MemberChange::Add if !is_active => false,
            MemberChange::Remove if is_active && active > self.replicas.into() => true,
            _ => return false,
        };
        self.members.insert(node, Member { is_leaving, ..member(node, self.zones) });
        self.ring = ring_of(&self.members, self.replicas);
        true
    }
}

fn member(id: NodeId, zones: u64) -> Member {
    Member { id, zone: (id.0 % zones).to_string(), is_leaving: false }
}

fn ring_of(members: &BTreeMap<NodeId, Member>, replicas: u8) -> Ring {
    Ring::new(&members.values().cloned().collect::<Vec<_>>(), replicas)
}
