//! Consensus, abstracted: who leads a group, and what a request does to it.

use std::rc::Rc;
use std::time::Duration;

use keyspace_catalog::{Catalog, GroupChange, GroupId, Member};
use sim_kernel::random::millis_between;
use types::NodeId;

use crate::state::{Bug, Event, GROUP_0, Group, Operation, Request, Simulation, Version};

/// The longest that a change of a group is held up, besides its time in the network.
const DELAY_MS_MAX: u64 = 800;

impl Simulation {
    /// Whether a `replica` of `group` runs now, and the member `from` can talk to it.
    pub(crate) fn reaches(&self, from: NodeId, replica: NodeId, group: GroupId) -> bool {
        let host = self.groups[&group].host(replica);
        let node = &self.nodes[&host];
        let is_connected = from == host || !self.net.is_cut((from, host)) && !self.net.is_cut((host, from));
        let is_running = node.running.get(&group).is_some_and(|running| running.id() == replica);
        is_running && node.paused_until <= self.queue.now() && is_connected
    }

    /// The member that leads a group.
    pub(crate) fn leader(&self, id: GroupId) -> Option<NodeId> {
        self.leader_replica(id).map(|replica| self.groups[&id].host(replica))
    }

    /// A voter that reaches a majority.
    pub(crate) fn leader_replica(&self, id: GroupId) -> Option<NodeId> {
        let group = self.groups.get(&id).filter(|group| group.is_bootstrapped)?;
        let incumbent = group.voters().filter(|voter| Some(*voter) == group.incumbent);
        let rotated =
            group.voters().cycle().skip(self.leader_offset + id.0 as usize).take(group.voters().count());
        incumbent.chain(rotated).find(|voter| {
            let host = group.host(*voter);
            self.reaches(host, *voter, id) && self.has_quorum(host, id, &group.members)
        })
    }

    fn has_quorum(&self, leader: NodeId, group: GroupId, members: &[Member]) -> bool {
        let voters = members.iter().filter(|member| member.is_voter);
        2 * voters.clone().filter(|voter| self.reaches(leader, voter.id, group)).count() > voters.count()
    }

    /// Sends a request towards its group. It may arrive late, twice or never.
    pub(crate) fn send(&mut self, from: NodeId, request: Request) {
        let group = match &request {
            Request::SetCatalog { .. } => GROUP_0,
            Request::Change(group, _) => *group,
        };
        let Some(leader) = self.leader(group) else { return };
        // A leader's own request also travels: to a follower, which may lead next.
        let group = &self.groups[&group];
        let other = group.members.iter().map(|member| group.host(member.id)).find(|id| *id != from);
        let to = if leader == from { other.unwrap_or(leader) } else { leader };
        let fate = self.net.send(self.queue.now(), (from, to));
        // A change may also wait in a queue, or for its sender's processor.
        let is_held_up = matches!(request, Request::Change(..)) && self.rng.below(3) == 0;
        let delay = if is_held_up { millis_between(&mut self.rng, 0, DELAY_MS_MAX) } else { Duration::ZERO };
        for at in fate.arrives.into_iter().chain(fate.again) {
            self.queue.at(at + delay, Event::Request(request.clone()));
        }
    }

    pub(crate) fn execute(&mut self, request: Request) {
        match request {
            Request::Change(group, GroupChange::Replace { promote, remove })
                if self.has(Bug::ReplacesInTwoSteps) =>
            {
                if self.change(group, &GroupChange::Promote(promote)) {
                    self.queue.at(
                        self.queue.now(),
                        Event::Request(Request::Change(group, GroupChange::Remove(remove))),
                    );
                }
            }
            Request::Change(group, change) => drop(self.change(group, &change)),
            Request::SetCatalog { generation, catalog, operation } => {
                let is_next = generation == self.latest().generation || self.has(Bug::OverwritesCatalog);
                if is_next && self.leader(GROUP_0).is_some() {
                    self.record(operation);
                    self.commit(self.latest().generation + 1, *catalog);
                }
            }
        }
    }

    /// Changes a group's members as a leader would, or refuses. Returns whether they changed.
    pub(crate) fn change(&mut self, id: GroupId, change: &GroupChange) -> bool {
        let Some(leader) = self.leader(id) else { return false };
        let group = &self.groups[&id];
        let has_caught_up = |learner: NodeId| {
            group.caught_up.contains(&learner)
                && !group.removed.contains(&learner)
                && self.reaches(leader, learner, id)
        };
        let next = changed(group.members.clone(), change, has_caught_up);
        let Some(next) = next.filter(|next| *next != group.members && self.has_quorum(leader, id, next))
        else {
            return false;
        };
        self.count(id, change);
        let group = self.group(id);
        let before = std::mem::replace(&mut group.members, next);
        let gone = before.iter().filter(|member| group.members.iter().all(|kept| kept.id != member.id));
        group.removed.extend(gone.map(|member| member.id));
        if id == GROUP_0 {
            self.commit(self.latest().generation, self.latest().catalog.clone());
        }
        true
    }

