//! What each member holds once the moves under way are done, and what it would cost to give it one more replica.

use types::NodeId;

use super::room::{Demand, Room};
use crate::catalog::Catalog;
use crate::group::Group;
use crate::keyspace::Keyspace;
use crate::signals::Signals;

/// The totals of all members. They are kept up to date while moves are chosen.
pub(crate) struct Hosts {
    /// Ascending by id.
    pub(super) all: Vec<Host>,
    /// A zone's number is its position.
    zones: Vec<Option<String>>,
    /// Group 0 and the other groups that run on every member.
    shared_groups: usize,
    groups_max: usize,
}

pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) zone: usize,
    pub(super) is_eligible: bool,
    /// The placed replicas that it runs now, those that are leaving included.
    running: usize,
    pub(super) replicas: usize,
    /// Its replicas of each keyspace, by the keyspace's position.
    pub(super) by_keyspace: Vec<usize>,
    pub(super) bytes: u64,
    pub(super) room: Room,
    /// The moves that copy to it, and from it.
    pub(super) incoming: usize,
    pub(super) outgoing: usize,
}

/// The place of one replica in a group whose other replicas stay.
pub(super) struct Vacancy {
    keyspace: usize,
    leader_zone: Option<usize>,
    /// The member that has the replica now.
    holder: Option<NodeId>,
    /// Each with its zone.
    others: Vec<(NodeId, usize)>,
}

/// How bad a place is for one replica. The fields are compared in order, and do not count the replica itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    pub(super) spread: Spread,
    /// The keyspace's replicas on the same member.
    pub(super) keyspace_load: usize,
    /// All placed replicas on the same member.
    pub(super) load: usize,
}

/// The part of a cost that fault tolerance and the leader zone depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spread {
    /// The group's replicas in the same zone.
    pub(super) crowding: usize,
    /// Whether the group would have no replica in the zone of its leaders.
    pub(super) misses_leader_zone: bool,
}

impl Hosts {
    pub(crate) fn of(catalog: &Catalog, signals: &Signals) -> Hosts {
        let shared_groups = 1 + catalog.groups().filter(|(keyspace, _)| !keyspace.is_placed()).count();
        let mut hosts =
            Hosts { all: Vec::new(), zones: Vec::new(), shared_groups, groups_max: catalog.groups_max() };
        for record in &catalog.members {
            hosts.enter(record.id, catalog, signals);
        }
        for member in catalog.eligible() {
            hosts.host_mut(member).is_eligible = true;
        }
        for (position, keyspace) in catalog.keyspaces().iter().enumerate().filter(|(_, it)| it.is_placed()) {
            for group in &keyspace.groups {
                let demand = Demand::of(position, keyspace, group, signals);
                for replica in &group.replicas {
                    hosts.enter(replica.member, catalog, signals).add(demand);
                }
                if let Some(moving) = group.moving {
                    let [from, to] = [moving.from, moving.to].map(|end| end.map(|replica| replica.member));
                    if let Some(to) = to {
                        hosts.enter(to, catalog, signals);
                    }
                    hosts.shift(demand, from, to);
                }
            }
        }
        for (position, keyspace) in catalog.keyspaces().iter().enumerate().filter(|(_, it)| !it.is_placed()) {
            for group in &keyspace.groups {
                let demand = Demand::of(position, keyspace, group, signals);
                hosts.all.iter_mut().for_each(|host| host.room.hold(demand));
            }
        }
        hosts
    }

    /// The groups that the fullest member runs.
    pub(crate) fn load_max(&self) -> usize {
        self.shared_groups + self.all.iter().map(|host| host.running).max().unwrap_or(0)
    }

    /// Places a new group of the keyspace at `position` on up to `count` members. It takes fewer rather than crowd a zone because
    /// another is full.
    pub(crate) fn place(&mut self, position: usize, keyspace: &Keyspace, count: usize) -> Vec<NodeId> {
        let mut chosen = Vec::new();
        while chosen.len() < count {
            let vacancy = self.vacancy(position, keyspace, &chosen, None);
            let spread = self.candidates(&vacancy).map(|(cost, _)| cost.spread).min();
            let open = self
                .candidates(&vacancy)
                .filter(|(cost, host)| Some(cost.spread) == spread && self.has_room(host));
            let Some((_, best)) = open.map(|(cost, host)| (cost, host.id)).min() else { break };
            self.host_mut(best).add(Demand::empty(position));
            chosen.push(best);
        }
        chosen
    }

