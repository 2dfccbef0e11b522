//! The in-memory view of a replica's log.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view.
//!
//! ```text
//!      base      cache_first          last
//!   ────┼────────────┼─────────────────┼
//!    compacted  on disk only    also in memory          epochs of everything above base: `runs`
//! ```
//!
//! Epochs are run-length encoded, so the epoch of every slot is known without a disk read. Only the newest records are cached; older ones
//! must be read from the disk. A *position* is the total size of the records up to a slot, so the size of a range is the difference of
//! two positions. A record that is *evicted* from the cache loses its position, except for a sample of them, the *marks*.

use std::collections::VecDeque;

use types::{BrokenInvariant, Epoch, Slot, WallTime, assert_invariant, ensure_invariant};

use crate::Record;

/// Slots above `base`, which is where the log was compacted or reset to.
#[derive(Clone, Debug, Hash)]
pub struct Log {
    base: Slot,
    base_epoch: Epoch,
    last: Slot,
    /// Where each epoch begins, for slots above `base`.
    runs: VecDeque<Run>,
    cache: VecDeque<Cached>,
    /// Slot of the first cached record; one above `last` if there is none.
    cache_first: Slot,
    /// Position of the end of the slot below `cache_first`.
    cache_start: u64,
    /// Position of the end of `base`.
    base_end: u64,
    /// Positions of the ends of some evicted slots, one every `MARK_BYTES`.
    marks: VecDeque<(Slot, u64)>,
}

/// Consecutive slots whose entries have the same epoch, from `first` up to the next run.
#[derive(Clone, Copy, Debug, Hash)]
struct Run {
    first: Slot,
    epoch: Epoch,
}

#[derive(Clone, Debug, Hash)]
struct Cached {
    record: Record,
    /// Position of the end of this record.
    end: u64,
}

/// The distance between marks. For records that are no longer cached, sizes, and so compaction by size, are only this precise.
const MARK_BYTES: u64 = 64 * 1024;

impl Log {
    /// An empty log after `base`.
    pub fn new(base: Slot, base_epoch: Epoch) -> Log {
        Log {
            base,
            base_epoch,
            last: base,
            runs: VecDeque::new(),
            cache: VecDeque::new(),
            cache_first: base.next(),
            cache_start: 0,
            base_end: 0,
            marks: VecDeque::new(),
        }
    }

    /// The slot before the first one of the log.
    #[inline]
    pub fn base(&self) -> Slot {
        self.base
    }

    /// The first slot of the log, or the next to be appended if it is empty.
    #[inline]
    pub fn first(&self) -> Slot {
        self.base.next()
    }

    /// The last slot; `base` if the log is empty.
    #[inline]
    pub fn last(&self) -> Slot {
        self.last
    }

    /// The epoch of the last slot.
    #[inline]
    pub fn last_epoch(&self) -> Epoch {
        self.runs.back().map_or(self.base_epoch, |run| run.epoch)
    }

    /// The epoch of `slot`; `None` below `base` and above `last`.
    pub fn epoch_at(&self, slot: Slot) -> Option<Epoch> {
        if slot == self.base {
            return Some(self.base_epoch);
        }
        if slot < self.base || slot > self.last {
            return None;
        }
        if let Some(latest) = self.runs.back().filter(|run| run.first <= slot) {
            return Some(latest.epoch);
        }
        let run = self.runs.partition_point(|run| run.first <= slot);
        Some(self.runs[run - 1].epoch)
    }

    /// Returns the highest slot in `base..=slot` whose epoch is at most `epoch`, and its epoch. Returns `base` if there is none.
    ///
    /// If another log has `epoch` at `slot`, the two logs cannot match at any slot between the result and `slot`. This lets a rejected
    /// append skip a whole epoch at a time (Raft §5.3, last paragraphs).
    pub fn highest_at_most(&self, slot: Slot, epoch: Epoch) -> (Slot, Epoch) {
        let slot = slot.clamp(self.base, self.last);
        // `begun` counts the runs that start at or below `slot`, and `older` those among them whose epoch is at most `epoch`.
        let begun = self.runs.partition_point(|run| run.first <= slot);
        let older = self.runs.partition_point(|run| run.epoch <= epoch).min(begun);
        // The runs from index `older` on have a later epoch, so the result is the slot before them.
        let end = if older < begun { self.runs[older].first.prev() } else { slot };
        match older {
            0 => (self.base, self.base_epoch),
            _ => (end, self.runs[older - 1].epoch),
        }
    }

    /// Adds a record at the end. Its epoch must not be below the last one's.
    pub fn append(&mut self, record: Record) -> Slot {
        let (slot, epoch, last_epoch) = (self.last.next(), record.epoch, self.last_epoch());
        assert_invariant!(
            epoch >= last_epoch,
            LogEpochsOrdered,
            "appending {epoch:?} at {slot:?}, after {last_epoch:?}"
        );
        if self.runs.back().is_none_or(|run| run.epoch != record.epoch) {
            self.runs.push_back(Run { first: slot, epoch: record.epoch });
        }
        let end = self.end_position() + record.cost_bytes();
        self.cache.push_back(Cached { record, end });
        self.last = slot;
        slot
    }

    /// Removes `from` and everything above it. Only uncommitted slots are truncated, and those are always cached.
    pub fn truncate_from(&mut self, from: Slot) {
        let cached = self.cache_first;
        assert_invariant!(
            from >= cached,
            CommittedNeverTruncated,
            "truncating from {from:?}, evicted below {cached:?}"
        );
        while self.last >= from {
            self.cache.pop_back();
            self.last = self.last.prev();
        }
        while self.runs.back().is_some_and(|run| run.first > self.last) {
            self.runs.pop_back();
        }
    }

