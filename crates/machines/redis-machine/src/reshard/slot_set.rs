//! Ranges and sets of slots.

use std::ops::Range;

use crate::slot::SLOTS;

/// Consecutive slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotRange {
    /// The first.
    pub start: u16,
    /// One past the last.
    pub end: u16,
}

/// Any slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotSet {
    /// Ascending; none is empty, and no two touch.
    ranges: Vec<SlotRange>,
}

types::wire_fields! {
    SlotRange { start, end }
    SlotSet { ranges }
}

impl SlotRange {
    /// Every slot.
    pub const ALL: SlotRange = SlotRange { start: 0, end: SLOTS as u16 };

    /// How many slots it has.
    pub fn len(self) -> usize {
        self.end.saturating_sub(self.start).into()
    }

    /// Whether it has none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether it has `slot`.
    pub fn contains(self, slot: usize) -> bool {
        (usize::from(self.start)..usize::from(self.end)).contains(&slot)
    }
}

impl From<Range<usize>> for SlotRange {
    fn from(slots: Range<usize>) -> SlotRange {
        SlotRange { start: slots.start.min(SLOTS) as u16, end: slots.end.min(SLOTS) as u16 }
    }
}

impl From<SlotRange> for SlotSet {
    fn from(range: SlotRange) -> SlotSet {
        let mut set = SlotSet::default();
        set.insert(range);
        set
    }
}

impl SlotSet {
    /// Its slots, ascending.
    pub fn ranges(&self) -> &[SlotRange] {
        &self.ranges
    }

    /// How many slots it has.
    pub fn len(&self) -> usize {
        self.ranges.iter().map(|range| range.len()).sum()
    }

    /// Whether it has none.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether it has `slot`.
    pub fn contains(&self, slot: usize) -> bool {
        let at = self.ranges.partition_point(|range| usize::from(range.end) <= slot);
        self.ranges.get(at).is_some_and(|range| range.contains(slot))
    }

    /// Adds slots.
    pub fn insert(&mut self, added: SlotRange) {
        if added.is_empty() {
            return;
        }
        self.ranges.push(added);
        self.ranges.sort_by_key(|range| range.start);
        self.ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
    }

    /// Removes slots.
    pub fn remove(&mut self, removed: SlotRange) {
        if removed.is_empty() {
            return;
        }
        let sides = |range: &SlotRange| {
            let before = SlotRange { start: range.start, end: range.end.min(removed.start) };
            let after = SlotRange { start: range.start.max(removed.end), end: range.end };
            [before, after]
        };
        self.ranges = self.ranges.iter().flat_map(sides).filter(|range| !range.is_empty()).collect();
    }

    /// The slots that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        let mut rest = self.clone();
        other.ranges.iter().for_each(|range| rest.remove(*range));
        rest
    }

    /// The slots that `other` has too.
    #[must_use]
    pub fn intersection(&self, other: &SlotSet) -> SlotSet {
        self.without(&self.without(other))
    }

    /// How many slots of `range` it has.
    pub(super) fn count_in(&self, range: SlotRange) -> usize {
        self.intersection(&range.into()).len()
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn a_set_acts_like_a_bitmap_and_has_one_form() {
        let (mut rng, mut set, mut bitmap) = (Rng::new(1), SlotSet::default(), [false; 40]);
        for _ in 0..500 {
            let start = rng.below(40) as usize;
            let slots = start..(start + rng.below(8) as usize).min(40);
            let is_added = rng.chance_ppm(500_000);
            bitmap[slots.clone()].fill(is_added);
            if is_added {
                set.insert(slots.into())
            } else {
                set.remove(slots.into())
            }
            assert!((0..40).all(|slot| set.contains(slot) == bitmap[slot]));
            assert!(set.ranges.windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }
}
