//! When an `auto` keyspace splits or merges shards, and at which slots. It reads no clock.

use keyspaces::{Reason, ShardLoad};
use redis_machine::reshard::{SlotMap, SlotRange, Transfer};
use types::ColdSort;

/// A split makes at most this many shards out of one.
const PARTS_MAX: u64 = 4;

/// A shard with fewer requests per second is idle.
pub(super) const IDLE_REQUESTS: u64 = 10;

/// Two shards this small may always be merged: the planner splits none below twice as much.
const MERGED_BYTES_MIN: u64 = 4 << 20;

/// The most that one shard should hold and serve.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) bytes: u64,
    pub(super) requests: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Split {
    pub(super) shard: usize,
    /// [`Reason::Bytes`] or [`Reason::Requests`].
    pub(super) reason: Reason,
    pub(super) parts: usize,
}

impl Limits {
    pub(super) const DEFAULT: Limits = Limits { bytes: 512 << 20, requests: 50_000 };

    /// The shards that exceed the limits.
    pub(super) fn splits(self, loads: &[ShardLoad]) -> Vec<Split> {
        let split = |(shard, load): (usize, &ShardLoad)| {
            let needed = [
                (load.bytes.div_ceil(self.bytes), Reason::Bytes),
                (load.requests.div_ceil(self.requests), Reason::Requests),
            ];
            let (parts, reason) = needed.into_iter().max()?;
            (parts > 1).then_some(Split { shard, reason, parts: parts.min(PARTS_MAX) as usize })
        };
        loads.iter().enumerate().filter_map(split).collect()
    }

    /// The two smallest of the `idle` shards, the lower first, if together they are far from being split again. `member_bytes` is
    /// what a member holds on average, if there is a choice of members.
    pub(super) fn merge(
        self,
        loads: &[ShardLoad],
        mut idle: Vec<usize>,
        member_bytes: Option<u64>,
    ) -> Option<(usize, usize)> {
        idle.cold_sort_by_key(|shard| loads[*shard].bytes);
        let [first, second, ..] = idle[..] else { return None };
        let bytes_max =
            member_bytes.map_or(u64::MAX, |bytes| MERGED_BYTES_MIN.max(bytes / 8)).min(self.bytes / 4);
        let (one, other) = (loads[first], loads[second]);
        let is_small =
            one.bytes + other.bytes <= bytes_max && one.requests + other.requests <= self.requests / 4;
        is_small.then_some((first.min(second), first.max(second)))
    }
}

/// The map in which `shard` is cut into up to `parts` parts of about equal weight, by the `weights` of all slots. `None` if one slot
/// has nearly all of the weight, so that a split would gain nothing.
pub(super) fn divided(map: &SlotMap, shard: usize, parts: usize, weights: &[u64]) -> Option<SlotMap> {
    let owned = map.slots_of(shard);
    let slots: Vec<u16> = owned.ranges().iter().flat_map(|range| range.start..range.end).collect();
    let weight = |slot: &u16| u128::from(weights.get(usize::from(*slot)).copied().unwrap_or(0));
    let total: u128 = slots.iter().map(weight).sum();
    // Each slot goes to the part in which the middle of its weight lies.
    let (mut before, mut pieces) = (0, vec![(0, Vec::new()); parts]);
    for slot in slots {
        let part = ((2 * before + weight(&slot)) * parts as u128).checked_div(2 * total)?;
        let piece = &mut pieces[(part as usize).min(parts - 1)];
        piece.0 += weight(&slot);
        piece.1.push(slot);
        before += weight(&slot);
    }
    if pieces.iter().any(|(weight, _)| 10 * weight > 9 * total) {
        return None;
    }
    // A piece without weight stays with the first.
    let mut wanted = map.clone();
    for (_, slots) in pieces.into_iter().filter(|(weight, _)| *weight > 0).skip(1) {
        let target = wanted.shard_count();
        for run in slots.chunk_by(|slot, next| slot + 1 == *next) {
            wanted.record(Transfer {
                source: shard,
                target,
                slots: SlotRange { start: run[0], end: run[run.len() - 1] + 1 },
            });
        }
    }
    Some(wanted)
}

/// The map in which `kept` also has the slots of `emptied`, a higher shard. Only the last shard can go, so that one takes its place.
pub(super) fn merged(map: &SlotMap, kept: usize, emptied: usize) -> SlotMap {
    let (mut wanted, last) = (map.clone(), map.shard_count() - 1);
    for (source, target) in
        [(emptied, kept), (last, emptied)].into_iter().filter(|(source, target)| source != target)
    {
        map.slots_of(source)
            .ranges()
            .iter()
            .for_each(|&slots| wanted.record(Transfer { source, target, slots }));
    }
    wanted
}

#[cfg(test)]
mod tests {
    use redis_machine::SLOTS;

    use super::*;

    #[test]
    fn a_shard_is_cut_where_its_load_divides_and_not_where_its_slots_do() {
        let mut weights = vec![0; SLOTS];
        weights[..100].fill(10);
        let wanted = divided(&SlotMap::initial(2), 0, 2, &weights).unwrap();
        assert_eq!([0, 49, 50, 8191, 8192].map(|slot| wanted.shard_of(slot)), [0, 0, 2, 2, 1]);
        assert_eq!(divided(&SlotMap::initial(2), 1, 2, &weights), None, "it has no load");
    }

    #[test]
    fn a_hot_slot_gets_a_shard_of_its_own_and_is_then_left_alone() {
        let mut weights = vec![1; SLOTS];
        weights[4000] = 20_000;
        let wanted = divided(&SlotMap::initial(2), 0, 3, &weights).unwrap();
        let hot = wanted.shard_of(4000);
        assert_eq!(wanted.slots_of(hot).len(), 1);
        assert_eq!(divided(&wanted, hot, 2, &weights), None);
    }

    #[test]
    fn a_merge_frees_the_last_shard() {
        let map = SlotMap::initial(4);
        for (kept, emptied, owners) in [(0, 3, [0, 1, 2, 0]), (0, 1, [0, 0, 2, 1])] {
            let wanted = merged(&map, kept, emptied);
            assert_eq!(
                (wanted.shard_count(), [0, 1, 2, 3].map(|quarter| wanted.shard_of(quarter * SLOTS / 4))),
                (3, owners)
            );
        }
    }

    #[test]
    fn what_was_just_split_is_not_merged() {
        let (limits, load) = (Limits::DEFAULT, |mib: u64| ShardLoad { bytes: mib << 20, requests: 0 });
        assert_eq!(
            limits.splits(&[load(512), load(513)]),
            [Split { shard: 1, reason: Reason::Bytes, parts: 2 }]
        );
        assert_eq!(limits.merge(&[load(256), load(257)], vec![0, 1], None), None);
        let loads = [load(60), load(300), load(10)];
        assert_eq!(limits.merge(&loads, vec![0, 1, 2], None), Some((0, 2)));
        assert_eq!(
            limits.merge(&loads, vec![0, 1, 2], Some(200 << 20)),
            None,
            "it would be too large a unit to balance"
        );
    }
}
