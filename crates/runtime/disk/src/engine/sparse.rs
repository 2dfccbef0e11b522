//! Remembers the few living keys of ranges that are full of tombstones.
//!
//! The keys of a lock or a queue come and go. Each leaves a tombstone until a merge reaches the last level, and a scan must pass over all
//! of them. Once scans have found a range sparse, writes keep a list of its keys, and later scans look only those up.
//!
//! ```text
//!   a scan passes many tombstones ──▶ the range records writes ──▶ the next whole scan adds the older keys ──▶ lookups replace scans
//! ```
//!
//! **Invariant** `SparseListsEveryKey`: a complete range lists every key that a view of version `since` or later has in it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use storage::{Scan, Space, WriteBatch};
use types::sync::lock;

use super::layer::Version;

/// A range is sparse if a scan passes so many tombstones, and so many for each living row. A lookup costs about as much as that.
const DEAD_MIN: u64 = 128;
const DEAD_PER_LIVE: u64 = 8;

/// The living keys of a sparse range, at most.
pub(super) const LIVE_MAX: usize = 4096;

/// Removed keys that a range keeps, for views from before their removal.
const REMOVED_MAX: usize = 256;

/// The memory of all ranges together, and what a key and a range take besides their bytes.
const BYTES_MAX: usize = 2 << 20;
const KEY_BYTES: usize = 96;
const RANGE_BYTES: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct SparseRanges {
    state: Mutex<State>,
    /// Tombstones that scans have passed over.
    dead_rows: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The latest write that the ranges reflect.
    version: Version,
    /// By their first key. They do not overlap.
    spaces: BTreeMap<Space, BTreeMap<Bytes, Range>>,
    bytes: usize,
    /// Counts the uses of ranges.
    clock: u64,
}

#[derive(Debug)]
struct Range {
    /// Exclusive; `None`: the end of the space.
    end: Option<Bytes>,
    since: Version,
    /// If not, `keys` has only what was written after `since`.
    is_complete: bool,
    /// With the version that removed it, if one did.
    keys: BTreeMap<Bytes, Option<Version>>,
    removed: usize,
    bytes: usize,
    used_at: u64,
}

/// How to serve a scan.
pub(super) enum Plan {
    /// These are all keys that it can find, in its order.
    LookUp(Vec<Bytes>),
    /// Scan, and pass the keys to [`SparseRanges::complete`].
    ScanAndList,
    Scan,
}

impl SparseRanges {
    pub(super) fn plan(&self, version: Version, scan: &Scan) -> Plan {
        let state = &mut *self.lock();
        let Some(ranges) = state.spaces.get_mut(&scan.space).filter(|ranges| !ranges.is_empty()) else {
            return Plan::Scan;
        };
        let (start, end) = span(scan);
        let Some((first, range)) = ranges.range_mut::<Bytes, _>(..=&start).next_back() else {
            return Plan::Scan;
        };
        let is_inside = range.end.as_ref().is_none_or(|last| end.as_ref().is_some_and(|end| end <= last));
        if !is_inside || version < range.since || scan.is_empty() {
            return Plan::Scan;
        }
        state.clock += 1;
        range.used_at = state.clock;
        if !range.is_complete {
            return if *first == start && range.end == end { Plan::ScanAndList } else { Plan::Scan };
        }
        let listed = range.keys.range((scan.low.clone(), scan.high.clone()));
        let living = listed.filter(|(_, removed)| removed.is_none_or(|removed| removed > version));
        let mut keys: Vec<Bytes> = living.map(|(key, _)| key.clone()).collect();
        if scan.descending {
            keys.reverse();
        }
        Plan::LookUp(keys)
    }