    /// Removes `upto` and everything below it.
    pub fn compact_to(&mut self, upto: Slot) {
        let Some(epoch) = self.epoch_at(upto) else { return };
        self.base_end = self.position(upto);
        self.base = upto;
        self.base_epoch = epoch;
        let begun = self.runs.partition_point(|run| run.first <= upto);
        if begun > 0 {
            // The run that contains `upto` may continue above it.
            self.runs.drain(..begun - 1);
            if upto == self.last || self.runs.get(1).is_some_and(|next| next.first == upto.next()) {
                self.runs.pop_front();
            } else {
                self.runs[0].first = upto.next();
            }
        }
        while self.cache_first <= upto && !self.cache.is_empty() {
            self.evict_first();
        }
        self.cache_first = self.cache_first.max(upto.next());
        while self.marks.front().is_some_and(|(slot, _)| *slot < upto) {
            self.marks.pop_front();
        }
    }

    /// Returns the records from `first` to `last`, limited to `bytes_max` but at least one. `None` if `first` is not cached.
    pub fn read(&self, first: Slot, last: Slot, bytes_max: u64) -> Option<Vec<Record>> {
        if first < self.cache_first || first > self.last {
            return None;
        }
        let skip = first.above(self.cache_first) as usize;
        let count = last.min(self.last).above(first.prev()) as usize;
        let start = if skip == 0 { self.cache_start } else { self.cache[skip - 1].end };
        let fits = |at: &usize| *at == skip || self.cache[*at].end - start <= bytes_max;
        let count = (skip..skip + count).take_while(fits).count();
        Some((skip..skip + count).map(|at| self.cache[at].record.clone()).collect())
    }

    /// Drops the oldest records from the cache until it holds at most `bytes_max`, but drops none above `upto`.
    pub fn evict(&mut self, upto: Slot, bytes_max: u64) {
        while self.cache_first <= upto && self.end_position() - self.cache_start > bytes_max {
            self.evict_first();
        }
    }

    /// The size of the slots above `slot`. It is exact if they are all cached, and otherwise rounded up.
    pub fn bytes_above(&self, slot: Slot) -> u64 {
        self.end_position() - self.position(slot)
    }

    /// The lowest slot to which the log can be compacted so that the remaining slots up to `upto` take at most `bytes_max`.
    pub fn lowest_within(&self, upto: Slot, bytes_max: u64) -> Slot {
        // Find the first slot that ends at or after this position: among the marks, and then in the cache.
        let floor = self.position(upto).saturating_sub(bytes_max);
        if floor <= self.base_end {
            return self.base;
        }
        let marked = self.marks.partition_point(|(_, end)| *end < floor);
        if let Some((slot, _)) = self.marks.get(marked) {
            return (*slot).min(upto);
        }
        if floor <= self.cache_start {
            return self.cache_first.prev().min(upto);
        }
        let cached = self.cache.partition_point(|cached| cached.end < floor);
        self.cache_first.plus(cached as u64).min(upto)
    }

    /// The latest timestamp of any cached record.
    pub fn latest_wall(&self) -> Option<WallTime> {
        self.cache.iter().filter_map(|cached| cached.record.wall()).max()
    }

    /// The first slot whose record is in memory.
    pub fn cache_first(&self) -> Slot {
        self.cache_first
    }

    /// Checks in constant time that the cache and the epoch runs cover the slots that they should.
    pub(crate) fn check(&self) -> Result<(), BrokenInvariant> {
        let Log { base, last, cache_first, .. } = *self;
        let cached = self.cache.len() as u64;
        ensure_invariant!(
            base <= last && last.next().above(cache_first) == cached,
            LogContiguous,
            "base {base:?}, last {last:?}, but {cached} records are cached from {cache_first:?}"
        );
        let first_run = self.runs.front().map(|run| run.first);
        ensure_invariant!(
            first_run == (last > base).then(|| self.first()),
            LogContiguous,
            "base {base:?}, last {last:?}, but the first epoch starts at {first_run:?}"
        );
        Ok(())
    }

    /// Checks that epochs never decrease along the log.
    pub(crate) fn scan(&self) -> Result<(), BrokenInvariant> {
        let epochs = || std::iter::once(self.base_epoch).chain(self.runs.iter().map(|run| run.epoch));
        ensure_invariant!(epochs().is_sorted(), LogEpochsOrdered, "epochs {:?}", Vec::from_iter(epochs()));
        Ok(())
    }

    fn evict_first(&mut self) {
        let Some(cached) = self.cache.pop_front() else { return };
        self.cache_start = cached.end;
        let marked = self.marks.back().map_or(0, |(_, end)| *end);
        if cached.end - marked >= MARK_BYTES {
            self.marks.push_back((self.cache_first, cached.end));
        }
        self.cache_first = self.cache_first.next();
    }

    fn end_position(&self) -> u64 {
        self.cache.back().map_or(self.cache_start, |cached| cached.end)
    }

    /// Position of the end of `slot`, rounded down to the nearest of `marks` if the slot is no longer cached.
    fn position(&self, slot: Slot) -> u64 {
        if slot >= self.last {
            return self.end_position();
        }
        if slot >= self.cache_first {
            return self.cache[slot.above(self.cache_first) as usize].end;
        }
        if slot.next() == self.cache_first {
            return self.cache_start;
        }
        let marked = self.marks.partition_point(|(at, _)| *at <= slot);
        match marked {
            0 => self.base_end,
            _ => self.marks[marked - 1].1.max(self.base_end),
        }
    }
}

#[cfg(test)]
mod tests;