    fn count(&mut self, id: GroupId, change: &GroupChange) {
        let is_unplaced = self.latest().catalog.group(id).is_some_and(|(keyspace, _)| !keyspace.is_placed());
        let (group, counts) = (&self.groups[&id], &mut self.counts);
        match (change, id) {
            (GroupChange::Remove(_), GROUP_0) => counts.removed += 1,
            (GroupChange::Swap { .. }, GROUP_0) => counts.swapped += 1,
            (GroupChange::Promote(replica), GroupId(1..)) => {
                counts.promoted += 1;
                counts.rebuilt += u64::from(is_unplaced && group.host(*replica) != *replica);
            }
            (GroupChange::RemoveLearner(_), _) => counts.cancelled += 1,
            (GroupChange::Replace { promote, .. }, _) if group.host(*promote) != *promote => {
                counts.moved += 1;
                counts.returned +=
                    u64::from(group.removed.iter().any(|old| group.host(*old) == group.host(*promote)));
            }
            _ => {}
        }
    }

    /// Notes what an operator's change of the catalog allows from now on.
    fn record(&mut self, operation: Option<Operation>) {
        match operation {
            Some(Operation::Create { .. }) => self.counts.created += 1,
            Some(Operation::Remove(member)) => drop(self.dismissed.insert(member)),
            Some(Operation::Drain(member)) => drop(self.drained.insert(member)),
            Some(Operation::KeepOneShard(name)) => self.give_up_shards(name, 1),
            Some(Operation::Delete(name)) => {
                self.give_up_shards(name, 0);
                self.counts.deleted += 1;
            }
            _ => {}
        }
    }

    fn give_up_shards(&mut self, name: &str, kept: usize) {
        let groups = self.latest().catalog.keyspace(name).map(|keyspace| keyspace.groups.clone());
        for group in groups.unwrap_or_default().iter().skip(kept) {
            self.with_data.remove(&group.id);
        }
    }

    fn commit(&mut self, generation: u64, catalog: Catalog) {
        for (_, listed) in catalog.groups() {
            let bootstrapping = || Group { members: listed.initial_members.clone(), ..Group::default() };
            let group = self.groups.entry(listed.id).or_insert_with(bootstrapping);
            group.hosts.extend(listed.all_replicas().map(|replica| (replica.id(), replica.member)));
        }
        self.history.push(Rc::new(Version {
            generation,
            catalog,
            members: self.groups[&GROUP_0].members.clone(),
        }));
    }
}

/// The members after a change; `None` if it is refused.
fn changed(
    mut members: Vec<Member>,
    change: &GroupChange,
    has_caught_up: impl Fn(NodeId) -> bool + Copy,
) -> Option<Vec<Member>> {
    let position = |id: NodeId| members.binary_search_by_key(&id, |member| member.id);
    let learner = |id: NodeId| position(id).ok().filter(|at| !members[*at].is_voter);
    match *change {
        GroupChange::AddLearner(ref member) => {
            let at = position(member.id).err()?;
            members.insert(at, Member { is_voter: false, ..member.clone() });
        }
        GroupChange::Describe(ref member) => {
            let at = position(member.id).ok()?;
            members[at].peer_urls.clone_from(&member.peer_urls);
        }
        GroupChange::Promote(id) => {
            let at = learner(id).filter(|_| has_caught_up(id))?;
            members[at].is_voter = true;
        }
        GroupChange::Demote(id) => {
            let at = position(id).ok()?;
            members[at].is_voter = false;
        }
        GroupChange::Remove(id) => {
            let at = position(id).ok()?;
            members.remove(at);
        }
        GroupChange::RemoveLearner(id) => {
            let at = learner(id)?;
            members.remove(at);
        }
        GroupChange::Replace { promote, remove } => {
            let promoted = changed(members, &GroupChange::Promote(promote), has_caught_up)?;
            return changed(promoted, &GroupChange::Remove(remove), has_caught_up);
        }
        GroupChange::Swap { promote, demote } => {
            let promoted = changed(members, &GroupChange::Promote(promote), has_caught_up)?;
            return changed(promoted, &GroupChange::Demote(demote), has_caught_up);
        }
    }
    Some(members)
}
