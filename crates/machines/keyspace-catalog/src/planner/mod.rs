//! Chooses the moves that should begin, from the catalog, the members that are up, and the measured loads.
//!
//! ```text
//!   restore redundancy (repair) ─▶ relieve full members ─▶ even out requests, then bytes (load) ─▶ zones and numbers (spread)
//! ```
//!
//! Balancing ends, and never moves anything back. Each move lowers one of these, and raises none before it: the crowding of zones, the
//! number of full members, and the sums of squares of the members' excess requests, of their excess bytes, and of their replicas.

mod forecast;
mod hosts;
mod load;
mod repair;
mod requests;
mod room;
mod spread;
mod unplaced;

use std::collections::BTreeSet;

use types::NodeId;

pub use self::forecast::{Misfit, WaitingRepair};
pub(crate) use self::hosts::Hosts;
use self::hosts::{Host, Vacancy};
pub use self::load::Split;
pub use self::requests::{MoveError, MoveRequest};
pub(crate) use self::room::Demand;
pub use self::room::Lack;
use self::room::Margin;
use crate::automation::{Mode, MoveReason, Pin};
use crate::catalog::Catalog;
use crate::group::{Group, GroupId};
use crate::keyspace::Keyspace;
use crate::member::Member;
use crate::reason::Reason;
use crate::signals::{Fault, Signals};

/// How many replicas one member sends at a time, and how many it receives: for repairs and drains, and for balance.
const REPAIRS_PER_MEMBER: usize = 2;
const BALANCING_PER_MEMBER: usize = 1;

/// One round of planning.
struct Planner<'a> {
    catalog: &'a Catalog,
    members: &'a [Member],
    live: &'a BTreeSet<NodeId>,
    signals: &'a Signals,
    hosts: Hosts,
    /// The mean of the eligible members' bytes.
    mean_bytes: u64,
    /// The placed groups that are ready, have a quorum, and are not moving.
    idle: Vec<Shard<'a>>,
    /// The reasons of the other moves that can make progress.
    under_way: Vec<Reason>,
    proposals: Vec<Proposal>,
    /// The groups of the proposals.
    taken: BTreeSet<GroupId>,
    /// The leaders that were moved.
    pins: Vec<Pin>,
}

/// A group, with what the planner needs of it.
#[derive(Clone, Copy)]
struct Shard<'a> {
    keyspace: &'a Keyspace,
    group: &'a Group,
    demand: Demand,
}

/// A move that should begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Proposal {
    group: GroupId,
    from: Option<NodeId>,
    to: Option<NodeId>,
    reason: Reason,
}

impl Catalog {
    /// Does all that is due now: declares members dead, begins moves, and moves leaders. Returns whether it moved anything.
    pub(crate) fn plan_round(
        &mut self,
        members: &[Member],
        live: &BTreeSet<NodeId>,
        signals: &Signals,
    ) -> bool {
        self.automation.expire(signals.now);
        if self.mode() == Mode::On {
            self.declare_dead(live, signals);
            if signals.are_rings_filled {
                self.drop_dead_from_rings(live);
            }
            self.pin_busy_leaders(signals);
        }
        let unmeasured = Signals { held: signals.held.clone(), ..Signals::default() };
        let mut planner =
            Planner::new(self, members, live, if self.mode() == Mode::Off { &unmeasured } else { signals });
        let refused = planner.refused_moves();
        planner.repair();
        planner.rebuild_unplaced();
        if planner.may_balance() {
            planner.balance_load();
            planner.spread();
        }
        let Planner { proposals, pins, .. } = planner;
        let has_moved = !proposals.is_empty() || !pins.is_empty();
        pins.into_iter().for_each(|pin| self.automation.set_pin(pin));
        for group in self.groups_mut().filter(|group| refused.contains(&group.id)) {
            group.cancel_move_unless(|_| false);
        }
        for Proposal { group: id, from, to, reason } in proposals {
            self.begin_move(id, from, to);
            self.automation.reasons.retain(|it| it.group != id);
            if self.mode() != Mode::Off {
                self.automation.reasons.push(MoveReason { group: id, reason });
            }
        }
        if has_moved {
            self.balance_leaders(members);
        }
        has_moved
    }

    /// In a group on every member, the only move is a rebuild.
    fn begin_move(&mut self, id: GroupId, from: Option<NodeId>, to: Option<NodeId>) {
        let is_placed = self.group(id).is_some_and(|(keyspace, _)| keyspace.is_placed());
        let Some(group) = self.groups_mut().find(|group| group.id == id) else { return };
        match from {
            Some(member) if !is_placed => group.begin_rebuild(member),
            _ => group.begin_move(from, to),
        }
    }
}