    /// A scan has run to its end, past so many living and dead rows. If it was sparse, its range takes the place of those that it overlaps.
    pub(super) fn scanned(&self, scan: &Scan, live: usize, dead: u64) {
        if live > LIVE_MAX || dead < DEAD_MIN.max(DEAD_PER_LIVE * live as u64) {
            return;
        }
        let (start, end) = span(scan);
        let state = &mut *self.lock();
        let ranges = state.spaces.entry(scan.space).or_default();
        if ranges.get(&start).is_some_and(|range| range.end == end) {
            return;
        }
        ranges.retain(|first, range| {
            let stays = end.as_ref().is_some_and(|end| end <= first)
                || range.end.as_ref().is_some_and(|last| *last <= start);
            state.bytes -= if stays { 0 } else { range.bytes };
            stays
        });
        let bytes = RANGE_BYTES + start.len() + end.as_ref().map_or(0, Bytes::len);
        (state.bytes, state.clock) = (state.bytes + bytes, state.clock + 1);
        let (since, used_at) = (state.version, state.clock);
        ranges.insert(
            start,
            Range { end, since, is_complete: false, keys: BTreeMap::new(), removed: 0, bytes, used_at },
        );
        state.evict();
    }

    /// A scan at `version` has run to its end, and found these keys.
    pub(super) fn complete(&self, version: Version, scan: &Scan, keys: &[Bytes]) {
        let (start, end) = span(scan);
        let state = &mut *self.lock();
        let range = state.spaces.get_mut(&scan.space).and_then(|ranges| ranges.get_mut(&start));
        let Some(range) = range.filter(|it| it.end == end && !it.is_complete && it.since <= version) else {
            return;
        };
        state.bytes -= range.bytes;
        for key in keys {
            if !range.keys.contains_key(key) {
                range.set(key, None);
            }
        }
        (range.since, range.is_complete) = (version, true);
        state.bytes += range.bytes;
        state.evict();
    }

    /// This is going to be written as `version`, of which there is no view yet.
    pub(super) fn write(&self, version: Version, batch: &WriteBatch) {
        let state = &mut *self.lock();
        state.version = version;
        if state.bytes == 0 {
            return;
        }
        for (space, key, value) in &batch.changes {
            let Some(ranges) = state.spaces.get_mut(space) else { continue };
            let Some((first, range)) = ranges.range_mut::<Bytes, _>(..=key).next_back() else { continue };
            if range.end.as_ref().is_some_and(|end| key >= end) {
                continue;
            }
            state.bytes -= range.bytes;
            range.set(key, value.is_none().then_some(version));
            range.forget_removed();
            if range.keys.len() > 2 * LIVE_MAX {
                let first = first.clone();
                ranges.remove(&first);
            } else {
                state.bytes += range.bytes;
            }
        }
        state.evict();
    }

    /// Forgets all ranges.
    pub(super) fn clear(&self) {
        let mut state = self.lock();
        (state.spaces, state.bytes) = (BTreeMap::new(), 0);
    }

    pub(super) fn count_dead_rows(&self, rows: u64) {
        if rows > 0 {
            self.dead_rows.fetch_add(rows, Ordering::Relaxed);
        }
    }

    pub(super) fn dead_rows(&self) -> u64 {
        self.dead_rows.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    /// Forgets the least recently used ranges until the others fit.
    fn evict(&mut self) {
        while self.bytes > BYTES_MAX {
            let all = self
                .spaces
                .iter()
                .flat_map(|(space, ranges)| ranges.iter().map(move |(first, it)| (it, *space, first)));
            let Some((range, space, first)) = all.min_by_key(|(range, ..)| range.used_at) else { return };
            self.bytes -= range.bytes;
            let first = first.clone();
            self.spaces.entry(space).or_default().remove(&first);
        }
    }
}

impl Range {
    fn set(&mut self, key: &[u8], removed: Option<Version>) {
        self.removed += usize::from(removed.is_some());
        match self.keys.get_mut(key) {
            Some(known) => self.removed -= usize::from(std::mem::replace(known, removed).is_some()),
            None => {
                self.bytes += KEY_BYTES + key.len();
                self.keys.insert(Bytes::copy_from_slice(key), removed);
            }
        }
    }

