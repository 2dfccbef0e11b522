//! The moves that relieve full members, and even out requests and bytes.
//!
//! A member is relieved only once it is well above the mean, and only if the target stays clearly below what the source had. So the
//! noise of a measurement moves nothing.

use std::collections::{BTreeMap, BTreeSet};

use types::{ColdSort, NodeId};

use super::hosts::Host;
use super::{Lack, Margin, Planner, Shard};
use crate::automation::{Mode, Pin};
use crate::catalog::Catalog;
use crate::group::{Group, GroupId};
use crate::keyspace::Keyspace;
use crate::member::Member;
use crate::reason::Reason;
use crate::signals::Signals;

const MIB: u64 = 1 << 20;

/// Requests are balanced once a member serves this many per second, and until none serves half as many.
const BUSY_MEMBER_REQUESTS: u64 = 100;

/// A group with fewer requests per second may follow the number of leaders.
const BUSY_GROUP_REQUESTS: u64 = 5;

/// A smaller shard is not worth splitting for its bytes.
const SPLIT_BYTES_MIN: u64 = 8 * MIB;

/// A shard that keeps a member overloaded, because it is too large a unit to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    /// Its group.
    pub group: GroupId,
    /// [`Reason::Requests`] or [`Reason::Bytes`].
    pub reason: Reason,
    /// Into how many parts it should be split.
    pub parts: usize,
}

/// The requests that each member which may lead is meant to serve.
struct Requests {
    by_member: BTreeMap<NodeId, u64>,
    mean: u64,
}

/// A way to take load off a member.
#[derive(Clone, Copy)]
struct Relief<'a> {
    shard: Shard<'a>,
    /// The member that loses its replica. `None` if only the leader moves.
    from: Option<NodeId>,
    to: NodeId,
    /// The load of the shard, and that of `to` without it.
    weight: u64,
    target: u64,
}

impl Catalog {
    /// The shards that stand in the way of balance, the worst first. Empty while the planner can still move something.
    pub fn shards_to_split(
        &self,
        members: &[Member],
        live: &BTreeSet<NodeId>,
        signals: &Signals,
    ) -> Vec<Split> {
        let mut next = self.clone();
        let has_moved = next.plan_round(members, live, signals);
        let planner = Planner::new(&next, members, live, signals);
        match !has_moved && planner.under_way.is_empty() && planner.may_balance() && planner.knows_loads() {
            true => planner.splits(),
            false => Vec::new(),
        }
    }

    /// Keeps the leaders of busy groups from following the number of leaders, for as long as the cluster is busy.
    pub(crate) fn pin_busy_leaders(&mut self, signals: &Signals) {
        if !signals.are_rates_settled || signals.lacks_sizes {
            return;
        }
        let busiest = Requests::of(self, signals).by_member.into_values().max().unwrap_or(0);
        let is_calm = 2 * busiest < BUSY_MEMBER_REQUESTS;
        self.automation
            .pins
            .retain(|pin| pin.until.is_some() || !is_calm && signals.load(pin.group).requests > 0);
        let is_due = |group: &Group| {
            busiest >= BUSY_MEMBER_REQUESTS
                && signals.load(group.id).requests >= BUSY_GROUP_REQUESTS
                && self.automation.pin(group.id).is_none()
        };
        let pin = |group: &Group| Some(Pin { group: group.id, member: group.preferred_leader?, until: None });
        let pins: Vec<_> =
            self.groups().map(|(_, group)| group).filter(|it| is_due(it)).filter_map(pin).collect();
        pins.into_iter().for_each(|pin| self.automation.set_pin(pin));
    }
}

impl<'a> Planner<'a> {
    pub(super) fn balance_load(&mut self) {
        if self.catalog.mode() != Mode::On {
            return;
        }
        for lack in [Lack::Disk, Lack::Memory] {
            let full = self.hosts.all.iter().filter(|host| host.room.is_short_of(lack));
            for member in full.map(|host| host.id).collect::<Vec<_>>() {
                self.relieve(member, lack);
            }
        }
        if !self.knows_loads() {
            return;
        }
        self.balance_requests();
        for member in self.heavy_members() {
            self.balance_bytes(member);
        }
    }

    /// Up to here a member may be filled for any reason.
    pub(super) fn bytes_low(&self) -> u64 {
        self.mean_bytes + self.mean_bytes / 20 + 2 * MIB
    }

    fn bytes_margin(&self) -> u64 {
        self.mean_bytes / 20 + MIB
    }

    /// While a member is down, the loads say little about those after its return.
    fn knows_loads(&self) -> bool {
        let is_up = |host: &Host| !host.is_eligible || self.live.contains(&host.id);
        self.catalog.mode() == Mode::On && self.signals.are_rates_settled && self.hosts.all.iter().all(is_up)
    }

