//! Which shard has which slots, and how that changes with the number of shards.

use super::slot_set::{SlotRange, SlotSet};
use crate::slot::{SLOTS, slots_of_shard};

/// The slots of each shard. Every slot has one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotMap {
    /// The last is not empty.
    shards: Vec<SlotSet>,
}

types::wire_fields! { SlotMap { shards } }

/// Slots that go from one shard to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The shard that has them.
    pub source: usize,
    /// The shard that gets them.
    pub target: usize,
    /// Which.
    pub slots: SlotRange,
}

impl SlotMap {
    /// The map of a keyspace that was created with `shards` shards.
    pub fn initial(shards: usize) -> SlotMap {
        SlotMap {
            shards: (0..shards).map(|shard| SlotRange::from(slots_of_shard(shard, shards)).into()).collect(),
        }
    }

    /// One more than the last shard that has slots.
    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// The slots of a shard.
    pub fn slots_of(&self, shard: usize) -> SlotSet {
        self.shards.get(shard).cloned().unwrap_or_default()
    }

    /// The shard of a slot.
    pub fn shard_of(&self, slot: usize) -> usize {
        self.shards.iter().position(|slots| slots.contains(slot)).unwrap_or(0)
    }

    /// Whether all shards have the same number of slots, give or take one.
    pub fn is_even(&self) -> bool {
        self.shards.iter().all(|slots| slots.len().abs_diff(SLOTS / self.shards.len()) <= 1)
    }

    /// The even map of `count` shards that is reached by moving the fewest slots.
    #[must_use]
    pub fn resized(&self, count: usize) -> SlotMap {
        // The remainder goes to the first shards, which have it already if the keyspace grows.
        let share =
            |shard| if shard < count { SLOTS / count + usize::from(shard < SLOTS % count) } else { 0 };
        let mut shards = self.shards.clone();
        shards.resize(count.max(shards.len()), SlotSet::default());
        let mut spare = SlotSet::default();
        for (shard, slots) in shards.iter_mut().enumerate() {
            give(slots.len().saturating_sub(share(shard)), slots, &mut spare);
        }
        shards.truncate(count);
        for (shard, slots) in shards.iter_mut().enumerate().rev() {
            give(share(shard) - slots.len(), &mut spare, slots);
        }
        SlotMap { shards }
    }

    /// What has to move to make this map `wanted`, in the order of the sources.
    pub fn transfers(&self, wanted: &SlotMap) -> Vec<Transfer> {
        let (mut transfers, mut by_start) = (Vec::new(), Vec::new());
        for (target, slots) in wanted.shards.iter().enumerate() {
            by_start.extend(slots.ranges().iter().map(|range| (*range, target)));
        }
        by_start.sort_unstable_by_key(|(range, _)| range.start);
        for (source, owned) in self.shards.iter().enumerate() {
            let leaving = owned.without(&wanted.slots_of(source));
            let mut targets = Vec::new();
            for range in leaving.ranges() {
                let from = by_start.partition_point(|(slots, _)| slots.end <= range.start);
                targets.extend(
                    by_start[from..]
                        .iter()
                        .take_while(|(slots, _)| slots.start < range.end)
                        .map(|(_, target)| *target),
                );
            }
            targets.sort_unstable();
            targets.dedup();
            for (target, slots) in targets.into_iter().map(|target| (target, &wanted.shards[target])) {
                let moving = leaving.intersection(slots);
                transfers.extend(moving.ranges().iter().map(|&slots| Transfer { source, target, slots }));
            }
        }
        transfers
    }

    /// Notes that slots have moved.
    pub fn record(&mut self, Transfer { target, slots, .. }: Transfer) {
        self.shards.iter_mut().for_each(|owned| owned.remove(slots));
        self.shards.resize(self.shards.len().max(target + 1), SlotSet::default());
        self.shards[target].insert(slots);
        while self.shards.pop_if(|owned| owned.is_empty()).is_some() {}
    }
}

/// Moves the last `count` slots of `from`.
fn give(mut count: usize, from: &mut SlotSet, to: &mut SlotSet) {
    while let Some(&last) = from.ranges().last().filter(|_| count > 0) {
        let given = SlotRange { start: last.end - count.min(last.len()) as u16, end: last.end };
        from.remove(given);
        to.insert(given);
        count -= given.len();
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn resizing_gives_even_shares_and_moves_the_fewest_slots() {
        let (mut rng, mut map) = (Rng::new(1), SlotMap::initial(3));
        for _ in 0..25 {
            let (before, count) = (map.shard_count(), rng.between(1, 12) as usize);
            let wanted = map.resized(count);
            assert!((0..count).all(|shard| wanted.slots_of(shard).len().abs_diff(SLOTS / count) <= 1));
            assert!(wanted.is_even() && SlotMap::initial(count).is_even());

            let transfers = map.transfers(&wanted);
            let of_added: usize = (before..count).map(|shard| wanted.slots_of(shard).len()).sum();
            let of_removed: usize = (count..before).map(|shard| map.slots_of(shard).len()).sum();
            let moved: usize = transfers.iter().map(|transfer| transfer.slots.len()).sum();
            assert_eq!(moved, of_added + of_removed, "from {before} to {count}");

            transfers.into_iter().for_each(|transfer| map.record(transfer));
            assert_eq!(map, wanted);
            assert_eq!(map.shards.iter().map(SlotSet::len).sum::<usize>(), SLOTS);
        }
    }
}
