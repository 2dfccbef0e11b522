//! What does not fit: the repairs that wait for room now, and those that would after a loss.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use types::{ColdSort, NodeId};

use super::room::Room;
use super::{Lack, Margin, Planner, Shard};
use crate::reason::Reason;
use crate::signals::Signals;
use crate::topology::Topology;

/// A repair that is due, and that no member has room for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingRepair {
    /// The keyspace.
    pub keyspace: String,
    /// Its shard, from 0.
    pub shard: usize,
    /// Why it is due.
    pub reason: Reason,
    /// What the members that could take the replica are short of.
    pub lack: Lack,
}

/// A loss after which some replica would find members to go to, and room on none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit {
    /// The members that are lost.
    pub members: Vec<NodeId>,
    /// Their zone, if they are several.
    pub zone: Option<String>,
    /// The keyspace of that replica.
    pub keyspace: String,
    /// What the others are short of.
    pub lack: Lack,
}

impl Topology {
    /// The repairs that wait for memory or disk space.
    pub fn waiting_repairs(&self, live: &BTreeSet<NodeId>, signals: &Signals) -> Vec<WaitingRepair> {
        let planner = Planner::new(&self.catalog, &self.members, live, signals);
        planner.idle.iter().filter_map(|shard| planner.waiting_repair(*shard)).collect()
    }

    /// The losses of one member, and of one zone, that the others could not make up for.
    pub fn misfits(&self, live: &BTreeSet<NodeId>, signals: &Signals) -> Vec<Misfit> {
        let (planner, mut zones) =
            (Planner::new(&self.catalog, &self.members, live, signals), BTreeMap::new());
        let mut misfits = Vec::new();
        for member in self.catalog.eligible() {
            misfits.extend(planner.misfit(vec![member], None));
            if let Some(zone) = self.catalog.zone(member) {
                zones.entry(zone).or_insert_with(Vec::new).push(member);
            }
        }
        zones.retain(|_, members| members.len() > 1);
        misfits.extend(zones.into_iter().filter_map(|(zone, members)| planner.misfit(members, Some(zone))));
        misfits
    }

    /// Why the others could not take the replicas of `member`.
    pub(crate) fn misfit(
        &self,
        member: NodeId,
        live: &BTreeSet<NodeId>,
        signals: &Signals,
    ) -> Option<Misfit> {
        Planner::new(&self.catalog, &self.members, live, signals).misfit(vec![member], None)
    }
}

impl Planner<'_> {
    fn waiting_repair(&self, shard: Shard<'_>) -> Option<WaitingRepair> {
        let (reason, from) = self.needs(shard).into_iter().find(|(reason, _)| *reason != Reason::TooMany)?;
        let vacancy = self.vacancy(shard, from);
        let hosts = self.hosts.candidates(&vacancy).filter(|(_, host)| self.live.contains(&host.id));
        // A member that has room sorts first.
        let lack = hosts.map(|(_, host)| host.room.lack(shard.demand, Margin::Narrow)).min()??;
        let position = shard.keyspace.groups.iter().position(|group| group.id == shard.group.id)?;
        Some(WaitingRepair { keyspace: shard.keyspace.name.clone(), shard: position, reason, lack })
    }

    /// Places the replicas of the `lost` members, the largest first, each where there is most room.
    fn misfit(&self, lost: Vec<NodeId>, zone: Option<&str>) -> Option<Misfit> {
        let others = self.hosts.all.iter().filter(|host| host.is_eligible && !lost.contains(&host.id));
        let mut rooms: BTreeMap<NodeId, Room> = others.map(|host| (host.id, host.room.clone())).collect();
        let losses =
            |shard: &Shard<'_>| shard.group.replicas.iter().filter(|it| lost.contains(&it.member)).count();
        let mut shards = Vec::from_iter(self.idle.iter().filter(|shard| losses(shard) > 0));
        shards.cold_sort_by_key(|shard| Reverse(shard.demand.bytes));
        for shard in shards {
            let (demand, mut hosts) = (shard.demand, shard.group.hosts());
            for _ in 0..losses(shard) {
                let free = rooms.iter_mut().filter(|(member, _)| !hosts.contains(member));
                let best = free.min_by_key(|(_, room)| {
                    (room.lack(demand, Margin::Narrow), Reverse(room.unused_bytes(demand)))
                });
                let Some((member, room)) = best else { break };
                if let Some(lack) = room.lack(demand, Margin::Narrow) {
                    let (zone, keyspace) = (zone.map(str::to_owned), shard.keyspace.name.clone());
                    return Some(Misfit { members: lost.clone(), zone, keyspace, lack });
                }
                room.hold(demand);
                room.reserve(demand);
                hosts.push(*member);
            }
        }
        None
    }
}
