//! The moves that give each group the replicas that it should have, on members that stay.

use types::{ColdSort, NodeId};

use super::{Margin, Planner, REPAIRS_PER_MEMBER, Shard};
use crate::automation::Mode;
use crate::reason::Reason;
use crate::signals::Fault;

/// How a replica is copied again.
#[derive(Clone, Copy)]
pub(super) enum Rebuild {
    /// Another member gets the copy, and takes over the vote in one step.
    Elsewhere(NodeId),
    /// The replica is dropped. The group then has too few, and its member has room for a new one.
    InPlace,
}

impl Rebuild {
    /// The target of the move that begins it.
    pub(super) fn target(self) -> Option<NodeId> {
        match self {
            Rebuild::Elsewhere(member) => Some(member),
            Rebuild::InPlace => None,
        }
    }
}

impl Planner<'_> {
    /// The group that is closest to losing its quorum goes first.
    pub(super) fn repair(&mut self) {
        let mut due = Vec::new();
        for &shard in &self.idle {
            let replicas = &shard.group.replicas;
            let up = replicas.iter().filter(|replica| self.works(shard, replica.member)).count();
            let spare = if self.catalog.mode() == Mode::Off { (0, 0) } else { (up - replicas.len() / 2, up) };
            due.extend(self.needs(shard).into_iter().map(|(reason, from)| (spare, reason, from, shard)));
        }
        due.cold_sort_by_key(|(spare, reason, ..)| (*spare, *reason));
        for (_, reason, from, shard) in due {
            match reason {
                // It has several needs, and the totals already count the move for the first.
                _ if self.taken.contains(&shard.group.id) => {}
                Reason::TooMany => drop(self.propose(shard, self.surplus(shard), None, reason)),
                _ if self.awaits_sizes(shard) => {}
                Reason::Removal => self.evacuate_leaving(shard, from),
                _ if self.is_exhausted() || self.is_sender_busy(shard.group, REPAIRS_PER_MEMBER) => {}
                Reason::Broken => self.replace_broken(shard, from),
                _ => {
                    // A replica that works waits for a member in the right zone to come back, rather than crowd another zone.
                    let keeps_spread = from.is_some_and(|from| self.live.contains(&from));
                    if let Some(to) = self.target(shard, from, keeps_spread) {
                        self.propose(shard, from, Some(to), reason);
                    }
                }
            }
        }
    }

    /// What is wrong with a group, each with the member whose replica should go.
    pub(super) fn needs(&self, shard: Shard<'_>) -> Vec<(Reason, Option<NodeId>)> {
        let (count, wanted) = (shard.group.replicas.len(), shard.keyspace.replicas.unwrap_or(0) as usize);
        let mut needs = Vec::new();
        if count != wanted {
            needs.push((if count < wanted { Reason::TooFew } else { Reason::TooMany }, None));
        }
        for host in
            shard.group.replicas.iter().map(|it| it.member).filter(|it| !self.hosts.host(*it).is_eligible)
        {
            if self.catalog.leaving() == Some(host) {
                needs.push((Reason::Removal, Some(host)));
            } else if self.catalog.is_draining(host) {
                needs.push((Reason::Drain, Some(host)));
            } else if count <= wanted && self.catalog.is_replaced(host, self.live) {
                needs.push((Reason::Dead, Some(host)));
            }
        }
        // A slow disk delays nobody while the others are a quorum.
        let is_slow = |host: &NodeId| self.signals.slow.contains(host);
        let has_slow_quorum =
            2 * shard.group.replicas.iter().filter(|it| !is_slow(&it.member)).count() <= count;
        let is_broken = |host: &NodeId| {
            (self.signals.fault(shard.group, *host).is_some_and(|fault| fault.is_overdue)
                || has_slow_quorum && is_slow(host))
                && self.hosts.host(*host).is_eligible
                && self.catalog.maintenance_until(*host).is_none()
        };
        if count <= wanted && self.catalog.mode() == Mode::On {
            let broken = shard.group.replicas.iter().map(|it| it.member).filter(is_broken);
            needs.extend(broken.map(|host| (Reason::Broken, Some(host))));
        }
        needs
    }

    /// Whether the report is still to come that says how large the shard is.
    fn awaits_sizes(&self, shard: Shard<'_>) -> bool {
        self.signals.lacks_sizes && !self.signals.shards.contains_key(&shard.group.id)
    }

    /// A replica that is merely slow would be as slow after a rebuild in place, and may still catch up.
    fn replace_broken(&mut self, shard: Shard<'_>, from: Option<NodeId>) {
        let Some(member) = from else { return };
        let is_lost = self.signals.fault(shard.group, member).is_some_and(|it| it.fault != Fault::Stalled);
        if let Some(rebuild) = self.rebuild(shard, member, is_lost) {
            self.propose(shard, from, rebuild.target(), Reason::Broken);
        }
    }

    /// How the replica of `member` can be copied again: elsewhere, unless that crowds a zone or nobody has room.
    pub(super) fn rebuild(&self, shard: Shard<'_>, member: NodeId, may_drop: bool) -> Option<Rebuild> {
        let (vacancy, holder) = (self.vacancy(shard, Some(member)), self.hosts.host(member));
        let others = Vec::from_iter(shard.group.hosts().into_iter().filter(|other| *other != member));
        let others_have_quorum =
            2 * others.iter().filter(|it| self.works(shard, **it)).count() > others.len();
        // Its room counts the replica already.
        let mut again = shard.demand;
        again.bytes = 0;
        let in_place = may_drop
            && others_have_quorum
            && holder.is_eligible
            && self.live.contains(&member)
            && holder.room.lack(again, Margin::Narrow).is_none();
        let crowds = |to: &NodeId| vacancy.cost(self.hosts.host(*to)).spread > vacancy.cost(holder).spread;
        let elsewhere = self.target(shard, Some(member), false).filter(|to| !(in_place && crowds(to)));
        elsewhere.map(Rebuild::Elsewhere).or(in_place.then_some(Rebuild::InPlace))
    }

    /// A removal must end, so any live member will do. The group is left short only if the member is down, or nobody could take over.
    /// The last replica of a group goes even to a member that lacks the room.
    fn evacuate_leaving(&mut self, shard: Shard<'_>, from: Option<NodeId>) {
        let (to, vacancy) = (self.target(shard, from, false), self.vacancy(shard, from));
        let candidates = || self.hosts.candidates(&vacancy).filter(|(_, host)| self.hosts.has_room(host));
        let is_up = from.is_some_and(|from| self.live.contains(&from));
        // One that is down may come back, and one that has not reported may have room.
        let is_worth_waiting = candidates().any(|(_, host)| !self.live.contains(&host.id))
            || self.signals.lacks_sizes && candidates().next().is_some();
        let roomiest = candidates().map(|(_, host)| (host.room.unused_bytes(shard.demand), host.id)).max();
        let roomiest = roomiest.map(|(_, member)| member);
        if to.is_some() || shard.group.replicas.len() > 1 && !(is_worth_waiting && is_up) {
            self.propose(shard, from, to, Reason::Removal);
        } else if !is_worth_waiting && roomiest.is_some() {
            self.propose(shard, from, roomiest, Reason::Removal);
        }
    }

    /// The best member for a replica: by zone, then by free space, then by the number of replicas.
    pub(super) fn target(
        &self,
        shard: Shard<'_>,
        from: Option<NodeId>,
        keeps_spread: bool,
    ) -> Option<NodeId> {
        let vacancy = self.vacancy(shard, from);
        let with_room = || self.hosts.candidates(&vacancy).filter(|(_, host)| self.hosts.has_room(host));
        let has_reported = |id| !self.signals.lacks_sizes || self.signals.disk_room.contains_key(&id);
        let usable = with_room()
            .filter(|(_, host)| has_reported(host.id) && self.is_open(host, shard, Margin::Narrow));
        let (cost, best) = usable.min_by_key(|(cost, host)| {
            let is_heavy = host.bytes + shard.demand.bytes > self.bytes_low();
            let is_busy = host.incoming >= REPAIRS_PER_MEMBER;
            let is_tight = host.room.lack(shard.demand, Margin::Wide).is_some();
            (cost.spread, is_tight, is_heavy.then_some(host.bytes), *cost, is_busy)
        })?;
        (!keeps_spread || with_room().all(|(other, _)| other.spread >= cost.spread)).then_some(best.id)
    }

    /// The replica to drop: one that does not work, or else a drained one, or else the one in the worst place.
    fn surplus(&self, shard: Shard<'_>) -> Option<NodeId> {
        shard.group.hosts().into_iter().max_by_key(|&host| {
            let cost = self.vacancy(shard, Some(host)).cost(self.hosts.host(host));
            let is_outside_leader_zone = self.catalog.zone(host) != shard.keyspace.leader_zone.as_deref();
            (
                !self.works(shard, host),
                self.catalog.is_draining(host),
                cost.spread.crowding,
                is_outside_leader_zone,
                cost,
            )
        })
    }
}
