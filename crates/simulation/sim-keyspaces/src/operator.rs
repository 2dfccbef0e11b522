//! An operator who changes keyspaces and members, without waiting for anything to finish.

use keyspace_catalog::{Catalog, GroupChange, Member, Observation, Spec, Topology, VOTERS_MAX};
use types::NodeId;

use crate::state::{GROUP_0, Operation, Reading, Request, Simulation, ZONES, new_member};

const NAMES: [&str; 3] = ["a", "b", "c"];

impl Simulation {
    /// Sends a random request to a random member.
    pub(crate) fn operate(&mut self) {
        let members: Vec<NodeId> = self.latest().members.iter().map(|member| member.id).collect();
        let mut any_member = || members[self.rng.below(members.len() as u64) as usize];
        let (asked, target) = (any_member(), any_member());
        // Half of the time the operator gets in the way of a move.
        let move_target = self.latest().catalog.groups().find_map(|(_, group)| group.moving?.to);
        let target = move_target.filter(|_| self.rng.below(2) == 0).map_or(target, |replica| replica.member);
        let name = NAMES[self.rng.below(NAMES.len() as u64) as usize];
        let drained = members.iter().copied().find(|member| self.latest().catalog.is_draining(*member));
        let operation = match self.rng.below(24) {
            0..=4 => Operation::Create {
                name,
                shards: self.rng.between(1, 3) as u32,
                replicas: [None, None, Some(1), Some(2), Some(3), Some(3)][self.rng.below(6) as usize],
                leader_zone: ZONES.get(self.rng.below(12) as usize).copied(),
            },
            5 => Operation::Delete(name),
            6 => Operation::AddShard(name),
            7 => Operation::KeepOneShard(name),
            8..=10 => Operation::Add { is_voter: true },
            11 => Operation::Add { is_voter: false },
            12 => Operation::Promote(target),
            13 => Operation::Move(target),
            14..=17 => Operation::Drain(target),
            18..=20 => Operation::Undrain(drained.unwrap_or(target)),
            _ => Operation::Remove(target),
        };
        if self.nodes[&asked].is_current && self.is_in_touch(asked, GROUP_0) {
            self.node(asked).applied = self.history.len() - 1; // a request begins with a read barrier
            self.observe(asked, Some(operation));
        }
    }

    /// What the member that was asked does once it has observed the cluster.
    pub(crate) fn carry_out(&mut self, reading: &Reading, operation: Operation) {
        let Reading { node, generation, observation, .. } = reading;
        let Observation { catalog, members, .. } = observation;
        let topology = || Topology { catalog: catalog.clone(), members: members.clone() };
        let next = match operation {
            Operation::Create { name, shards, replicas, leader_zone } => {
                let leader_zone = leader_zone.map(str::to_owned);
                catalog
                    .create(&Spec { shards, replicas, leader_zone, ..Spec::new(name, "etcd", 0) }, members)
                    .ok()
            }
            Operation::Delete(name) => catalog.delete(name).ok(),
            Operation::AddShard(name) => catalog.add_shards(name, 1, members).ok(),
            Operation::KeepOneShard(name) => catalog.truncate_shards(name, 1).ok(),
            Operation::Drain(member) => topology().with_drained(member).ok().map(|next| next.catalog),
            Operation::Undrain(member) => topology().with_undrained(member).ok().map(|next| next.catalog),
            Operation::Remove(member) => {
                observation.begin_removal(member, |other| self.reaches(*node, other, GROUP_0)).ok()
            }
            Operation::Add { is_voter } => self.add(observation, is_voter),
            Operation::Promote(member) => self.promote(reading, member),
            Operation::Move(id) => {
                let moved =
                    Member { peer_urls: vec![format!("http://{id}:{generation}")], ..new_member(id, true) };
                return self.send(*node, Request::Change(GROUP_0, GroupChange::Describe(moved)));
            }
        };
        if let Some(catalog) = next {
            self.send(
                *node,
                Request::SetCatalog {
                    generation: *generation,
                    catalog: Box::new(catalog),
                    operation: Some(operation),
                },
            );
        }
    }

    /// Adds the next node that has never been a member. Returns the catalog that admits it, if it is to stand by.
    fn add(&mut self, observation: &Observation, is_voter: bool) -> Option<Catalog> {
        let is_standby = is_voter && self.has_enough_voters();
        if is_voter && !is_standby {
            observation.check_new_voter().ok()?;
        }
        let group = &self.groups[&GROUP_0];
        let is_unused =
            |id: &NodeId| !group.removed.contains(id) && group.members.iter().all(|member| member.id != *id);
        let id = self.nodes.keys().copied().find(is_unused)?;
        if !self.change(GROUP_0, &GroupChange::AddLearner(new_member(id, false))) {
            return None;
        }
        self.joining.extend((is_voter && !is_standby).then_some(id));
        is_standby.then(|| observation.catalog.clone().with_full_member(id))
    }

    /// Returns the catalog that admits the member, if it is to stand by.
    fn promote(&mut self, reading: &Reading, member: NodeId) -> Option<Catalog> {
        if self.has_enough_voters() {
            return Some(reading.observation.catalog.clone().with_full_member(member));
        }
        reading.observation.check_new_voter().ok()?;
        self.send(reading.node, Request::Change(GROUP_0, GroupChange::Promote(member)));
        None
    }

    fn has_enough_voters(&self) -> bool {
        let members = self.groups[&GROUP_0].members.iter();
        members.filter(|member| member.is_voter || self.joining.contains(&member.id)).count() >= VOTERS_MAX
    }
}
