//! Reading the LSM tree: a view is the list of the tables that the tree had at some time.
//!
//! The tree's own snapshots are not used. One keeps every table that is written while it lives, and each read through it takes a lock
//! that a merge holds while it syncs. Tables are all there is to read, because rows come by loads alone.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Slice, Table, TableId};
use storage::{EngineError, RowOrTombstone, RowsAndTombstones, Scan, Space, View};

use super::failure::{failed, is_damage};
use super::old_tables::{Held, OldTables};
use super::run_merge::RunMerge;
use super::tree::living;

/// A value of this size is most of its block.
const SHARED_BYTES_MIN: usize = 8 << 10;

/// More than the default limit of a write.
const HUGE_ROW_BYTES: u64 = 2 << 20;

/// Tables in the order of their keys, none of which reaches into another.
type Run = Vec<Arc<Held>>;

/// The LSM tree as it was.
#[derive(Clone, Default)]
pub(super) struct LsmView(Arc<Tables>);

#[derive(Default)]
struct Tables {
    /// Of two that have a key, the earlier one has its later change.
    runs: Vec<Run>,
    /// How many of them are loads that wait for a merge.
    waiting: usize,
    bytes: u64,
    /// The bytes of the loads and of the level that they are merged into.
    merge_bytes: u64,
    /// The first damage that was met. All views of a tree share it.
    damage: Arc<OnceLock<EngineError>>,
}

impl LsmView {
    /// The tree as it is now. It shares with this view the tables that both have.
    pub(super) fn renewed(&self, tree: &AnyTree, old_tables: &OldTables) -> LsmView {
        let known: BTreeMap<_, _> = self.0.runs.iter().flatten().map(|held| (held.id(), held)).collect();
        let hold = |table: &Table| match known.get(&table.id()) {
            Some(held) => Arc::clone(held),
            None => Arc::new(old_tables.hold(table.clone())),
        };
        let version = tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        LsmView(Arc::new(Tables {
            runs: runs.map(|run| run.iter().map(hold).collect()).collect(),
            waiting: version.l0().run_count(),
            bytes: version.iter_levels().map(|level| level.size()).sum(),
            merge_bytes: version.l0().size()
                + version
                    .iter_levels()
                    .skip(1)
                    .map(|level| level.size())
                    .find(|bytes| *bytes > 0)
                    .unwrap_or(0),
            damage: self.0.damage.clone(),
        }))
    }

    /// How many loads wait for a merge. Those whose keys lie apart count as one.
    pub(super) fn waiting(&self) -> usize {
        self.0.waiting
    }

    pub(super) fn tables(&self) -> usize {
        self.0.runs.iter().map(Vec::len).sum()
    }

    pub(super) fn table_ids(&self) -> Vec<TableId> {
        self.0.runs.iter().flatten().map(|table| table.id()).collect()
    }

    pub(super) fn table(&self, id: TableId) -> Option<Arc<Held>> {
        self.0.runs.iter().flatten().find(|table| table.id() == id).cloned()
    }

    pub(super) fn damage(&self) -> Option<&EngineError> {
        self.0.damage.get()
    }

    /// Passes on the error of a read, and remembers it if it is damage.
    pub(super) fn noted(&self, error: EngineError) -> EngineError {
        if is_damage(&error) {
            self.0.damage.get_or_init(|| error.clone());
        }
        error
    }

    /// What the tables take on the disk.
    pub(super) fn size_bytes(&self) -> u64 {
        self.0.bytes
    }

    /// The most that a merge of the loads writes.
    pub(super) fn merge_bytes(&self) -> u64 {
        self.0.merge_bytes
    }

    /// The rows and tombstones between two keys of the tree, ascending.
    pub(super) fn rows(
        &self,
        bounds: (Bound<Slice>, Bound<Slice>),
    ) -> impl Iterator<Item = Result<InternalValue, EngineError>> + Send + '_ {
        RunMerge::new(self.runs(bounds)).map(|row| row.map_err(|error| self.unreadable(error)))
    }

    /// See [`TreeView::visit_keys`](super::tree::TreeView::visit_keys).
    pub(super) fn visit_keys(
        &self,
        scan: Scan,
        mut visit: impl FnMut(&[u8], bool) -> bool,
    ) -> Result<(), EngineError> {
        let Some(bounds) = bounds_of(scan) else { return Ok(()) };
        for row in RunMerge::new(self.runs(bounds)) {
            let row = row.map_err(|error| self.unreadable(error))?;
            if !visit(key_of(&row)?, !row.is_tombstone()) {
                break;
            }
        }
        Ok(())
    }

    fn runs(
        &self,
        bounds: (Bound<Slice>, Bound<Slice>),
    ) -> Vec<impl DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + Send + '_> {
        let runs = self.0.runs.iter().map(|run| within(run, &bounds)).filter(|run| !run.is_empty());
        let runs = runs.map(|run| {
            let bounds = bounds.clone();
            run.iter().flat_map(move |table| Box::new(table.range(bounds.clone())))
        });
        runs.collect()
    }

    fn unreadable(&self, error: lsm_tree::Error) -> EngineError {
        self.noted(failed("read")(error))
    }
}