impl<'a> Planner<'a> {
    fn new(
        catalog: &'a Catalog,
        members: &'a [Member],
        live: &'a BTreeSet<NodeId>,
        signals: &'a Signals,
    ) -> Planner<'a> {
        let hosts = Hosts::of(catalog, signals);
        let eligible = hosts.all.iter().filter(|host| host.is_eligible).count() as u64;
        let mean_bytes = hosts.all.iter().map(|host| host.bytes).sum::<u64>() / eligible.max(1);
        let (idle, under_way, proposals, taken, pins) = Default::default();
        let mut planner = Planner {
            catalog,
            members,
            live,
            signals,
            hosts,
            mean_bytes,
            idle,
            under_way,
            proposals,
            taken,
            pins,
        };
        for (position, keyspace) in catalog.keyspaces().iter().enumerate().filter(|(_, it)| it.is_placed()) {
            // A move of a group without a quorum is stalled, and holds up no other.
            let is_available =
                |group: &&Group| group.is_ready() && group.has_quorum(|it| works(group, it, live, signals));
            for group in keyspace.groups.iter().filter(is_available) {
                let Some(moving) = group.moving else {
                    planner.idle.push(Shard::of(position, keyspace, group, signals));
                    continue;
                };
                planner.under_way.extend(catalog.move_reason(group.id));
                planner.count_copy(group, moving.to.map(|to| to.member));
            }
        }
        planner
    }

    /// The moves under way whose target would refuse writes after all, or cannot run the replica. A removal must end regardless.
    fn refused_moves(&self) -> BTreeSet<GroupId> {
        let mut refused = BTreeSet::new();
        for (position, keyspace) in self.catalog.keyspaces().iter().enumerate() {
            for group in &keyspace.groups {
                let Some(to) = group.moving.and_then(|moving| moving.to) else { continue };
                let is_full = self.hosts.host(to.member).room.refuses(Demand::of(
                    position,
                    keyspace,
                    group,
                    self.signals,
                )) && self.catalog.move_reason(group.id) != Some(Reason::Removal);
                if is_full
                    || self
                        .signals
                        .fault(group, to.member)
                        .is_some_and(|it| it.is_overdue && it.fault == Fault::Failed)
                {
                    refused.insert(group.id);
                }
            }
        }
        refused
    }

    /// Balancing waits for all repairs.
    fn may_balance(&self) -> bool {
        let reasons = self.proposals.iter().map(|it| &it.reason).chain(&self.under_way);
        let is_repairing = reasons.into_iter().any(|reason| reason.is_repair());
        match self.catalog.mode() {
            Mode::Off => !self.is_exhausted(),
            Mode::On => !is_repairing && !self.signals.lacks_sizes,
            Mode::Paused => false,
        }
    }

    /// Whether no further move may begin anywhere.
    fn is_exhausted(&self) -> bool {
        self.catalog.mode() == Mode::Off && !(self.under_way.is_empty() && self.proposals.is_empty())
    }

    /// Begins a move, unless the group has one or a member that would copy it is busy. Returns whether it did.
    fn propose(
        &mut self,
        shard: Shard<'_>,
        from: Option<NodeId>,
        to: Option<NodeId>,
        reason: Reason,
    ) -> bool {
        let limit = if reason.is_repair() { REPAIRS_PER_MEMBER } else { BALANCING_PER_MEMBER };
        let is_busy = |to| self.hosts.host(to).incoming >= limit || self.is_sender_busy(shard.group, limit);
        if self.is_exhausted() || to.is_some_and(is_busy) || !self.taken.insert(shard.group.id) {
            return false;
        }
        self.count_copy(shard.group, to);
        self.hosts.shift(shard.demand, from, to);
        self.proposals.push(Proposal { group: shard.group.id, from, to, reason });
        true
    }

    fn count_copy(&mut self, group: &Group, to: Option<NodeId>) {
        if let Some((to, sender)) = to.zip(self.sender(group)) {
            self.hosts.host_mut(to).incoming += 1;
            self.hosts.host_mut(sender).outgoing += 1;
        }
    }

    fn is_sender_busy(&self, group: &Group, limit: usize) -> bool {
        self.sender(group).is_some_and(|sender| self.hosts.host(sender).outgoing >= limit)
    }

    /// The member that is likely to lead a group, and so to send its copy.
    fn sender(&self, group: &Group) -> Option<NodeId> {
        let hosts = group.replicas.iter().map(|replica| replica.member);
        hosts.filter(|it| self.live.contains(it)).min_by_key(|it| Some(*it) != group.preferred_leader)
    }

    fn vacancy(&self, shard: Shard<'_>, holder: Option<NodeId>) -> Vacancy {
        self.hosts.vacancy(shard.demand.position, shard.keyspace, &shard.group.hosts(), holder)
    }

    /// Whether a member can take a replica now.
    fn is_open(&self, host: &Host, shard: Shard<'_>, margin: Margin) -> bool {
        self.live.contains(&host.id)
            && !self.signals.slow.contains(&host.id)
            && self.hosts.has_room(host)
            && host.room.lack(shard.demand, margin).is_none()
    }

    fn works(&self, shard: Shard<'_>, member: NodeId) -> bool {
        works(shard.group, member, self.live, self.signals)
    }

    /// Whether a group may be moved for the sake of balance. One with a replica that does not work is left alone.
    fn is_healthy(&self, shard: Shard<'_>) -> bool {
        !self.taken.contains(&shard.group.id)
            && !self.signals.held.contains(&shard.group.id)
            && shard.group.replicas.iter().all(|it| self.works(shard, it.member))
    }

    /// Whether `member` leads a group for the sake of its requests, or because an operator said so.
    fn is_pinned(&self, shard: Shard<'_>, member: NodeId) -> bool {
        let moved = self.pins.iter().copied().find(|pin| pin.group == shard.group.id);
        moved.or_else(|| self.catalog.automation.pin(shard.group.id)).is_some_and(|pin| pin.member == member)
    }
}

impl<'a> Shard<'a> {
    /// `position` is that of its keyspace.
    fn of(position: usize, keyspace: &'a Keyspace, group: &'a Group, signals: &Signals) -> Shard<'a> {
        Shard { keyspace, group, demand: Demand::of(position, keyspace, group, signals) }
    }
}

/// A replica counts only while its member is up and it makes progress.
fn works(group: &Group, member: NodeId, live: &BTreeSet<NodeId>, signals: &Signals) -> bool {
    live.contains(&member) && signals.fault(group, member).is_none()
}