    /// Forgets the older half of the removed keys, if there are too many. Views from before then scan.
    fn forget_removed(&mut self) {
        if !self.is_complete || self.removed <= REMOVED_MAX {
            return;
        }
        let mut versions: Vec<Version> = self.keys.values().flatten().copied().collect();
        let median = *versions.select_nth_unstable(self.removed / 2).1;
        self.since = self.since.max(median);
        self.keys.retain(|key, removed| {
            let stays = removed.is_none_or(|removed| removed > median);
            if !stays {
                (self.removed, self.bytes) = (self.removed - 1, self.bytes - KEY_BYTES - key.len());
            }
            stays
        });
    }
}

/// A scan's first key, and the first key after its last. They are copies: a bound may be a slice of a large request.
fn span(scan: &Scan) -> (Bytes, Option<Bytes>) {
    let after = |key: &Bytes| Bytes::from([key, &b"\0"[..]].concat());
    let start = match &scan.low {
        Bound::Included(key) => Bytes::copy_from_slice(key),
        Bound::Excluded(key) => after(key),
        Bound::Unbounded => Bytes::new(),
    };
    let end = match &scan.high {
        Bound::Included(key) => Some(after(key)),
        Bound::Excluded(key) => Some(Bytes::copy_from_slice(key)),
        Bound::Unbounded => None,
    };
    (start, end)
}

#[cfg(test)]
mod tests {
    use storage::{Engine, MemEngine, View};
    use types::Rng;

    use super::*;
    use crate::StateEngine;

    const ROWS: Space = Space(1);

    fn scan(view: &impl View, low: &str, high: &str, descending: bool) -> Vec<(Bytes, Bytes)> {
        let (low, high) = (Bound::Included(low.to_owned().into()), Bound::Excluded(high.to_owned().into()));
        view.scan(Scan { space: ROWS, low, high, descending }).map(Result::unwrap).collect()
    }

    #[test]
    fn scans_of_a_lock_stop_passing_its_past_holders() {
        for holders in [500, 5_000] {
            let directory = tempfile::tempdir().unwrap();
            let engine = StateEngine::open(directory.path()).unwrap();
            let hand_over = |holder: usize| {
                let mut batch = WriteBatch::default();
                batch.remove(ROWS, format!("lock/{holder}").into());
                batch.put(ROWS, format!("lock/{}", holder + 1).into(), Bytes::new());
                engine.write(batch).unwrap();
            };
            (0..holders / 2).for_each(hand_over);
            engine.persist().unwrap();
            (holders / 2..holders).for_each(hand_over);
            for holder in holders..holders + 1_000 {
                hand_over(holder);
                let expected = (format!("lock/{}", holder + 1).into(), Bytes::new());
                assert_eq!(scan(&engine.view(), "lock/", "lock0", false), [expected]);
            }
            assert_eq!(engine.dead_rows_read(), 2 * holders as u64 + 3, "only the first two scans pass them");
        }
    }

    #[test]
    fn every_view_finds_what_the_engine_in_memory_has() {
        for seed in 0..2 {
            let (directory, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(seed));
            let (engine, model) = (StateEngine::open(directory.path()).unwrap(), MemEngine::default());
            let mut views = Vec::new();
            for step in 0..300 {
                let mut batch = WriteBatch::default();
                for _ in 0..rng.below(40) {
                    let key = Bytes::from(format!("{}{}", rng.below(3), rng.below(400)));
                    batch.changes.push((ROWS, key, (rng.below(20) == 0).then(|| step.to_string().into())));
                }
                engine.write(batch.clone()).unwrap();
                model.write(batch).unwrap();
                if rng.below(100) == 0 {
                    engine.persist().unwrap();
                }
                views.push((engine.view(), model.view()));
                let age = *rng.pick(&[0, 0, 0, 1, 3, 40]).unwrap();
                let (view, expected) = &views[(views.len() - 1).saturating_sub(age)];
                let ranges =
                    [("0", "1"), ("0", "1"), ("1", "3"), ("1", "3"), ("1", "2"), ("15", "25"), ("05", "06")];
                let ((low, high), descending) = (*rng.pick(&ranges).unwrap(), rng.below(2) == 0);
                assert_eq!(
                    scan(view, low, high, descending),
                    scan(expected, low, high, descending),
                    "seed {seed} step {step}"
                );
            }
            let dead_rows_after_scan = || (scan(&engine.view(), "0", "1", false), engine.dead_rows_read()).1;
            let passed = [(); 3].map(|()| dead_rows_after_scan());
            assert_eq!(passed[1], passed[2], "seed {seed}: the range is sparse");
        }
    }
}
