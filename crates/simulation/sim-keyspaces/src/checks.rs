//! The invariants, and what it means that the cluster has converged.

use std::collections::BTreeSet;

use keyspace_catalog::{Keyspace, Member, Mode, Move, Reason, Topology, VOTERS_MAX};
use sim_kernel::Violation;
use types::NodeId;

use crate::state::{GROUP_0, Simulation, load_of, memory_bytes_of};

impl Simulation {
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        let catalog = &self.latest().catalog;
        if let Some(id) = self.with_data.iter().find(|id| catalog.group(**id).is_none()) {
            return violation(
                "KeepsData",
                format!("group {id} has acknowledged writes, and left the catalog"),
            );
        }
        for (keyspace, listed) in catalog.groups().filter(|(_, group)| group.is_ready()) {
            if !self.groups[&listed.id].is_bootstrapped {
                return violation(
                    "ReadyMeansBootstrapped",
                    format!("group {} has committed nothing", listed.id),
                );
            }
            match keyspace.is_placed() {
                true => self.check_placed(listed)?,
                false => self.check_unplaced(listed)?,
            }
            self.check_voters(listed)?;
        }
        self.check_room()
    }

    /// By the rule of its admission, the target of a move that has just begun takes writes with all that it holds. A removal must end
    /// regardless.
    fn check_room(&self) -> Result<(), Violation> {
        let [.., before, latest] = &self.history[..] else { return Ok(()) };
        let catalog = &latest.catalog;
        for action in catalog.moves_since(&before.catalog).into_iter().filter(|_| catalog.mode() == Mode::On)
        {
            let keyspace_catalog::Action::Move { to: Some(to), reason, group, .. } = action else { continue };
            let bytes_on_target = |keyspace: &Keyspace| {
                let held = keyspace.groups.iter().filter(|group| group.replica_on(to).is_some());
                held.map(|group| load_of(group.id).bytes).sum::<u64>()
            };
            let parts: Vec<_> = catalog.keyspaces().iter().map(bytes_on_target).collect();
            let total: u64 = parts.iter().sum();
            let is_refused =
                |part: &u64| *part > capacity::memory_share(memory_bytes_of(to), total - part, parts.len());
            if reason != Reason::Removal && parts.iter().any(is_refused) {
                return violation(
                    "MovesFit",
                    format!("with group {group}, {to} holds {parts:?} and refuses writes"),
                );
            }
        }
        Ok(())
    }

    fn check_unplaced(&self, listed: &keyspace_catalog::Group) -> Result<(), Violation> {
        let group = &self.groups[&listed.id];
        let source = listed.moving.and_then(|moving| moving.from);
        let is_needed = |id: &&NodeId| {
            let host = group.host(**id);
            let is_rebuilt =
                listed.replica_on(host).is_some_and(|now| now.id() != **id || Some(now) == source);
            !self.dismissed.contains(&host) && !is_rebuilt
        };
        match group.removed.iter().find(is_needed) {
            Some(member) => {
                violation("KeepsHosts", format!("group {} removed {member}, which is not leaving", listed.id))
            }
            None => Ok(()),
        }
    }

    fn check_placed(&self, listed: &keyspace_catalog::Group) -> Result<(), Violation> {
        let (id, voters) = (listed.id, self.groups[&listed.id].voters());
        let (source, target) = listed.moving.map_or((None, None), |moving| (moving.from, moving.to));
        let mut staying = listed.replicas.iter().filter(|replica| Some(**replica) != source);
        if let Some(replica) = staying.find(|replica| voters.clone().all(|voter| voter != replica.id())) {
            return violation(
                "KeepsHosts",
                format!("{replica:?} of group {id} is listed, and does not vote"),
            );
        }
        let may_shrink =
            target.is_none() && source.is_some_and(|source| self.dismissed.contains(&source.member));
        let may_grow = source.is_none() && target.is_some();
        let (count, wanted) = (voters.count(), listed.replicas.len());
        if count < wanted && !may_shrink || count > wanted && !may_grow {
            return violation("KeepsVoters", format!("group {id} has {count} voters for {wanted} replicas"));
        }
        self.check_spread(listed)
    }

    /// Only a member's death, drain or removal may put more of a group into one zone.
    fn check_spread(&self, listed: &keyspace_catalog::Group) -> Result<(), Violation> {
        let Some(Move { from: Some(from), to: Some(to), .. }) = listed.moving else { return Ok(()) };
        let crowding = |member: NodeId| {
            let others = listed.replicas.iter().filter(|replica| **replica != from);
            others.filter(|other| self.nodes[&other.member].zone == self.nodes[&member].zone).count()
        };
        let is_dead = self.latest().catalog.move_reason(listed.id) == Some(Reason::Dead);
        let is_forced =
            is_dead || self.drained.contains(&from.member) || self.dismissed.contains(&from.member);
        if !is_forced && crowding(to.member) > crowding(from.member) {
            return violation(
                "KeepsSpread",
                format!("group {} moves {from:?} to a zone with more replicas", listed.id),
            );
        }
        Ok(())
    }

    fn check_voters(&self, listed: &keyspace_catalog::Group) -> Result<(), Violation> {
        let (id, group) = (listed.id, &self.groups[&listed.id]);
        for voter in group.voters() {
            let host = group.host(voter);
            if self.latest().members.iter().all(|member| member.id != host) {
                return violation("RemovedLast", format!("{host} votes in group {id}, and has left group 0"));
            }
            if !self.nodes[&host].files.iter().any(|(stored, replica)| *stored == id && replica.id() == voter)
            {
                return violation("VotersKeepFiles", format!("{host} votes in group {id} without its files"));
            }
        }
        Ok(())
    }

    /// What is still unfinished, if anything.
    pub(crate) fn unfinished(&self) -> Option<String> {
        let latest = self.latest();
        if let Some(member) = latest.catalog.leaving() {
            return Some(format!("{member} is still leaving"));
        }
        if let Some(member) = latest.catalog.dead().first() {
            return Some(format!("{member} still counts as dead"));
        }
        let topology = Topology { catalog: latest.catalog.clone(), members: latest.members.clone() };
        let live = latest.members.iter().map(|member| member.id).collect();
        if let Some(action) = topology.plan_with(&live, &self.signals(latest.members[0].id)).actions.first() {
            return Some(format!("the plan still has {action:?}"));
        }
        if self.groups[&GROUP_0].voters().count() > VOTERS_MAX {
            return Some(format!("group 0 has too many voters: {:?}", latest.members));
        }
        let of_group =
            latest.catalog.groups().find_map(|(keyspace, group)| self.unfinished_group(keyspace, group));
        of_group.or_else(|| latest.members.iter().find_map(|member| self.unfinished_member(member.id)))
    }

    fn unfinished_group(&self, keyspace: &Keyspace, listed: &keyspace_catalog::Group) -> Option<String> {
        let (id, cluster) = (listed.id, &self.latest().members);
        let mut wanted = listed.contacts(cluster);
        wanted.sort_by_key(|member| member.id);
        if keyspace.is_placed() {
            wanted = wanted.into_iter().map(|member| Member { is_voter: true, ..member }).collect();
        }
        let members = &self.groups[&id].members;
        if !keyspace.is_ready() || !listed.is_ready() || listed.moving.is_some() || *members != wanted {
            return Some(format!("group {id} has {members:?}, the catalog {listed:?}"));
        }
        let preferred = listed.preferred_leader.filter(|preferred| self.leader(id) != Some(*preferred))?;
        Some(format!("{preferred} does not lead group {id}"))
    }

    fn unfinished_member(&self, id: NodeId) -> Option<String> {
        let groups = self.latest().catalog.groups();
        let listed: BTreeSet<_> =
            groups.filter_map(|(_, group)| Some((group.id, group.replica_on(id)?))).collect();
        let node = &self.nodes[&id];
        let runs_all = node.running.contains_key(&GROUP_0) && node.running.len() == 1 + listed.len();
        let is_in_step =
            node.files == listed && runs_all && node.running.len() <= self.latest().catalog.groups_max();
        (!is_in_step)
            .then(|| format!("{id} has {:?} and runs {:?}, the catalog {listed:?}", node.files, node.running))
    }
}

fn violation(check: &'static str, detail: String) -> Result<(), Violation> {
    Err(Violation { check, detail })
}