    /// Whether a group is spread over the zones as well as it could be if every member had room.
    pub(crate) fn is_spread(&self, position: usize, keyspace: &Keyspace, group: &Group) -> bool {
        let hosts = group.hosts();
        hosts.iter().all(|&holder| {
            let vacancy = self.vacancy(position, keyspace, &hosts, Some(holder));
            let current = vacancy.cost(self.host(holder)).spread;
            self.candidates(&vacancy).all(|(cost, _)| cost.spread >= current)
        })
    }

    /// Counts a move.
    pub(super) fn shift(&mut self, demand: Demand, from: Option<NodeId>, to: Option<NodeId>) {
        if let Some(from) = from {
            let host = self.host_mut(from);
            (host.replicas, host.bytes) = (host.replicas - 1, host.bytes - demand.bytes);
            host.by_keyspace[demand.position] -= 1;
        }
        if let Some(to) = to {
            let host = self.host_mut(to);
            host.add(demand);
            host.room.reserve(demand);
        }
    }

    pub(super) fn vacancy(
        &self,
        position: usize,
        keyspace: &Keyspace,
        hosts: &[NodeId],
        holder: Option<NodeId>,
    ) -> Vacancy {
        let others = hosts.iter().filter(|host| Some(**host) != holder);
        Vacancy {
            keyspace: position,
            leader_zone: self.leader_zone(keyspace),
            holder,
            others: others.map(|&id| (id, self.host(id).zone)).collect(),
        }
    }

    /// The number of the zone in which a keyspace's leaders should be. It is nobody's if that zone has no members.
    pub(super) fn leader_zone(&self, keyspace: &Keyspace) -> Option<usize> {
        keyspace.leader_zone.as_ref()?;
        Some(self.zones.iter().position(|zone| *zone == keyspace.leader_zone).unwrap_or(usize::MAX))
    }

    /// The members that could fill a vacancy, whether or not they have room.
    pub(super) fn candidates<'a>(&'a self, vacancy: &'a Vacancy) -> impl Iterator<Item = (Cost, &'a Host)> {
        self.all.iter().filter(|host| vacancy.admits(host)).map(|host| (vacancy.cost(host), host))
    }

    /// Whether a member may run one more group.
    pub(super) fn has_room(&self, host: &Host) -> bool {
        self.shared_groups + host.running < self.groups_max
    }

    pub(super) fn host(&self, id: NodeId) -> &Host {
        &self.all[self.index(id)]
    }

    pub(super) fn host_mut(&mut self, id: NodeId) -> &mut Host {
        let index = self.index(id);
        &mut self.all[index]
    }

    fn index(&self, id: NodeId) -> usize {
        self.all.binary_search_by_key(&id, |host| host.id).expect("every member with a replica is entered")
    }

    fn enter(&mut self, id: NodeId, catalog: &Catalog, signals: &Signals) -> &mut Host {
        let index = self.all.binary_search_by_key(&id, |host| host.id).unwrap_or_else(|index| {
            let name = catalog.zone(id).map(str::to_owned);
            let zone = self.zones.iter().position(|known| *known == name).unwrap_or_else(|| {
                self.zones.push(name);
                self.zones.len() - 1
            });
            let host = Host {
                id,
                zone,
                is_eligible: false,
                running: 0,
                replicas: 0,
                by_keyspace: vec![0; catalog.keyspaces().len()],
                bytes: 0,
                room: Room::of(id, signals),
                incoming: 0,
                outgoing: 0,
            };
            self.all.insert(index, host);
            index
        });
        &mut self.all[index]
    }
}

impl Host {
    fn add(&mut self, demand: Demand) {
        self.running += 1;
        self.replicas += 1;
        self.bytes += demand.bytes;
        self.by_keyspace[demand.position] += 1;
        self.room.hold(demand);
    }
}

impl Vacancy {
    pub(super) fn admits(&self, host: &Host) -> bool {
        host.is_eligible && Some(host.id) != self.holder && self.others.iter().all(|(id, _)| *id != host.id)
    }

    pub(super) fn cost(&self, host: &Host) -> Cost {
        let own = usize::from(self.holder == Some(host.id));
        let in_zone = |zone| self.others.iter().filter(|(_, other)| *other == zone).count();
        let misses_leader_zone = self.leader_zone.is_some_and(|zone| zone != host.zone && in_zone(zone) == 0);
        Cost {
            spread: Spread { crowding: in_zone(host.zone), misses_leader_zone },
            keyspace_load: host.by_keyspace[self.keyspace] - own,
            load: host.replicas - own,
        }
    }
}
