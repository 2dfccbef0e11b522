//! A member reads the groups one after another, and then acts on what it saw.

use std::collections::{BTreeMap, BTreeSet};

use keyspace_catalog::{Fault, GroupChange, GroupId, Memory, Mode, Observation, ReplicaFault, Signals, Step};
use types::{NodeId, Time};

use crate::state::{
    Bug, Event, FAULT_PHASE, GROUP_0, Operation, Reading, Request, Simulation, TIMEOUT, load_of,
    memory_bytes_of,
};

impl Simulation {
    pub(crate) fn reconcile(&mut self, id: NodeId) {
        if !self.nodes[&id].is_reconciling && self.has_work(id) {
            self.node(id).is_reconciling = true;
            self.observe(id, None);
        }
    }

    /// Whether what the member has applied calls for a closer look.
    fn has_work(&self, id: NodeId) -> bool {
        let mut glance = self.local_observation(id);
        for group in self.observed_groups(id).into_iter().filter(|group| self.groups[group].is_bootstrapped) {
            glance.groups.insert(group, self.groups[&group].members.clone());
        }
        !self.steps(id, &glance).is_empty()
    }

    /// Begins an observation from the catalog that the member has applied.
    pub(crate) fn observe(&mut self, id: NodeId, operation: Option<Operation>) {
        if self.has(Bug::TrustsLocalCatalog) && self.queue.now() < Time(0) + FAULT_PHASE {
            // Without a read barrier, nothing waits for the member to apply what it has received.
            let lag = self.rng.below(4) as usize;
            self.node(id).applied = self.nodes[&id].applied.saturating_sub(lag);
        }
        let node = &self.nodes[&id];
        self.read_next(Box::new(Reading {
            node: id,
            run: node.run,
            operation,
            generation: self.history[node.applied].generation,
            observation: self.local_observation(id),
            unread: self.observed_groups(id),
        }));
    }

    fn local_observation(&self, id: NodeId) -> Observation {
        let version = &self.history[self.nodes[&id].applied];
        Observation {
            catalog: version.catalog.clone(),
            members: version.members.clone(),
            groups: BTreeMap::new(),
            live: self.live(id),
            signals: self.signals(id),
        }
    }

    /// A member is overdue as soon as it is not heard, so it is replaced at the worst moments. In keyspaces on every member, some of the
    /// first replicas are reported as broken although they work: a wrong report must lose nothing.
    pub(crate) fn signals(&self, id: NodeId) -> Signals {
        let live = self.live(id);
        let catalog = &self.latest().catalog;
        let memory = |member: &NodeId| {
            (*member, Memory { capacity_bytes: memory_bytes_of(*member), headroom_bytes: u64::MAX })
        };
        let is_finite = catalog.mode() == Mode::On && !self.has(Bug::IgnoresMemory);
        let unplaced = catalog.groups().filter(|(keyspace, _)| !keyspace.is_placed());
        let replicas =
            unplaced.flat_map(|(_, group)| group.replicas.iter().map(|replica| (group.id, *replica)));
        let broken = replicas.filter(|(group, replica)| {
            catalog.mode() == Mode::On
                && replica.serial == 0
                && (group.0 + replica.member.0).is_multiple_of(5)
        });
        Signals {
            overdue: self.nodes.keys().copied().filter(|node| !live.contains(node)).collect(),
            shards: self.groups.keys().map(|group| (*group, load_of(*group))).collect(),
            memory: self.nodes.keys().filter(|_| is_finite).map(memory).collect(),
            in_memory: self.groups.keys().copied().filter(|group| *group != GROUP_0).collect(),
            faults: broken
                .map(|key| (key, ReplicaFault { fault: Fault::Failed, is_overdue: true }))
                .collect(),
            are_rates_settled: true,
            ..Signals::default()
        }
    }

    /// Group 0, the groups that this member leads, and the ready ones that run on every member.
    fn observed_groups(&self, id: NodeId) -> Vec<GroupId> {
        let node = &self.nodes[&id];
        let is_observed = |group: &GroupId| match self.history[node.applied].catalog.group(*group) {
            Some((keyspace, listed)) => {
                !keyspace.is_placed() && listed.is_ready() || self.leader(*group) == Some(id)
            }
            None => *group == GROUP_0,
        };
        node.running.keys().copied().filter(is_observed).collect()
    }

    /// The members that `id` hears from. Under a partial partition, members disagree about that.
    fn live(&self, id: NodeId) -> BTreeSet<NodeId> {
        self.nodes.keys().copied().filter(|other| self.reaches(id, *other, GROUP_0)).collect()
    }

    fn read_next(&mut self, reading: Box<Reading>) {
        let Some(&group) = reading.unread.last() else { return };
        let now = self.queue.now();
        let arrives =
            self.leader(group).and_then(|leader| self.net.send(now, (reading.node, leader)).arrives);
        let in_time = arrives.filter(|at| *at <= now + TIMEOUT);
        self.queue.at(in_time.unwrap_or(now + TIMEOUT), Event::Read { reading, is_lost: in_time.is_none() });
    }

    pub(crate) fn on_read(&mut self, mut reading: Box<Reading>, is_lost: bool) {
        let node = &self.nodes[&reading.node];
        if node.run != reading.run {
            return;
        }
        if node.paused_until > self.queue.now() {
            return self.queue.at(node.paused_until, Event::Read { reading, is_lost });
        }
        let Some(group) = reading.unread.pop() else { return };
        let is_read = !is_lost && self.leader(group).is_some();
        if group != GROUP_0 {
            if is_read {
                reading.observation.groups.insert(group, self.groups[&group].members.clone());
            }
            return self.read_next(reading);
        }
        if reading.operation.is_none() {
            self.node(reading.node).is_reconciling = false;
        }
        if !self.has(Bug::TrustsLocalCatalog) {
            if !is_read || self.latest().generation != reading.generation {
                return;
            }
            reading.observation.members.clone_from(&self.latest().members);
        }
        match reading.operation {
            Some(operation) => self.carry_out(&reading, operation),
            None => self.take_steps(&reading),
        }
    }

    /// A member publishes its zone, and that it is not dead, before it does anything else.
    fn steps(&self, id: NodeId, observation: &Observation) -> Vec<Step> {
        let is_member = observation.members.iter().any(|member| member.id == id);
        if is_member && !observation.catalog.is_registered(id) {
            let zone = (!self.has(Bug::IgnoresZones)).then_some(self.nodes[&id].zone);
            return vec![Step::SetCatalog(observation.catalog.clone().with_zone(id, zone))];
        }
        if observation.catalog.is_dead(id) {
            return vec![Step::SetCatalog(observation.catalog.clone().with_returned(id))];
        }
        observation.steps(|group| self.leader(group) == Some(id))
    }

    fn take_steps(&mut self, reading: &Reading) {
        let Reading { node, generation, observation, .. } = reading;
        let mut steps = self.steps(*node, observation);
        if self.has(Bug::RemovesFromGroup0First) {
            steps.extend(
                observation
                    .catalog
                    .leaving()
                    .map(|member| Step::Change(GROUP_0, GroupChange::Remove(member))),
            );
        }
        for step in steps {
            let request = match step {
                Step::SetCatalog(catalog) => Request::SetCatalog {
                    generation: *generation,
                    catalog: Box::new(catalog),
                    operation: None,
                },
                Step::Change(group, GroupChange::RemoveLearner(learner))
                    if self.has(Bug::CancelsUnconditionally) =>
                {
                    Request::Change(group, GroupChange::Remove(learner))
                }
                Step::Change(group, change) => Request::Change(group, change),
            };
            self.send(*node, request);
        }
    }
}
