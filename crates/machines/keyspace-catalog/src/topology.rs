//! Questions about a cluster that change nothing: what the planner would do, and what the loss of a zone would stop.

use std::collections::BTreeSet;

use types::NodeId;

use crate::catalog::Catalog;
use crate::error::{CatalogError, PlacementError};
use crate::group::{Group, GroupId};
use crate::keyspace::{DEFAULT, Keyspace, Spec};
use crate::member::{Member, find, voter_ids, votes};
use crate::planner::{Demand, Hosts, Misfit};
use crate::reason::Reason;
use crate::signals::Signals;
use crate::voters::{VOTERS_MAX, VoteChange};

/// A cluster's catalog and members, real or imagined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The catalog.
    pub catalog: Catalog,
    /// The members of group 0, ascending.
    pub members: Vec<Member>,
}

/// Everything that the planner would do if no member went down or came back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The moves in order, beginning with those under way; then the changes of voters; then those of leaders.
    pub actions: Vec<Action>,
    /// The cluster afterwards.
    pub result: Topology,
}

/// One step of a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Moves, adds or drops one replica.
    Move {
        /// The keyspace.
        keyspace: String,
        /// Its shard, from 0.
        shard: usize,
        /// That shard's group.
        group: GroupId,
        /// The member that loses a replica.
        from: Option<NodeId>,
        /// The member that gets one.
        to: Option<NodeId>,
        /// Why.
        reason: Reason,
    },
    /// Changes the voters of group 0, and so of every keyspace that is not placed.
    Vote {
        /// The learner that becomes a voter.
        promote: Option<NodeId>,
        /// The voter that becomes a learner.
        demote: Option<NodeId>,
        /// Why.
        reason: Reason,
    },
    /// Changes a group's preferred leader.
    Leader {
        /// The keyspace.
        keyspace: String,
        /// Its shard, from 0.
        shard: usize,
        /// That shard's group.
        group: GroupId,
        /// The member that will lead it.
        to: NodeId,
        /// Why.
        reason: Reason,
    },
}

/// What stops if every member of a zone does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneLoss {
    /// The zone.
    pub zone: String,
    /// The keyspaces in which a group or some keys of a ring lose their quorum, [`DEFAULT`] first.
    pub stopped: Vec<String>,
}

/// What one member holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    /// The member.
    pub member: NodeId,
    /// Its zone.
    pub zone: Option<String>,
    /// Its replicas of placed keyspaces.
    pub replicas: usize,
    /// The groups that prefer it as their leader.
    pub leaders: usize,
    /// Whether it votes in group 0.
    pub is_voter: bool,
    /// Whether it is drained, or being drained.
    pub is_draining: bool,
}

impl Topology {
    /// The cluster with one more member, which has started in `zone`.
    #[must_use]
    pub fn with_member(mut self, id: NodeId, zone: Option<&str>) -> Topology {
        if let Err(position) = self.members.binary_search_by_key(&id, |member| member.id) {
            let is_voter = voter_ids(&self.members).len() < VOTERS_MAX;
            self.members.insert(position, Member { id, is_voter, peer_urls: Vec::new() });
        }
        self.catalog = self.catalog.with_full_member(id).with_zone(id, zone);
        self
    }

    /// The cluster with one more keyspace, which is ready.
    ///
    /// # Errors
    /// As for [`Catalog::create`].
    pub fn with_keyspace(&self, spec: &Spec) -> Result<Topology, CatalogError> {
        let catalog = self.catalog.create(spec, &self.members)?.with_ready(|_| true);
        Ok(Topology { catalog, members: self.members.clone() })
    }

    /// The cluster at the moment when the drain of `member` begins.
    ///
    /// # Errors
    /// [`PlacementError`] if there is no such member, or the others cannot take its replicas.
    pub fn with_drained(&self, member: NodeId) -> Result<Topology, CatalogError> {
        let next = self.with_draining(member, true)?;
        let mut staying = self.members.iter().filter(|other| !next.catalog.is_departing(other.id));
        if !staying.any(|other| other.is_voter || next.catalog.is_full_member(other.id)) {
            return Err(PlacementError::LastMember.into());
        }
        next.check_evacuation(member)?;
        Ok(next)
    }

    /// The cluster at the moment when `member` may hold replicas again.
    ///
    /// # Errors
    /// [`PlacementError`] if there is no such member.
    pub fn with_undrained(&self, member: NodeId) -> Result<Topology, CatalogError> {
        Ok(self.with_draining(member, false)?)
    }

    /// Whether a drain is finished: the member holds no placed data, and no learner is left that could take over its vote.
    pub fn is_drained(&self, member: NodeId) -> bool {
        let may_pass_vote = || self.catalog.next_vote_change(&self.members, &self.ids()).is_some();
        self.catalog.is_draining(member)
            && !self.catalog.holds_data(member)
            && !(votes(&self.members, member) && may_pass_vote())
    }

