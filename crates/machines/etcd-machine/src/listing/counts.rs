//! Remembers how many keys some large ranges had, so that a page need not count all that follows it.
//!
//! etcd's response to a page has the count of the whole range. The next page has the same end, so it takes the count of what the last one
//! left. A count of another revision is corrected by the keys that history has created and deleted in between, if that is cheaper.
//!
//! A page leaves the count from just after its last key, where the next one begins. So no count of an earlier listing begins sooner, and
//! among equals the nearest revision wins.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use storage::EngineError;
use types::sync::lock;

use crate::layout::{REVISIONS, revision_key};
use crate::record::Change;
use crate::snapshot::Snapshot;
use crate::{EventKind, KeyRange, Revision};

/// How many counts are kept. Those of fewer keys, or of ranges with longer bounds, are not.
const COUNTS_MAX: usize = 256;
const KEYS_MIN: i64 = 256;
const BOUND_BYTES_MAX: usize = 1024;

/// How many revisions of one range are kept, for listings that run side by side.
const REVISIONS_MAX: usize = 8;

/// The most changes that are read to correct a count. It is about one step of a long read.
const CHANGES_MAX: i64 = 16_384;

/// The newest come last.
#[derive(Debug, Default)]
pub(crate) struct Counts(Mutex<VecDeque<Counted>>);

/// So many keys existed at a revision from `from` up to `end`.
#[derive(Clone, Debug)]
struct Counted {
    from: Bytes,
    end: Option<Bytes>,
    revision: Revision,
    count: i64,
}

impl Counts {
    pub(super) fn remember(&self, keys: &KeyRange, revision: Revision, count: i64) {
        if count >= KEYS_MIN {
            self.remember_any(keys, revision, count);
        }
    }

    /// The same for any number of keys. Even a few are costly to count for every page, if many deleted ones lie among them.
    pub(super) fn remember_any(&self, keys: &KeyRange, revision: Revision, count: i64) {
        let Some((from, end)) = bounds(keys) else { return };
        if from.len().max(end.map_or(0, Bytes::len)) > BOUND_BYTES_MAX {
            return;
        }
        let mut counts = self.lock();
        let is_same = |known: &Counted| (&known.from, known.end.as_ref()) == (from, end);
        counts.retain(|known| !is_same(known) || known.revision != revision);
        if counts.iter().filter(|known| is_same(known)).count() == REVISIONS_MAX
            && let Some(oldest) = counts.iter().position(is_same)
        {
            counts.remove(oldest);
        }
        if counts.len() == COUNTS_MAX {
            counts.pop_front();
        }
        // Copied, because they may be slices of a large request.
        let own = |key: &Bytes| Bytes::copy_from_slice(key);
        counts.push_back(Counted { from: own(from), end: end.map(own), revision, count });
    }

    /// The longest tail of `keys` whose count is known: where it begins, and how many keys it has at `revision`.
    pub(super) fn tail(
        &self,
        snapshot: &Snapshot,
        keys: &KeyRange,
        revision: Revision,
    ) -> Result<Option<(Bytes, i64)>, EngineError> {
        let Some((from, end)) = bounds(keys) else { return Ok(None) };
        let is_usable = |known: &&Counted| {
            let has_history =
                snapshot.meta.compacted <= known.revision && known.revision <= snapshot.meta.revision;
            let is_near = (known.revision - revision).abs() <= known.changes_max();
            known.from >= from && known.end.as_ref() == end && has_history && is_near
        };
        let distance = |known: &Counted| (known.revision - revision).abs();
        let candidates = {
            let counts = self.lock();
            let usable = || counts.iter().filter(is_usable);
            let longest = usable().min_by_key(|known| (&known.from, distance(known)));
            // A few revisions may hold too many changes.
            let nearest = usable().min_by_key(|known| (distance(known), &known.from));
            let nearest =
                nearest.filter(|it| longest.is_some_and(|longest| distance(it) < distance(longest)));
            [longest.cloned(), nearest.cloned()]
        };
        for known in candidates.into_iter().flatten() {
            if let Some(count) = known.count_at(snapshot, revision)? {
                return Ok(Some((known.from, count)));
            }
        }
        Ok(None)
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Counted>> {
        lock(&self.0)
    }
}

impl Counted {
    fn changes_max(&self) -> i64 {
        CHANGES_MAX.min(self.count / 2)
    }

    /// The count at another readable revision; `None` if too much has changed in between.
    fn count_at(&self, snapshot: &Snapshot, revision: Revision) -> Result<Option<i64>, EngineError> {
        if revision == self.revision {
            return Ok(Some(self.count));
        }
        let end_of = |revision| revision_key(revision, u32::MAX);
        let (earlier, later) = (revision.min(self.revision), revision.max(self.revision));
        let between = (Bound::Excluded(end_of(earlier)), Bound::Included(end_of(later)));
        let mut growth = 0;
        for (row, read) in snapshot.store.scan(REVISIONS, between).zip(1..) {
            if read > self.changes_max() {
                return Ok(None);
            }
            let Change { kind, previous, key } = Change::decode(row?.1)?;
            if key >= self.from && self.end.as_ref().is_none_or(|end| key < end) {
                growth += i64::from(kind == EventKind::Put) - i64::from(previous > 0);
            }
        }
        Ok(Some(self.count + growth * (revision - self.revision).signum()))
    }
}

/// The first key and the end of a range that may have many keys.
fn bounds(keys: &KeyRange) -> Option<(&Bytes, Option<&Bytes>)> {
    match keys {
        KeyRange::Between(from, end) => Some((from, Some(end))),
        KeyRange::From(from) => Some((from, None)),
        KeyRange::Empty | KeyRange::Point(_) => None,
    }
}
