//! Reads pairs as they were at an earlier revision.
//!
//! A key's pair in `LATEST` is what it held then if it is old enough; otherwise one of its pairs in `VERSIONS` may be. The cost of a key
//! does not grow with the number of its versions: a long run of them is skipped by a seek.
//!
//! `VERSIONS` is scanned only to find the keys that have been deleted since. History names those too, which is shorter for a recent
//! revision, as in a listing in pages. So each time that the versions passed have doubled, half as much history is tried.
//!
//! **Invariant** `NoLookAhead`: neither space is read further than one row beyond the key that is visited. Either may be all tombstones,
//! after a deletion or a compaction, and a page must not pay for those that follow it.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;
use storage::{EngineError, RowOrTombstone, RowsAndTombstones};

use super::latest;
use crate::layout::{
    LATEST, REVISIONS, VERSIONS, parse_version_key, revision_key, undecodable, version_bounds,
    version_bounds_since, version_key,
};
use crate::record::{Change, OldPair, Pair};
use crate::store::Store;
use crate::{EventKind, KeyRange, Revision};

/// Versions that are passed over one by one before a seek is cheaper.
const SKIPPED_MAX: usize = 32;

/// The changes that are read in the first and in the last try of history.
const CHANGES_MIN: usize = 64;
const CHANGES_MAX: usize = 4096;

/// Finds the pairs that a series of puts wrote: each is still the latest, or was replaced since.
///
/// Neighbours in history have mostly shared that fate, so each is looked for first where the last one was.
#[derive(Default)]
pub(crate) struct WrittenPairs {
    was_replaced: bool,
}

impl WrittenPairs {
    pub(crate) fn find(
        &mut self,
        store: &Store,
        key: &[u8],
        revision: Revision,
    ) -> Result<Pair, EngineError> {
        for is_replaced in [self.was_replaced, !self.was_replaced] {
            let pair = match is_replaced {
                true => version(store, key, revision)?,
                false => store.get_uncached(LATEST, key)?.map(Pair::decode).transpose()?,
            };
            if let Some(pair) = pair.filter(|pair| pair.mod_revision == revision) {
                self.was_replaced = is_replaced;
                return Ok(pair);
            }
        }
        Err(undecodable("history of a key"))
    }
}

/// The pair that a put wrote, if it is known to be replaced or deleted.
pub(crate) fn replaced(store: &Store, key: &[u8], modified: Revision) -> Result<Pair, EngineError> {
    version(store, key, modified)?.ok_or_else(|| undecodable("history of a key"))
}

fn version(store: &Store, key: &[u8], modified: Revision) -> Result<Option<Pair>, EngineError> {
    let row = store.get_uncached(VERSIONS, &version_key(key, modified))?;
    row.map(|row| Ok(OldPair::decode(row)?.pair)).transpose()
}

/// See [`visit_at`](super::visit_at).
pub(super) fn visit_past(
    store: &Store,
    keys: &KeyRange,
    (revision, current): (Revision, Revision),
    visit: &mut Visit<'_>,
) -> Result<(), EngineError> {
    if let KeyRange::Point(key) = keys {
        return visit(key.clone(), pair_at(store, key, revision)?).map(drop);
    }
    let (Some(latest_bounds), Some(bounds)) = (keys.bounds(), version_bounds(keys)) else { return Ok(()) };
    let mut latest = store.scan_with_tombstones(LATEST, latest_bounds);
    let rows = store.scan_with_tombstones(VERSIONS, bounds.clone()).peekable();
    let mut versions = Versions { store, high: bounds.1, rows, revision, passed: 0 };
    let mut changes_max = CHANGES_MIN;
    let (mut next_latest, mut next_old) = (latest.next().transpose()?, versions.peek_key()?);
    loop {
        let next_keys = next_latest.iter().map(|(key, _)| key).chain(&next_old);
        let Some(key) = next_keys.min().cloned() else { return Ok(()) };
        if changes_max <= CHANGES_MAX.min(versions.passed / 2) {
            if let Some(mut deleted) = recently_deleted(store, keys, (revision, current), changes_max)? {
                let rest = next_latest.into_iter().map(Ok).chain(latest);
                return visit_recent(store, rest, deleted.split_off(&key), revision, visit);
            }
            changes_max *= 2;
        }
        let mut found = Found::default();
        if let Some((_, row)) = next_latest.take_if(|(next, _)| *next == key) {
            found.has_row = row.is_some();
            found.pair = row.map(Pair::decode).transpose()?.filter(|pair| pair.mod_revision <= revision);
            next_latest = latest.next().transpose()?;
        }
        if next_old.as_ref() == Some(&key) {
            versions.pass(&key, &mut found)?;
            next_old = versions.peek_key()?;
        }
        if found.has_row && !visit(key, found.pair)? {
            return Ok(());
        }
    }
}

type Visit<'a> = dyn FnMut(Bytes, Option<Pair>) -> Result<bool, EngineError> + 'a;

