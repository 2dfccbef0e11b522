//! Finds the changes of some keys in history without reading everybody else's.
//!
//! Watchers often lag together: all clients of a restarted member resume at once. The first to pass a stretch of `REVISIONS` reads it
//! into a *segment*, sorted by key, and the others look their keys up there. History never changes, so a segment stays valid.
//!
//! A segment that is evicted leaves its lowest and its highest key. A large deletion is in key order, so those alone let other watchers
//! skip it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use storage::EngineError;
use types::sync::lock;

use super::WatchedRange;
use crate::Revision;
use crate::layout::{REVISIONS, parse_revision_key, revision_key};
use crate::record::Change;
use crate::snapshot::Snapshot;

/// A segment ends with the change that brings it to this size.
const SEGMENT_BYTES: usize = 512 << 10;

/// What a change takes in a segment besides its key.
const CHANGE_BYTES: usize = 80;

/// A shorter segment, as at the end of history, is read again each time.
const KEPT_CHANGES_MIN: usize = 256;

/// The memory for segments, unless [`HistoryIndex::set_bytes_max`] is called.
const BYTES_MAX: usize = 16 << 20;

/// How many segments are remembered, evicted ones included.
const SUMMARIES_MAX: usize = 4096;

/// What a look at a remembered segment costs, in changes read from the engine.
const LOOKUP_COST: usize = 16;

/// A revision, and the number of one of its changes.
pub(super) type Position = (Revision, u32);

/// See the module's description.
#[derive(Debug)]
pub(crate) struct HistoryIndex(Mutex<Segments>);

#[derive(Debug, Default)]
struct Segments {
    /// By their first position. They do not overlap.
    summaries: BTreeMap<Position, Summary>,
    /// The first positions and sizes of those that are not evicted, the oldest first.
    loaded: VecDeque<(Position, usize)>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Summary {
    end: Position,
    lowest: Bytes,
    highest: Bytes,
    segment: Option<Arc<Segment>>,
}

#[derive(Debug, Default)]
struct Segment {
    /// In the order of history.
    changes: Vec<(Position, Change)>,
    /// Their places, in the order of keys.
    by_key: Vec<u32>,
    /// The first position that it does not cover.
    end: Position,
    bytes: usize,
}

/// The wanted changes of one segment.
pub(super) struct Matches {
    segment: Arc<Segment>,
    /// Places in the segment, ascending, each with whether the previous pair is wanted.
    places: Vec<(u32, bool)>,
    /// Where to go on.
    pub end: Position,
    /// The work that it took, in changes read from the engine.
    pub cost: usize,
}

impl Default for HistoryIndex {
    fn default() -> HistoryIndex {
        HistoryIndex(Mutex::new(Segments { bytes_max: BYTES_MAX, ..Segments::default() }))
    }
}

impl HistoryIndex {
    /// The changes of `ranges` from `at` on, as far as one segment goes. `at` must be readable in `snapshot`.
    pub(super) fn matches(
        &self,
        snapshot: &Snapshot,
        at: Position,
        ranges: &[WatchedRange],
    ) -> Result<Matches, EngineError> {
        // Held while a segment is read, so that those who want the same one wait for it.
        let mut segments = self.lock();
        let mut start = at;
        if let Some((first, summary)) =
            segments.summaries.range(..=at).next_back().filter(|(_, it)| at < it.end)
        {
            if let Some(segment) = summary.segment.clone() {
                drop(segments);
                return Ok(Matches::of(segment, at, ranges, LOOKUP_COST));
            }
            if !ranges.iter().any(|range| range.keys.overlaps(&summary.lowest, &summary.highest)) {
                let end = summary.end;
                return Ok(Matches { segment: Arc::default(), places: Vec::new(), end, cost: LOOKUP_COST });
            }
            let first = *first;
            segments.summaries.remove(&first);
            start = first.max((snapshot.meta.compacted, 0));
        }
        let next = segments.summaries.range(start..).next().map(|(first, _)| *first);
        let segment = Arc::new(Segment::read(snapshot, start, next)?);
        segments.insert(start, &segment);
        drop(segments);
        let cost = segment.changes.len();
        Ok(Matches::of(segment, at, ranges, cost))
    }

    /// Forgets the segments that begin at or below a revision, unless a reader is at work.
    pub(crate) fn forget_upto(&self, revision: Revision) {
        if let Ok(mut segments) = self.0.try_lock() {
            segments.forget_below((revision.saturating_add(1), 0));
        }
    }

