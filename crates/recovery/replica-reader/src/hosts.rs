//! The order in which the hosts of a group are asked.

use keyspaces::{Catalog, GroupId};
use types::NodeId;

use crate::cluster::Cluster;
use crate::cut::Cut;

/// Whom a caller would rather ask, and whom it would rather spare.
#[derive(Clone, Copy)]
struct Preference {
    me: NodeId,
    first: Option<NodeId>,
    leader: Option<NodeId>,
}

impl Cluster {
    /// The members with a replica of `group`: this one, and then the others. Those that were not heard from lately come last.
    pub fn hosts(&self, catalog: &Catalog, group: GroupId) -> Vec<NodeId> {
        self.ordered_hosts(catalog, group, Preference { me: self.me(), first: None, leader: None })
    }

    /// The same for bulk reads: `preferred`, this member, the other followers, and the leader.
    pub fn sources(&self, cut: &Cut, group: GroupId, preferred: Option<NodeId>) -> Vec<NodeId> {
        let preference = Preference { me: self.me(), first: preferred, leader: cut.leader_of(group) };
        self.ordered_hosts(&cut.catalog, group, preference)
    }

    fn ordered_hosts(&self, catalog: &Catalog, group: GroupId, preference: Preference) -> Vec<NodeId> {
        let hosts = match catalog.group(group) {
            Some((_, group)) => group.all_replicas().map(|replica| replica.member).collect(),
            None => self.host().members().iter().map(|member| member.id).collect(),
        };
        preference.order(hosts, |host| self.keyspaces().is_responsive(host))
    }
}

impl Preference {
    /// A member that hangs keeps its connections open, and would cost each call its whole time-out.
    fn order(self, mut hosts: Vec<NodeId>, is_responsive: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        hosts.sort_by_cached_key(|&host| {
            let is_silent = host != self.me && !is_responsive(host);
            (is_silent, Some(host) != self.first, Some(host) == self.leader, host != self.me)
        });
        hosts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_is_spared_and_a_silent_member_is_asked_last() {
        // This member is 2.
        for (first, leader, silent, expected) in [
            (None, None, 0, [2, 1, 3]),
            (None, Some(1), 0, [2, 3, 1]),
            (None, Some(2), 0, [1, 3, 2]),
            (Some(1), Some(1), 0, [1, 2, 3]),
            (Some(3), Some(1), 3, [2, 1, 3]),
            (None, None, 2, [2, 1, 3]),
        ] {
            let preference =
                Preference { me: NodeId(2), first: first.map(NodeId), leader: leader.map(NodeId) };
            let order = preference.order([1, 2, 3].map(NodeId).to_vec(), |host| host.0 != silent);
            assert_eq!(order, expected.map(NodeId), "{first:?} first, {leader:?} leads, {silent} is silent");
        }
    }
}
