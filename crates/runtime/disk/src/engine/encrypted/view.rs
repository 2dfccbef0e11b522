//! Reading the encrypted tree: a view is the list of the runs that it had at some time.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use storage::{EngineError, RowOrTombstone, RowsAndTombstones, Scan, Space, View};

use super::merger::Merger;
use super::run::{Run, RunFiles};
use crate::engine::lsm_view::prefixed;
use crate::engine::tree::living;

#[derive(Clone)]
pub(in crate::engine) struct EncryptedView {
    /// Newest first.
    pub(super) runs: Arc<[Arc<Run>]>,
    pub(super) files: Arc<RunFiles>,
}

/// The rows and tombstones of a scan.
struct Rows<'a> {
    /// `None` at the end, and after an error.
    merger: Option<Merger<'a>>,
    scan: Scan,
}

impl EncryptedView {
    pub(in crate::engine) fn run_count(&self) -> usize {
        self.runs.len()
    }

    pub(in crate::engine) fn damage(&self) -> Option<&EngineError> {
        self.files.damage.get()
    }

    pub(in crate::engine) fn size_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.info.bytes).sum()
    }
}

impl View for EncryptedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let key = prefixed(space, key);
        let hash = Bloom::get_hash(&key);
        for run in self.runs.iter() {
            if let Some(row) = run.get(&key, hash)? {
                // Copied, so that a small value does not keep its block alive.
                return Ok(row.value().map(Bytes::copy_from_slice));
            }
        }
        Ok(None)
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        Box::new(self.scan_with_tombstones(scan).filter_map(living))
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        if scan.is_empty() {
            return Box::new(std::iter::empty());
        }
        let is_low = |key: &[u8]| if scan.descending { !is_above(&scan, key) } else { is_below(&scan, key) };
        match Merger::starting_at(&self.runs, &is_low, scan.descending) {
            Ok(merger) => Box::new(Rows { merger: Some(merger), scan }),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }
}

impl Iterator for Rows<'_> {
    type Item = RowOrTombstone;

    fn next(&mut self) -> Option<Self::Item> {
        let mut merger = self.merger.take()?;
        let is_beyond = if self.scan.descending { is_below } else { is_above };
        let row = match merger.next_row() {
            Ok(row) => row.filter(|row| !is_beyond(&self.scan, row.key()))?,
            Err(error) => return Some(Err(error)),
        };
        self.merger = Some(merger);
        Some(Ok((Bytes::copy_from_slice(row.space_and_key().1), row.value().map(Bytes::copy_from_slice))))
    }
}

/// Whether a key of the tree, with its space in front, is lower than all keys of a scan.
fn is_below(scan: &Scan, key: &[u8]) -> bool {
    match &scan.low {
        _ if key[0] != scan.space.0 => key[0] < scan.space.0,
        Bound::Included(low) => key[1..] < low[..],
        Bound::Excluded(low) => key[1..] <= low[..],
        Bound::Unbounded => false,
    }
}

fn is_above(scan: &Scan, key: &[u8]) -> bool {
    match &scan.high {
        _ if key[0] != scan.space.0 => key[0] > scan.space.0,
        Bound::Included(high) => key[1..] > high[..],
        Bound::Excluded(high) => key[1..] >= high[..],
        Bound::Unbounded => false,
    }
}
