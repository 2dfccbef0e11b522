//! Remembers how many keys some large ranges had, so that a page need not count all that follows it.
//!
//! etcd's response to a page has the count of the whole range. The next page has the same end, so it takes the count of what the last one
//! left. A count of another revision is corrected by the keys that history has created and deleted in between, if that is cheaper.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use storage::{EngineError, View};

use crate::layout::{REVISIONS, revision_key};
use crate::record::Change;
use crate::snapshot::Snapshot;
use crate::{EventKind, KeyRange, Revision};

/// How many counts are kept. Those of fewer keys, or of ranges with longer bounds, are not.
const COUNTS_MAX: usize = 256;
const KEYS_MIN: i64 = 256;
const BOUND_BYTES_MAX: usize = 1024;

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
        let Some((from, end)) = bounds(keys).filter(|_| count >= KEYS_MIN) else { return };
        if from.len().max(end.map_or(0, Bytes::len)) > BOUND_BYTES_MAX {
            return;
        }
        let mut counts = self.lock();
        counts.retain(|known| (&known.from, known.end.as_ref()) != (from, end));
        if counts.len() == COUNTS_MAX {
            counts.pop_front();
        }
        // Copied, because they may be slices of a large request.
        let own = |key: &Bytes| Bytes::copy_from_slice(key);
        counts.push_back(Counted { from: own(from), end: end.map(own), revision, count });
    }

    /// The longest tail of `keys` whose count is known: where it begins, and how many keys it has at `revision`.
    pub(super) fn tail<V: View>(
        &self,
        snapshot: &Snapshot<V>,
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
        let known = self.lock().iter().filter(is_usable).min_by(|a, b| a.from.cmp(&b.from)).cloned();
        let Some(known) = known else { return Ok(None) };
        Ok(known.count_at(snapshot, revision)?.map(|count| (known.from, count)))
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Counted>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counted {
    fn changes_max(&self) -> i64 {
        CHANGES_MAX.min(self.count / 2)
    }

    /// The count at another readable revision; `None` if too much has changed in between.
    fn count_at<V: View>(
        &self,
        snapshot: &Snapshot<V>,
        revision: Revision,
    ) -> Result<Option<i64>, EngineError> {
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