    /// What the planner would do from here on, if all but the dead members were up and no shard had any load.
    pub fn plan(&self) -> Plan {
        self.plan_with(&self.ids(), &Signals::default())
    }

    /// What the planner would do from here on, if the `live` members and the `signals` stayed as they are.
    pub fn plan_with(&self, live: &BTreeSet<NodeId>, signals: &Signals) -> Plan {
        let catalog = self.catalog.clone().following(&self.members).with_ready(|_| true);
        let mut result = Topology { catalog, members: self.members.clone() };
        let mut actions = result.make_moves(live, signals.clone());
        actions.extend(result.change_votes(live));
        actions.extend(result.catalog.leaders_since(&self.catalog));
        Plan { actions, result }
    }

    /// What the loss of each zone would stop, by zone.
    pub fn zone_losses(&self) -> Vec<ZoneLoss> {
        let zones: BTreeSet<_> =
            self.members.iter().filter_map(|member| self.catalog.zone(member.id)).collect();
        zones
            .into_iter()
            .map(|zone| ZoneLoss { zone: zone.to_owned(), stopped: self.stopped_by(zone) })
            .collect()
    }

    /// What each member holds, ascending by id.
    pub fn loads(&self) -> Vec<Load> {
        let catalog = &self.catalog;
        let load = |&Member { id, is_voter, .. }: &Member| Load {
            member: id,
            zone: catalog.zone(id).map(str::to_owned),
            replicas: catalog.placed_groups().filter(|(_, group)| group.replica_on(id).is_some()).count(),
            leaders: catalog.groups().filter(|(_, group)| group.preferred_leader == Some(id)).count(),
            is_voter,
            is_draining: catalog.is_draining(id),
        };
        self.members.iter().map(load).collect()
    }

    /// Checks that the others can take everything that a departing `member` holds, without crowding a zone because another is full.
    pub(crate) fn check_evacuation(&self, member: NodeId) -> Result<(), PlacementError> {
        if !self.catalog.holds_data(member) {
            return Ok(());
        }
        let after = self.plan().result.catalog;
        let totals = Hosts::of(&after, &Signals::default());
        let holds = |group: &Group| group.replica_on(member).is_some();
        for (position, (keyspace, planned)) in
            self.catalog.keyspaces().iter().zip(after.keyspaces()).enumerate()
        {
            if keyspace.ring.is_some() || keyspace.groups.iter().any(holds) {
                self.catalog.check_member_count(keyspace)?;
            }
            let lacks_room = |(before, after): (&Group, &Group)| {
                let wanted = keyspace.replicas.map_or(usize::MAX, |count| count as usize);
                let has_shrunk = after.replicas.len() < before.replicas.len().min(wanted);
                holds(before) && (holds(after) || has_shrunk || !totals.is_spread(position, planned, after))
            };
            if keyspace.is_placed() && keyspace.groups.iter().zip(&planned.groups).any(lacks_room) {
                return Err(self.catalog.no_room(keyspace));
            }
        }
        Ok(())
    }

    /// Checks that each placed group of `member` has a quorum to move its replica, and that the others have room for them all.
    ///
    /// # Errors
    /// [`PlacementError`] that names a keyspace whose replicas would stay.
    pub fn check_drain(
        &self,
        member: NodeId,
        live: &BTreeSet<NodeId>,
        signals: &Signals,
    ) -> Result<(), PlacementError> {
        let is_stuck = |(_, group): &(&Keyspace, &Group)| {
            group.is_ready()
                && group.replica_on(member).is_some()
                && !group.has_quorum(|it| live.contains(&it))
        };
        if let Some((keyspace, _)) = self.catalog.placed_groups().find(is_stuck) {
            return Err(PlacementError::NoQuorum(keyspace.name.clone()));
        }
        self.check_room_without(member, live, signals)
    }

    pub(crate) fn check_room_without(
        &self,
        member: NodeId,
        live: &BTreeSet<NodeId>,
        signals: &Signals,
    ) -> Result<(), PlacementError> {
        match self.misfit(member, live, signals) {
            Some(Misfit { keyspace, lack, .. }) => Err(PlacementError::DoesNotFit { keyspace, lack }),
            None => Ok(()),
        }
    }

    fn with_draining(&self, member: NodeId, is_draining: bool) -> Result<Topology, PlacementError> {
        find(&self.members, member).ok_or(PlacementError::UnknownMember(member))?;
        let catalog = self.catalog.clone().with_draining(member, is_draining).following(&self.members);
        Ok(Topology { catalog, members: self.members.clone() })
    }