    /// Moves one replica at a time, the largest that fits elsewhere, since that may be enough.
    fn relieve(&mut self, member: NodeId, lack: Lack) {
        let is_leaving = |(_, group): (&Keyspace, &Group)| {
            group.moving.and_then(|it| it.from).is_some_and(|it| it.member == member)
        };
        if self.catalog.groups().any(is_leaving) || self.proposals.iter().any(|it| it.from == Some(member)) {
            return;
        }
        let helps = |shard: Shard<'_>| match lack {
            Lack::Disk => shard.demand.bytes >= MIB && !shard.keyspace.is_memory_only(),
            Lack::Memory => shard.demand.bytes > 0 && shard.demand.is_in_memory,
        };
        let reason = if lack == Lack::Disk { Reason::Disk } else { Reason::Memory };
        let reliefs = self.replica_moves(member, Margin::Narrow, helps);
        if let Some(relief) = reliefs.into_iter().max_by_key(|it| (it.weight, std::cmp::Reverse(it.target))) {
            self.propose(relief.shard, relief.from, Some(relief.to), reason);
        }
    }

    /// Relieves one member in a round. It moves a leader if that helps, because that copies nothing.
    fn balance_requests(&mut self) {
        let requests = Requests::of(self.catalog, self.signals);
        for (member, source) in requests.overloaded() {
            let (leaders, replicas): (Vec<_>, Vec<_>) =
                self.request_reliefs(member, &requests).into_iter().partition(|relief| relief.from.is_none());
            let margin = requests.margin();
            let Some(relief) = best(leaders, source, margin).or_else(|| best(replicas, source, margin))
            else {
                continue;
            };
            if relief.from.is_none()
                || self.propose(relief.shard, relief.from, Some(relief.to), Reason::Requests)
            {
                self.pins.push(Pin { group: relief.shard.group.id, member: relief.to, until: None });
                return;
            }
        }
    }

    /// A pinned leader goes along with its replica, so that moves only to a member with room for its requests.
    fn balance_bytes(&mut self, member: NodeId) {
        let (requests, mut reliefs) = (Requests::of(self.catalog, self.signals), self.byte_reliefs(member));
        reliefs.retain(|&Relief { shard, to, .. }| {
            let after =
                requests.by_member.get(&to).map(|own| own + self.signals.load(shard.group.id).requests);
            let may_lead = self.pins.is_empty()
                && self.catalog.leader_reason(shard.group.id) == Reason::Requests
                && self.hosts.leader_zone(shard.keyspace).is_none_or(|zone| zone == self.hosts.host(to).zone)
                && after.is_some_and(|after| after <= requests.mean + requests.mean / 10);
            may_lead || !self.is_pinned(shard, member)
        });
        let Some(Relief { shard, to, .. }) =
            best(reliefs, self.hosts.host(member).bytes, self.bytes_margin())
        else {
            return;
        };
        if self.propose(shard, Some(member), Some(to), Reason::Bytes) && self.is_pinned(shard, member) {
            self.pins.push(Pin { group: shard.group.id, member: to, until: None });
        }
    }

    /// For each overloaded member, its heaviest shard of which a part could move.
    fn splits(&self) -> Vec<Split> {
        let requests = Requests::of(self.catalog, self.signals);
        let mut splits = Vec::new();
        let mut add = |mut reliefs: Vec<Relief<'_>>, reason, source: u64, mean: u64, margin: u64| {
            reliefs.retain(|it| 4 * it.weight >= mean && it.target + 3 * margin <= source);
            if let Some(relief) = reliefs.into_iter().max_by_key(|it| it.weight) {
                let parts = (2 * relief.weight).div_ceil(mean.max(1)).clamp(2, 4) as usize;
                splits.push(Split { group: relief.shard.group.id, reason, parts });
            }
        };
        for (member, source) in requests.overloaded() {
            add(
                self.request_reliefs(member, &requests),
                Reason::Requests,
                source,
                requests.mean,
                requests.margin(),
            );
        }
        for member in self.heavy_members() {
            let mut reliefs = self.byte_reliefs(member);
            reliefs.retain(|relief| relief.weight >= SPLIT_BYTES_MIN);
            add(reliefs, Reason::Bytes, self.hosts.host(member).bytes, self.mean_bytes, self.bytes_margin());
        }
        splits
    }

    /// The members with too many bytes, the heaviest first.
    fn heavy_members(&self) -> Vec<NodeId> {
        let high = self.bytes_low() + self.mean_bytes / 10 + 2 * MIB;
        let mut heavy: Vec<_> =
            self.hosts.all.iter().filter(|host| host.is_eligible && host.bytes > high).collect();
        heavy.cold_sort_by_key(|host| std::cmp::Reverse(host.bytes));
        heavy.into_iter().map(|host| host.id).collect()
    }

    /// A shard far below the member's average would be moved for nothing.
    fn byte_reliefs(&self, member: NodeId) -> Vec<Relief<'a>> {
        let Host { bytes, replicas, .. } = *self.hosts.host(member);
        self.replica_moves(member, Margin::Wide, |shard| 4 * shard.demand.bytes * replicas as u64 >= bytes)
    }

    /// Every way to move one of a member's replicas that is `wanted`, without crowding a zone.
    fn replica_moves(
        &self,
        member: NodeId,
        margin: Margin,
        wanted: impl Fn(Shard<'a>) -> bool,
    ) -> Vec<Relief<'a>> {
        let mut reliefs = Vec::new();
        let held = self.idle.iter().copied().filter(|shard| shard.group.replica_on(member).is_some());
        for shard in held.filter(|shard| self.is_healthy(*shard) && wanted(*shard)) {
            let relief = |to: &Host| Relief {
                shard,
                from: Some(member),
                to: to.id,
                weight: shard.demand.bytes,
                target: to.bytes,
            };
            reliefs.extend(self.equal_places(shard, member, margin).into_iter().map(relief));
        }
        reliefs
    }

    /// The members that could take the replica of `holder`, and leave the group as well spread.
    fn equal_places(&self, shard: Shard<'_>, holder: NodeId, margin: Margin) -> Vec<&Host> {
        let vacancy = self.vacancy(shard, Some(holder));
        let spread = vacancy.cost(self.hosts.host(holder)).spread;
        let is_equal = |host: &&Host| vacancy.admits(host) && vacancy.cost(host).spread <= spread;
        self.hosts.all.iter().filter(is_equal).filter(|host| self.is_open(host, shard, margin)).collect()
    }

    /// Every way to have another member lead one of the groups that `member` leads for the balancer.
    fn request_reliefs(&self, member: NodeId, requests: &Requests) -> Vec<Relief<'a>> {
        let is_led = |group: &Group| {
            let pin = self.catalog.automation.pin(group.id);
            group.is_ready()
                && group.moving.is_none()
                && pin.is_some_and(|pin| pin.member == member && pin.until.is_none())
        };
        let mut led = Vec::new();
        for (position, keyspace) in self.catalog.keyspaces().iter().enumerate() {
            let shard = |group: &'a Group| Shard::of(position, keyspace, group, self.signals);
            led.extend(keyspace.groups.iter().filter(|group| is_led(group)).map(shard));
        }
        let mut reliefs = Vec::new();
        for &shard in &led {
            let weight = self.signals.load(shard.group.id).requests;
            if 4 * weight * (led.len() as u64) < requests.by_member[&member]
                || self.taken.contains(&shard.group.id)
            {
                continue;
            }
            let relief =
                |from, to| Some(Relief { shard, from, to, weight, target: *requests.by_member.get(&to)? });
            let choices = self.catalog.leader_choices(shard.keyspace, shard.group, self.members);
            reliefs.extend(choices.into_iter().filter(|to| *to != member).filter_map(|to| relief(None, to)));
            if shard.keyspace.is_placed() && self.is_healthy(shard) {
                let mut holders = shard.group.hosts();
                holders.cold_sort_by_key(|holder| std::cmp::Reverse(self.hosts.host(*holder).bytes));
                let zone = self.hosts.leader_zone(shard.keyspace);
                for holder in holders {
                    let places = self.equal_places(shard, holder, Margin::Wide).into_iter();
                    let places = places.filter(|to| zone.is_none_or(|zone| zone == to.zone));
                    reliefs.extend(places.filter_map(|to| relief(Some(holder), to.id)));
                }
            }
        }
        reliefs
    }
}