impl View for LsmView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let key = prefixed(space, key);
        let hash = Bloom::get_hash(&key);
        for run in &self.0.runs {
            if let Some(table) = starting_at(run, &key).first()
                && *table.metadata.key_range.min() <= key
                && let Some(row) = look_up(table, &key, hash).map_err(|error| self.unreadable(error))?
            {
                return Ok(value_of(&row));
            }
        }
        Ok(None)
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        Box::new(self.scan_with_tombstones(scan).filter_map(living))
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        let descending = scan.descending;
        let Some(bounds) = bounds_of(scan) else { return Box::new(std::iter::empty()) };
        if descending {
            let rows = MvccStream::new(Merger::new(self.runs(bounds))).rev();
            return Box::new(rows.map(|row| pair(&row.map_err(|error| self.unreadable(error))?)));
        }
        Box::new(self.rows(bounds).map(|row| pair(&row?)))
    }
}

/// The Bloom filter of a few keys is often wrong, and the block of a huge row is too large for the cache. So a table of such rows is
/// read once, and then asked only for the keys that it has.
fn look_up(table: &Held, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
    if table.metadata.file_size >= table.metadata.item_count * HUGE_ROW_BYTES {
        let hashes = match table.key_hashes.get() {
            Some(hashes) => hashes,
            None => {
                let hashes = table.iter().map(|row| Ok(Bloom::get_hash(&row?.key.user_key)));
                let hashes = hashes.collect::<lsm_tree::Result<_>>()?;
                table.key_hashes.get_or_init(|| hashes)
            }
        };
        if !hashes.contains(&hash) {
            return Ok(None);
        }
    }
    table.get(key, SeqNo::MAX, hash)
}

/// A scan's bounds as keys of the tree; `None` if it is empty.
fn bounds_of(scan: Scan) -> Option<(Bound<Slice>, Bound<Slice>)> {
    if scan.is_empty() {
        return None;
    }
    let space = scan.space;
    let bound = |bound: Bound<Bytes>| bound.map(|key| prefixed(space, &key));
    let low = match scan.low {
        Bound::Unbounded => Bound::Included(prefixed(space, &[])),
        low => bound(low),
    };
    let high = match (scan.high, space.0.checked_add(1)) {
        (Bound::Unbounded, Some(next)) => Bound::Excluded(prefixed(Space(next), &[])),
        (high, _) => bound(high),
    };
    Some((low, high))
}

/// A key of the tree: its space's number, and then the key.
pub(super) fn prefixed(space: Space, key: &[u8]) -> Slice {
    let mut short = [0; 128];
    match short.get_mut(1..=key.len()) {
        Some(rest) => {
            rest.copy_from_slice(key);
            short[0] = space.0;
            Slice::from(&short[..=key.len()])
        }
        None => Slice::from([&[space.0], key].concat()),
    }
}

/// Without the tables that end before `key`.
fn starting_at<'a>(run: &'a [Arc<Held>], key: &Slice) -> &'a [Arc<Held>] {
    &run[run.partition_point(|table| table.metadata.key_range.max() < key)..]
}

/// The tables that may have keys between two bounds.
fn within<'a>(mut run: &'a [Arc<Held>], (low, high): &(Bound<Slice>, Bound<Slice>)) -> &'a [Arc<Held>] {
    if let Bound::Included(low) | Bound::Excluded(low) = low {
        run = starting_at(run, low);
    }
    if let Bound::Included(high) | Bound::Excluded(high) = high {
        run = &run[..run.partition_point(|table| table.metadata.key_range.min() <= high)];
    }
    run
}

fn pair(row: &InternalValue) -> RowOrTombstone {
    Ok((Bytes::copy_from_slice(key_of(row)?), value_of(row)))
}

#[inline]
fn key_of(row: &InternalValue) -> Result<&[u8], EngineError> {
    let no_space = || EngineError { operation: "read", reason: "a key without its space".into() };
    row.key.user_key.get(1..).ok_or_else(no_space)
}

/// A small value is copied, so that it does not keep a block of the tree's cache alive.
fn value_of(row: &InternalValue) -> Option<Bytes> {
    (!row.is_tombstone()).then(|| match row.value.len() {
        SHARED_BYTES_MIN.. => Bytes::from_owner(row.value.clone()),
        _ => Bytes::copy_from_slice(&row.value),
    })
}

#[cfg(test)]
mod tests {
    use storage::WriteBatch;

    use super::*;
    use crate::engine::layer::Layer;
    use crate::engine::lsm::Lsm;

    #[test]
    fn missing_keys_beside_a_huge_value_do_not_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let space = Space(1);
        let lsm = Lsm::open(directory.path()).unwrap();
        let layer = Layer::default();
        let mut batch = WriteBatch::default();
        batch.remove(space, Bytes::from("a"));
        batch.put(space, Bytes::from("z"), vec![7; 60 << 20].into());
        layer.write(1, batch);
        lsm.load(&layer).unwrap();
        let view = lsm.view();
        assert_eq!(view.get(space, b"z").unwrap().unwrap().len(), 60 << 20);

        // From now on, any read of the table fails.
        std::fs::write(lsm.path().join("tables").join(view.table_ids()[0].to_string()), "").unwrap();
        for number in 0..20_000 {
            assert_eq!(view.get(space, format!("m{number}").as_bytes()).unwrap(), None);
        }
        assert!(view.get(space, b"z").is_err());
    }
}
