//! One member: it applies group 0 with a lag, runs the replicas that its catalog lists, hands leadership over, and serves writes.

use keyspace_catalog::{Catalog, GroupChange, GroupId, Replica};
use types::NodeId;

use crate::state::{Bug, GROUP_0, Simulation};

impl Simulation {
    pub(crate) fn tick(&mut self, id: NodeId) {
        let now = self.queue.now();
        let is_member = self.latest().members.iter().any(|member| member.id == id);
        let node = self.node(id);
        if node.down_until.is_some_and(|until| until > now) || node.paused_until > now {
            return;
        }
        if is_member && node.down_until.take().is_some() {
            node.running.insert(GROUP_0, Replica { member: id, serial: 0 });
        }
        if !node.running.contains_key(&GROUP_0) {
            return;
        }
        if !is_member && self.is_in_touch(id, GROUP_0) {
            return self.crash(id, now); // it has learned of its removal, and is never restarted
        }
        self.apply(id);
        let version = self.history[self.nodes[&id].applied].clone();
        self.follow(id, &version.catalog);
        self.replicate(id, &version.catalog);
        if self.joining.contains(&id) && self.change(GROUP_0, &GroupChange::Promote(id)) {
            self.joining.remove(&id);
        }
        if self.nodes[&id].is_current {
            self.write(id, &version.catalog);
            self.reconcile(id);
        }
    }

    /// The member dies. Its state is not synced, so it replays some of group 0's history.
    pub(crate) fn crash(&mut self, id: NodeId, until: types::Time) {
        let lost = self.rng.below(8) as usize;
        let node = self.node(id);
        node.down_until = node.down_until.max(Some(until));
        node.applied = node.applied.saturating_sub(lost);
        node.run += 1;
        (node.is_current, node.is_reconciling) = (false, false);
        node.running.clear();
    }

    pub(crate) fn is_in_touch(&self, id: NodeId, group: GroupId) -> bool {
        let replica = self.nodes[&id].running.get(&group);
        self.leader(group)
            .zip(replica)
            .is_some_and(|(leader, replica)| self.reaches(leader, replica.id(), group))
    }

    fn apply(&mut self, id: NodeId) {
        if self.is_in_touch(id, GROUP_0) {
            let (last, steps) = (self.history.len() - 1, self.rng.below(4) as usize);
            let node = self.node(id);
            node.applied = last.min(node.applied + steps);
            node.is_current |= node.applied == last;
        }
    }

    /// What the host of a real member does.
    fn follow(&mut self, id: NodeId, catalog: &Catalog) {
        let mut files = self.nodes[&id].files.clone();
        files.retain(|(group, replica)| !self.removes_files(catalog, *group, *replica));
        let node = self.node(id);
        node.running.retain(|group, replica| *group == GROUP_0 || files.contains(&(*group, *replica)));
        node.files = files;
        for (_, group) in catalog.groups() {
            let (node, listed) = (&self.nodes[&id], group.replica_on(id));
            let stored =
                node.files.iter().rfind(|(stored, _)| *stored == group.id).map(|(_, replica)| *replica);
            let Some(replica) = stored.or(listed.filter(|_| node.is_current)) else { continue };
            let is_removed = self.groups[&group.id].removed.contains(&replica.id());
            let has_left = is_removed || self.has(Bug::LeavesAtOnce) && listed.is_none();
            let node = self.node(id);
            if has_left {
                node.running.remove(&group.id);
            } else {
                node.files.insert((group.id, replica));
                node.running.insert(group.id, replica);
            }
            if self.groups[&group.id].members.iter().all(|member| self.reaches(id, member.id, group.id)) {
                self.group(group.id).is_bootstrapped = true;
            }
        }
    }

    fn removes_files(&self, catalog: &Catalog, id: GroupId, replica: Replica) -> bool {
        match (self.bug, catalog.group(id)) {
            (Some(Bug::RemovesUnlistedGroups), None) => true,
            (Some(Bug::RemovesUnlistedReplicas), Some((keyspace, group))) => {
                keyspace.is_placed() && group.replica_on(replica.member) != Some(replica)
            }
            (Some(Bug::RemovesSourceAtOnce), Some((_, group)))
                if group.moving.is_some_and(|moving| moving.from == Some(replica)) =>
            {
                true
            }
            (Some(Bug::ReusesOldFiles), Some(_)) => false,
            _ => catalog.is_retired(id, replica),
        }
    }

    /// The member's replicas catch up, which takes a while, and those that lead look for a better leader.
    fn replicate(&mut self, id: NodeId, catalog: &Catalog) {
        for (group, replica) in self.nodes[&id].running.clone() {
            let Some(leader) = self.leader_replica(group) else { continue };
            if leader == replica.id() {
                let successor = self.successor(id, group, catalog);
                self.counts.transferred += u64::from(successor.is_some());
                self.group(group).incumbent = successor.or(Some(leader));
            } else if self.is_in_touch(id, group) && self.rng.below(2) == 0 {
                self.group(group).caught_up.insert(replica.id());
            }
        }
    }

    /// The replica that `leader` hands a group over to.
    fn successor(&self, leader: NodeId, id: GroupId, catalog: &Catalog) -> Option<NodeId> {
        let group = &self.groups[&id];
        let fit =
            group.voters().filter(|voter| group.host(*voter) != leader && self.reaches(leader, *voter, id));
        let hosts: Vec<_> = fit.clone().map(|voter| group.host(voter)).collect();
        let better = match self.has(Bug::HandsOverToAnyVoter) {
            true => *hosts.first()?,
            false => catalog.better_leader(id, leader, &hosts, &[], |_| 0)?,
        };
        fit.into_iter().find(|voter| group.host(*voter) == better)
    }

    /// A client writes to every keyspace that this member serves.
    fn write(&mut self, id: NodeId, catalog: &Catalog) {
        for (keyspace, group) in catalog.groups() {
            let is_served = keyspace.is_ready() && group.is_ready() || self.has(Bug::ServesBeforeReady);
            if is_served && self.is_in_touch(id, group.id) && !self.latest().catalog.is_deleted(group.id) {
                self.with_data.insert(group.id);
                self.counts.writes += 1;
            }
        }
    }
}
