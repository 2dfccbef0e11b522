//! Sets of keys as disjoint intervals.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::KeyRange;

/// A set of keys as disjoint intervals: first key to exclusive end, or to infinity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Intervals {
    disjoint: BTreeMap<Bytes, Option<Bytes>>,
}

impl Intervals {
    pub(crate) fn add_range(&mut self, range: &KeyRange) {
        match range {
            KeyRange::Empty => {}
            KeyRange::Point(key) => self.add(key.clone(), Some(Bytes::from([&key[..], b"\0"].concat()))),
            KeyRange::Between(from, to) => self.add(from.clone(), Some(to.clone())),
            KeyRange::From(from) => self.add(from.clone(), None),
        }
    }

    pub(crate) fn add_all(&mut self, other: Intervals) {
        for (low, high) in other.disjoint {
            self.add(low, high);
        }
    }

    fn add(&mut self, mut low: Bytes, mut high: Option<Bytes>) {
        // Swallow every interval that overlaps or touches, from the right.
        while let Some((first, end)) = self.disjoint.range(..=self.upto(&high)).next_back() {
            if end.as_ref().is_some_and(|end| *end < low) {
                break;
            }
            let (first, end) = (first.clone(), end.clone());
            self.disjoint.remove(&first);
            low = low.min(first);
            high = end.zip(high).map(|(a, b)| a.max(b));
        }
        self.disjoint.insert(low, high);
    }

    /// The highest first key that an interval touching one that ends at `high` can have.
    fn upto(&self, high: &Option<Bytes>) -> Bytes {
        let last = || self.disjoint.last_key_value().map(|(first, _)| first.clone());
        high.clone().or_else(last).unwrap_or_default()
    }

    pub(crate) fn contain(&self, key: &[u8]) -> bool {
        let before = self.disjoint.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < &end[..]))
    }

    /// Whether every key of `range` is here. An empty range is nowhere.
    pub(crate) fn cover(&self, range: &KeyRange) -> bool {
        let (from, to) = match range {
            KeyRange::Empty => return false,
            KeyRange::Point(key) => return self.contain(key),
            KeyRange::Between(from, to) => (from, Some(to)),
            KeyRange::From(from) => (from, None),
        };
        match self.disjoint.range::<Bytes, _>(..=from).next_back() {
            Some((_, None)) => true,
            Some((_, Some(end))) => to.is_some_and(|to| to <= end),
            None => false,
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, Bound<&Bytes>)> {
        self.disjoint.iter().map(|(low, high)| (low, high.as_ref().map_or(Bound::Unbounded, Bound::Excluded)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &str, end: &str) -> KeyRange {
        KeyRange::new(&Bytes::copy_from_slice(key.as_bytes()), &Bytes::copy_from_slice(end.as_bytes()))
    }

    #[test]
    fn intervals_that_touch_cover_a_range_together() {
        let mut set = Intervals::default();
        for (key, end) in [("a", "c"), ("c", "e"), ("g", ""), ("x", "\0")] {
            set.add_range(&range(key, end));
        }
        for inside in [("a", "e"), ("b", ""), ("g", ""), ("x", "\0"), ("y", "z"), ("g", "g\0")] {
            assert!(set.cover(&range(inside.0, inside.1)), "{inside:?}");
        }
        for outside in [("a", "f"), ("e", ""), ("g", "h"), ("a", "\0"), ("w", "\0"), ("b", "a")] {
            assert!(!set.cover(&range(outside.0, outside.1)), "{outside:?}");
        }
    }
}