    fn make_moves(&mut self, live: &BTreeSet<NodeId>, mut signals: Signals) -> Vec<Action> {
        let mut actions = self.finish_moves(&mut signals);
        while self.catalog.plan_round(&self.members, live, &signals) {
            actions.extend(self.finish_moves(&mut signals));
        }
        actions
    }

    /// Completes the moves under way, or drops them if they are cancelled.
    fn finish_moves(&mut self, signals: &mut Signals) -> Vec<Action> {
        self.catalog.groups_mut().for_each(|group| group.moving = group.moving.filter(|it| !it.is_cancelled));
        let actions = self.catalog.moves_since(&Catalog::default());
        for (position, keyspace) in self.catalog.keyspaces().iter().enumerate() {
            let placed = keyspace.groups.iter().filter(|_| keyspace.is_placed());
            for (group, moving) in placed.filter_map(|group| Some((group, group.moving?))) {
                let [from, to] = [moving.from, moving.to].map(|end| end.map(|replica| replica.member));
                Demand::of(position, keyspace, group, signals).settle(from, to, signals);
            }
        }
        self.catalog.groups_mut().for_each(Group::complete_move);
        let staying = self.catalog.staying(&self.members);
        let unplaced = self.catalog.keyspaces.iter_mut().filter(|keyspace| !keyspace.is_placed());
        unplaced.flat_map(|keyspace| &mut keyspace.groups).for_each(|group| group.set_hosts(&staying));
        self.catalog.automation.reasons.clear();
        self.catalog.balance_leaders(&self.members);
        actions
    }

    fn change_votes(&mut self, live: &BTreeSet<NodeId>) -> Vec<Action> {
        let mut actions = Vec::new();
        while let Some(VoteChange { promote, demote }) = self.catalog.next_vote_change(&self.members, live) {
            for member in &mut self.members {
                member.is_voter = Some(member.id) == promote || member.is_voter && Some(member.id) != demote;
            }
            self.catalog.balance_leaders(&self.members);
            actions.push(Action::Vote { promote, demote, reason: self.catalog.vote_reason(demote) });
        }
        actions
    }

    fn stopped_by(&self, zone: &str) -> Vec<String> {
        let survives = |member: NodeId| self.catalog.zone(member) != Some(zone);
        let voters = voter_ids(&self.members);
        let has_default = 2 * voters.iter().filter(|voter| survives(**voter)).count() > voters.len();
        let is_available = |keyspace: &Keyspace| match &keyspace.ring {
            Some(ring) => self.catalog.ring_survives(keyspace, ring, zone),
            None if keyspace.is_placed() => keyspace.groups.iter().all(|group| group.has_quorum(survives)),
            None => has_default,
        };
        let stopped = self.catalog.keyspaces().iter().filter(|keyspace| !is_available(keyspace));
        let default = (!has_default).then(|| DEFAULT.to_owned());
        default.into_iter().chain(stopped.map(|keyspace| keyspace.name.clone())).collect()
    }

    /// The members that are not dead.
    fn ids(&self) -> BTreeSet<NodeId> {
        self.members.iter().map(|member| member.id).filter(|id| !self.catalog.is_dead(*id)).collect()
    }
}

impl Catalog {
    /// The moves that are under way, and were not in an `earlier` catalog.
    pub fn moves_since(&self, earlier: &Catalog) -> Vec<Action> {
        let ends = |group: &Group| group.moving.map(|moving| (moving.from, moving.to));
        let begun = |(keyspace, shard, group): (&Keyspace, usize, &Group)| {
            let (from, to) = ends(group)
                .filter(|now| earlier.group(group.id).and_then(|(_, it)| ends(it)) != Some(*now))?;
            let [from, to] = [from, to].map(|end| end.map(|replica| replica.member));
            let reason = self.move_reason(group.id)?;
            Some(Action::Move { keyspace: keyspace.name.clone(), shard, group: group.id, from, to, reason })
        };
        self.shards().filter_map(begun).collect()
    }

    /// The preferred leaders that differ from those of an `earlier` catalog.
    pub fn leaders_since(&self, earlier: &Catalog) -> Vec<Action> {
        let before: BTreeSet<_> =
            earlier.groups().map(|(_, group)| (group.id, group.preferred_leader)).collect();
        let changed = |(keyspace, shard, group): (&Keyspace, usize, &Group)| {
            let to = group.preferred_leader.filter(|to| !before.contains(&(group.id, Some(*to))))?;
            let reason = self.leader_reason(group.id);
            Some(Action::Leader { keyspace: keyspace.name.clone(), shard, group: group.id, to, reason })
        };
        self.shards().filter_map(changed).collect()
    }

    fn shards(&self) -> impl Iterator<Item = (&Keyspace, usize, &Group)> {
        self.keyspaces()
            .iter()
            .flat_map(|it| it.groups.iter().enumerate().map(move |(shard, group)| (it, shard, group)))
    }
}
