//! Reading the engine on disk: the layers lie over the LSM tree, and the first that knows a key wins.

use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use storage::{EngineError, RowOrTombstone, RowsAndTombstones, Scan, Space, View};

use super::layer::{Change, Layer, LayerScan, Version};
use super::row_cache::RowCache;
use super::sparse::{LIVE_MAX, Plan, SparseRanges};
use super::tree::{TreeView, living};

/// A view of a [`Buffered`](super::Buffered) engine.
#[derive(Clone)]
pub struct BufferedView {
    pub(super) version: Version,
    pub(super) fresh: Arc<Layer>,
    pub(super) sealed: Option<Arc<Layer>>,
    pub(super) base: TreeView,
    pub(super) sparse: Arc<SparseRanges>,
    pub(super) cache: Arc<RowCache>,
}

impl BufferedView {
    /// Begins a new layer, and returns the one before.
    pub(super) fn renew(&mut self, empty: Layer) -> Arc<Layer> {
        self.fresh.seal();
        std::mem::replace(&mut self.fresh, Arc::new(empty))
    }

    fn merged(&self, scan: &Scan) -> RowsAndTombstones<'_> {
        let layers = [Some(&self.fresh), self.sealed.as_ref()];
        let layers =
            layers.into_iter().flatten().map(|layer| layer.scan(self.version, scan.clone()).peekable());
        let mut layers: Vec<_> = layers.collect();
        layers.retain_mut(|layer| layer.peek().is_some());
        let (base, descending) = (self.base.scan_with_tombstones(scan.clone()), scan.descending);
        if layers.is_empty() { base } else { Box::new(Merged { layers, base: base.peekable(), descending }) }
    }
}

impl View for BufferedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(known) = self.cache.get(self.version, space, key) {
            return Ok(known);
        }
        let layers = [Some(&self.fresh), self.sealed.as_ref()];
        let change = layers.into_iter().flatten().find_map(|layer| layer.get(self.version, space, key));
        let found = change.map_or_else(|| self.base.get(space, key), Ok)?;
        // A layer that was sealed since says nothing of what was written after that.
        let is_unchanged = || !self.fresh.is_sealed() && !self.fresh.may_have(space, key);
        self.cache.insert(self.version, space, key, &found, is_unchanged);
        Ok(found)
    }

    fn prefetch(&self, space: Space, keys: &[&[u8]]) {
        self.cache.prefetch(space, keys);
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        Box::new(self.scan_with_tombstones(scan).filter_map(living))
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        let keys = match self.sparse.plan(self.version, &scan) {
            Plan::LookUp(keys) => {
                let look_up = move |key: Bytes| self.get(scan.space, &key).map(|value| (key, value));
                return Box::new(keys.into_iter().map(look_up));
            }
            Plan::ScanAndList => Some(Vec::new()),
            Plan::Scan => None,
        };
        Box::new(Counted { view: self, rows: self.merged(&scan), scan: Some(scan), keys, live: 0, dead: 0 })
    }
}

/// Counts the tombstones of a scan, and tells [`SparseRanges`] of them.
struct Counted<'a> {
    view: &'a BufferedView,
    rows: RowsAndTombstones<'a>,
    /// `None` once it has ended or failed.
    scan: Option<Scan>,
    /// The keys so far, if they are wanted.
    keys: Option<Vec<Bytes>>,
    live: usize,
    dead: u64,
}

impl Iterator for Counted<'_> {
    type Item = RowOrTombstone;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.rows.next();
        match &row {
            Some(Ok((_, None))) => self.dead += 1,
            Some(Ok((key, Some(_)))) => {
                self.live += 1;
                self.keys.take_if(|_| self.live > LIVE_MAX);
                self.keys.iter_mut().for_each(|keys| keys.push(key.clone()));
            }
            Some(Err(_)) => self.scan = None,
            None => {
                let (scan, BufferedView { sparse, version, .. }) = (self.scan.take()?, self.view);
                match &self.keys {
                    Some(keys) => sparse.complete(*version, &scan, keys),
                    None => sparse.scanned(&scan, self.live, self.dead),
                }
            }
        }
        row
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.view.sparse.count_dead_rows(self.dead);
    }
}

/// Merges the changes of layers, newest first, with the rows below them.
struct Merged<'a> {
    layers: Vec<Peekable<LayerScan>>,
    base: Peekable<RowsAndTombstones<'a>>,
    descending: bool,
}

impl Iterator for Merged<'_> {
    type Item = RowOrTombstone;

    fn next(&mut self) -> Option<Self::Item> {
        let descending = self.descending;
        let keys = self.layers.iter_mut().filter_map(|layer| layer.peek().map(|(key, _)| key));
        let Some(key) = keys.reduce(|a, b| if is_before(b, a, descending) { b } else { a }) else {
            return self.base.next();
        };
        match self.base.peek() {
            Some(Err(_)) => return self.base.next(),
            Some(Ok((base, _))) if is_before(base, key, descending) => return self.base.next(),
            Some(Ok((base, _))) if base == key => drop(self.base.next()),
            _ => {}
        }
        let key = key.clone();
        let change = self.change(&key);
        Some(Ok((key, change)))
    }
}

impl Merged<'_> {
    /// The newest change of `key`, passing over it in every layer.
    fn change(&mut self, key: &Bytes) -> Change {
        let changes = self.layers.iter_mut().filter_map(|layer| layer.next_if(|(next, _)| next == key));
        changes.reduce(|newest, _| newest)?.1
    }
}

fn is_before(a: &Bytes, b: &Bytes, descending: bool) -> bool {
    if descending { a > b } else { a < b }
}