    pub(crate) fn clear(&self) {
        self.lock().forget_below((Revision::MAX, u32::MAX));
    }

    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        let mut segments = self.lock();
        segments.bytes_max = bytes;
        segments.evict();
    }

    fn lock(&self) -> MutexGuard<'_, Segments> {
        lock(&self.0)
    }
}

impl Segments {
    fn insert(&mut self, start: Position, segment: &Arc<Segment>) {
        let (Some(first), Some(last)) = (segment.by_key.first(), segment.by_key.last()) else { return };
        if segment.changes.len() < KEPT_CHANGES_MIN && segment.bytes < SEGMENT_BYTES {
            return;
        }
        let (lowest, highest) =
            (Bytes::copy_from_slice(segment.key(*first)), Bytes::copy_from_slice(segment.key(*last)));
        self.summaries
            .insert(start, Summary { end: segment.end, lowest, highest, segment: Some(segment.clone()) });
        self.loaded.push_back((start, segment.bytes));
        self.bytes += segment.bytes;
        self.evict();
        if self.summaries.len() > SUMMARIES_MAX
            && let Some(second) = self.summaries.keys().nth(1).copied()
        {
            self.forget_below(second);
        }
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((start, bytes)) = self.loaded.pop_front()
        {
            self.bytes -= bytes;
            self.summaries.entry(start).and_modify(|summary| summary.segment = None);
        }
    }

    fn forget_below(&mut self, position: Position) {
        self.summaries = self.summaries.split_off(&position);
        self.loaded.retain(|(start, _)| *start >= position);
        self.bytes = self.loaded.iter().map(|(_, bytes)| bytes).sum();
    }
}

impl Segment {
    /// Reads from `start` on, and not as far as `next`, where another segment begins.
    fn read(snapshot: &Snapshot, start: Position, next: Option<Position>) -> Result<Segment, EngineError> {
        let present = (snapshot.meta.revision.saturating_add(1), 0);
        let mut segment =
            Segment { end: next.map_or(present, |next| next.min(present)), ..Segment::default() };
        let row = |(revision, sub)| revision_key(revision, sub);
        let bounds = (Bound::Included(row(start)), Bound::Excluded(row(segment.end)));
        for row in snapshot.store.scan(REVISIONS, bounds) {
            let (row, change) = row?;
            let position = parse_revision_key(&row)?;
            if segment.bytes >= SEGMENT_BYTES {
                segment.end = position;
                break;
            }
            let change = Change::decode(change)?;
            segment.bytes += CHANGE_BYTES + change.key.len();
            segment.changes.push((position, change));
        }
        let mut by_key: Vec<u32> = (0..segment.changes.len() as u32).collect();
        by_key.sort_unstable_by_key(|place| segment.key(*place));
        Ok(Segment { by_key, ..segment })
    }

    fn key(&self, place: u32) -> &[u8] {
        &self.changes[place as usize].1.key
    }
}

impl Matches {
    fn of(segment: Arc<Segment>, at: Position, ranges: &[WatchedRange], cost: usize) -> Matches {
        let first = segment.changes.partition_point(|(position, _)| *position < at) as u32;
        let mut places = Vec::new();
        for WatchedRange { keys, prev_kv } in ranges {
            let Some(start) = keys.start() else { continue };
            let rest = &segment.by_key[segment.by_key.partition_point(|place| segment.key(*place) < start)..];
            let inside = &rest[..rest.partition_point(|place| keys.contains(segment.key(*place)))];
            places.extend(inside.iter().filter(|place| **place >= first).map(|place| (*place, *prev_kv)));
            // Ranges may overlap, and there may be thousands.
            if places.len() > 2 * segment.changes.len() {
                sort_and_merge(&mut places);
            }
        }
        sort_and_merge(&mut places);
        Matches { places, end: segment.end, segment, cost }
    }

    /// Each change with its revision, and whether the previous pair is wanted.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Revision, &Change, bool)> {
        self.places.iter().map(|(place, prev_kv)| {
            let ((revision, _), change) = &self.segment.changes[*place as usize];
            (*revision, change, *prev_kv)
        })
    }
}

/// Leaves each place once, with the previous pair if any range wants it.
fn sort_and_merge(places: &mut Vec<(u32, bool)>) {
    places.sort_unstable_by_key(|(place, prev_kv)| (*place, !*prev_kv));
    places.dedup_by_key(|(place, _)| *place);
}