/// The keys of a range that were deleted after `revision`; `None` if more than `changes_max` changes have followed it.
fn recently_deleted(
    store: &Store,
    keys: &KeyRange,
    (revision, current): (Revision, Revision),
    changes_max: usize,
) -> Result<Option<BTreeSet<Bytes>>, EngineError> {
    if current - revision > changes_max as i64 {
        return Ok(None);
    }
    let mut deleted = BTreeSet::new();
    let later = (Bound::Excluded(revision_key(revision, u32::MAX)), Bound::Unbounded);
    for (read, row) in store.scan(REVISIONS, later).enumerate() {
        if read == changes_max {
            return Ok(None);
        }
        let Change { kind, key, .. } = Change::decode(row?.1)?;
        if kind == EventKind::Delete && keys.contains(&key) {
            deleted.insert(key);
        }
    }
    Ok(Some(deleted))
}

/// Merges a scan of `LATEST` with the keys that were deleted after `revision`.
fn visit_recent(
    store: &Store,
    latest: impl Iterator<Item = RowOrTombstone>,
    deleted: BTreeSet<Bytes>,
    revision: Revision,
    visit: &mut Visit<'_>,
) -> Result<(), EngineError> {
    let mut deleted = deleted.into_iter().peekable();
    let mut visit_key = |key: Bytes, row: Option<Bytes>| {
        let pair = match row.map(Pair::decode).transpose()?.filter(|pair| pair.mod_revision <= revision) {
            Some(pair) => Some(pair),
            None => old_pair_at(store, &key, revision)?,
        };
        visit(key, pair)
    };
    for row in latest {
        let (key, row) = row?;
        while let Some(earlier) = deleted.next_if(|deleted| *deleted < key) {
            if !visit_key(earlier, None)? {
                return Ok(());
            }
        }
        if (deleted.next_if_eq(&key).is_some() || row.is_some()) && !visit_key(key, row)? {
            return Ok(());
        }
    }
    for key in deleted {
        if !visit_key(key, None)? {
            break;
        }
    }
    Ok(())
}

/// What the two spaces hold of one key.
#[derive(Default)]
struct Found {
    /// If not, there are only tombstones. Those differ between replicas, so the key is not visited.
    has_row: bool,
    /// Its pair at the revision.
    pair: Option<Pair>,
}

fn pair_at(store: &Store, key: &[u8], revision: Revision) -> Result<Option<Pair>, EngineError> {
    if let Some(pair) = latest(store, key)?.filter(|pair| pair.mod_revision <= revision) {
        return Ok(Some(pair));
    }
    old_pair_at(store, key, revision)
}

fn old_pair_at(store: &Store, key: &[u8], revision: Revision) -> Result<Option<Pair>, EngineError> {
    let newest = store.scan(VERSIONS, version_bounds_since(key, revision)).next().transpose()?;
    visible(newest.map(|(_, value)| value), revision)
}

/// The pair in a key's newest row of `VERSIONS` that is not newer than `revision`, unless it was gone by then.
fn visible(newest: Option<Bytes>, revision: Revision) -> Result<Option<Pair>, EngineError> {
    Ok(newest.map(OldPair::decode).transpose()?.filter(|old| old.superseded > revision).map(|old| old.pair))
}

/// Goes through `VERSIONS` key by key.
struct Versions<'s> {
    store: &'s Store,
    rows: Peekable<RowsAndTombstones<'s>>,
    high: Bound<Bytes>,
    revision: Revision,
    /// Rows and tombstones so far.
    passed: usize,
}

impl Versions<'_> {
    /// The key of the next row or tombstone.
    fn peek_key(&mut self) -> Result<Option<Bytes>, EngineError> {
        match self.rows.peek() {
            None => Ok(None),
            Some(Ok((row, _))) => Ok(Some(parse_version_key(row)?.0)),
            Some(Err(error)) => Err(error.clone()),
        }
    }

    /// Passes the rows of `key`, and looks for its pair among them unless that is known.
    fn pass(&mut self, key: &Bytes, found: &mut Found) -> Result<(), EngineError> {
        let end = version_key(key, 0);
        if found.pair.is_none() {
            found.has_row |= matches!(self.rows.peek(), Some(Ok((_, Some(_)))));
            self.skip_to(version_key(key, self.revision));
            let newest = std::iter::from_fn(|| self.next_below(&end)).find_map(|(_, value)| value);
            found.has_row |= newest.is_some();
            found.pair = visible(newest, self.revision)?;
        }
        self.skip_to(end);
        Ok(())
    }

    /// An error is left for the next call of `peek_key`, which [`visit_past`] makes before it visits this key.
    fn next_below(&mut self, end: &Bytes) -> Option<(Bytes, Option<Bytes>)> {
        let row = self.rows.next_if(|row| row.as_ref().is_ok_and(|(key, _)| key < end))?;
        self.passed += 1;
        row.ok()
    }

    fn skip_to(&mut self, row: Bytes) {
        if (0..SKIPPED_MAX).all(|_| self.next_below(&row).is_some()) {
            let bounds = (Bound::Included(row), self.high.clone());
            self.rows = self.store.scan_with_tombstones(VERSIONS, bounds).peekable();
        }
    }
}