/// The relief that leaves the busier of the two members lowest, if that is clearly below what the `source` has.
fn best(reliefs: Vec<Relief<'_>>, source: u64, margin: u64) -> Option<Relief<'_>> {
    let helpful = reliefs.into_iter().filter(|it| it.target + it.weight + margin <= source);
    helpful.min_by_key(|it| ((source - it.weight).max(it.target + it.weight), it.target))
}

impl Requests {
    fn of(catalog: &Catalog, signals: &Signals) -> Requests {
        let leaders = catalog.eligible().into_iter().filter(|member| !signals.followers.contains(member));
        let mut by_member: BTreeMap<_, _> = leaders.map(|member| (member, 0)).collect();
        for (_, group) in catalog.groups() {
            let leader = catalog.automation.pin(group.id).map(|pin| pin.member).or(group.preferred_leader);
            if let Some(total) = leader.and_then(|leader| by_member.get_mut(&leader)) {
                *total += signals.load(group.id).requests;
            }
        }
        Requests { mean: by_member.values().sum::<u64>() / by_member.len().max(1) as u64, by_member }
    }

    /// The members with too many requests, each with its own; the busiest first.
    fn overloaded(&self) -> Vec<(NodeId, u64)> {
        let high = BUSY_MEMBER_REQUESTS.max(self.mean + self.mean / 5);
        let mut overloaded: Vec<_> =
            self.by_member.clone().into_iter().filter(|(_, own)| *own > high).collect();
        overloaded.cold_sort_by_key(|(_, own)| std::cmp::Reverse(*own));
        overloaded
    }

    fn margin(&self) -> u64 {
        self.mean / 16 + BUSY_GROUP_REQUESTS
    }
}
