//! The moves that spread each group over the zones, and even out the number of replicas.

use std::cmp::Reverse;

use types::{ColdSort, NodeId};

use super::hosts::{Cost, Spread};
use super::{BALANCING_PER_MEMBER, Margin, Planner, Shard};
use crate::reason::Reason;

impl Planner<'_> {
    /// Begins the moves that lower a cost, those that gain most first.
    pub(super) fn spread(&mut self) {
        let orders: Vec<_> =
            (0..self.catalog.keyspaces().len()).map(|position| self.emptiest_first(position)).collect();
        let mut moves = Vec::new();
        for &shard in self.idle.iter().filter(|shard| self.is_healthy(**shard)) {
            for from in shard.group.replicas.iter().map(|replica| replica.member) {
                let better = self.better_place(shard, from, &orders[shard.demand.position]);
                moves.extend(better.map(|(before, after, _)| (Reverse(gain(before, after)), shard, from)));
            }
        }
        moves.cold_sort_by_key(|(gain, ..)| *gain);
        for (_, shard, from) in moves {
            let mut order = orders[shard.demand.position].clone();
            order.retain(|index| self.hosts.all[*index].incoming < BALANCING_PER_MEMBER);
            if order.is_empty() || self.is_exhausted() {
                return;
            }
            if !self.is_healthy(shard) || self.is_sender_busy(shard.group, BALANCING_PER_MEMBER) {
                continue;
            }
            // The best place may be busy now. A worse one would cost a second move later, so the replica waits.
            let best = self.better_place(shard, from, &self.emptiest_first(shard.demand.position));
            if let Some((before, after, to)) = best {
                let reason = if after.spread < before.spread { Reason::Zones } else { Reason::Count };
                self.propose(shard, Some(from), Some(to), reason);
            }
        }
    }

    /// The indexes of the members that may be given a replica of the keyspace at `position`.
    fn emptiest_first(&self, position: usize) -> Vec<usize> {
        let hosts = &self.hosts.all;
        let mut order: Vec<_> = (0..hosts.len()).filter(|index| hosts[*index].is_eligible).collect();
        order.cold_sort_by_key(|index| {
            (hosts[*index].by_keyspace[position], hosts[*index].replicas, hosts[*index].incoming)
        });
        order
    }

    /// The cost of a replica where it is, and the cost and the member of its cheapest place if that is cheaper.
    fn better_place(&self, shard: Shard<'_>, from: NodeId, order: &[usize]) -> Option<(Cost, Cost, NodeId)> {
        let (vacancy, source) = (self.vacancy(shard, Some(from)), self.hosts.host(from));
        let current = vacancy.cost(source);
        let mut best: Option<(Cost, NodeId)> = None;
        for host in order.iter().map(|index| &self.hosts.all[*index]) {
            let to_beat = best.map_or(current, |(cost, _)| cost);
            let counts = (host.by_keyspace[shard.demand.position], host.replicas);
            if to_beat.spread == Spread::default() && counts >= (to_beat.keyspace_load, to_beat.load) {
                break;
            }
            let cost = vacancy.cost(host);
            // A mere number is no reason to undo the balance of requests or bytes.
            let keeps_balance = || {
                !self.is_pinned(shard, from)
                    && host.bytes + shard.demand.bytes <= self.bytes_low().max(source.bytes)
            };
            if cost < to_beat
                && vacancy.admits(host)
                && self.is_open(host, shard, Margin::Wide)
                && (cost.spread < current.spread || keeps_balance())
            {
                best = Some((cost, host.id));
            }
        }
        best.map(|(cost, to)| (current, cost, to))
    }
}

/// By how much each part of a cost falls, in the order of the parts.
fn gain(before: Cost, after: Cost) -> [isize; 4] {
    let fall = |before: usize, after: usize| before as isize - after as isize;
    [
        fall(before.spread.crowding, after.spread.crowding),
        fall(before.spread.misses_leader_zone.into(), after.spread.misses_leader_zone.into()),
        fall(before.keyspace_load, after.keyspace_load),
        fall(before.load, after.load),
    ]
}
