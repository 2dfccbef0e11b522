//! Decides when a member that is down counts as dead, and when a ring goes on without it.

use std::collections::BTreeSet;
use std::fmt;

use types::{ColdSort, NodeId};

use crate::catalog::Catalog;
use crate::signals::Signals;

/// More is down than one machine's failure explains. Copying it all would overload the rest, and it is likely to come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outage {
    /// All members of this zone, which has several.
    Zone(String),
    /// A third of the members, or more.
    Members {
        /// Those that are down.
        down: usize,
        /// Those that may hold replicas.
        all: usize,
    },
}

impl Catalog {
    /// Why no further member is declared dead. Members that are dead or drained already do not count.
    pub fn outage(&self, live: &BTreeSet<NodeId>) -> Option<Outage> {
        let eligible = self.eligible();
        let down: Vec<_> = eligible.iter().copied().filter(|member| !live.contains(member)).collect();
        let count_in =
            |members: &[NodeId], zone| members.iter().filter(|it| self.zone(**it) == Some(zone)).count();
        let is_lost = |zone| count_in(&down, zone) > 1 && count_in(&down, zone) == count_in(&eligible, zone);
        let zone = down.iter().filter_map(|member| self.zone(*member)).find(|zone| is_lost(*zone));
        let is_large = !down.is_empty() && 3 * down.len() >= eligible.len();
        let members = is_large.then_some(Outage::Members { down: down.len(), all: eligible.len() });
        zone.map(|zone| Outage::Zone(zone.to_owned())).or(members)
    }

    /// Whether the replicas and the vote of a member should be given to others now.
    pub(crate) fn is_replaced(&self, member: NodeId, live: &BTreeSet<NodeId>) -> bool {
        self.mode() == crate::Mode::On
            && self.is_dead(member)
            && !live.contains(&member)
            && self.maintenance_until(member).is_none()
    }

    pub(crate) fn declare_dead(&mut self, live: &BTreeSet<NodeId>, signals: &Signals) {
        if self.outage(live).is_some() {
            return;
        }
        let mut dead = self.eligible();
        dead.retain(|it| {
            signals.overdue.contains(it) && !live.contains(it) && self.maintenance_until(*it).is_none()
        });
        self.automation.dead.extend(dead);
        self.automation.dead.cold_sort();
    }

    /// Takes the dead out of each ring in which a member that is up has every acknowledged write.
    pub(crate) fn drop_dead_from_rings(&mut self, live: &BTreeSet<NodeId>) {
        let replaced: Vec<_> = self.dead().iter().copied().filter(|it| self.is_replaced(*it, live)).collect();
        for keyspace in self.keyspaces.iter_mut() {
            let (replicas, write_quorum) =
                (keyspace.replicas.unwrap_or(0) as usize, keyspace.ring_quorum("write-quorum"));
            let Some(ring) = &mut keyspace.ring else { continue };
            let absent = ring.hosts.iter().chain(&ring.handing_over).filter(|it| !live.contains(it)).count();
            let staying: Vec<_> =
                ring.hosts.iter().copied().filter(|host| !replaced.contains(host)).collect();
            if absent < write_quorum && staying.len() >= replicas {
                ring.hosts = staying;
            }
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outage::Zone(zone) => write!(f, "all of zone {zone} is down"),
            Outage::Members { down, all } => {
                write!(f, "a third or more of the members are down ({down} of {all})")
            }
        }
    }
}
