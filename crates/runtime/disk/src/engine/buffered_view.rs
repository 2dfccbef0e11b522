//! Reading the engine on disk: the layers lie over the LSM tree, and the first that knows a key wins.

use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use storage::{EngineError, RowOrTombstone, RowsAndTombstones, Scan, Space, Tally, View};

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

    fn uncached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let layers = [Some(&self.fresh), self.sealed.as_ref()];
        let change = layers.into_iter().flatten().find_map(|layer| layer.get(self.version, space, key));
        change.map_or_else(|| self.base.get(space, key), Ok)
    }

    fn layers(&self, scan: &Scan) -> Layers {
        let layers = [Some(&self.fresh), self.sealed.as_ref()];
        let layers =
            layers.into_iter().flatten().map(|layer| layer.scan(self.version, scan.clone()).peekable());
        let mut scans: Vec<_> = layers.collect();
        scans.retain_mut(|layer| layer.peek().is_some());
        Layers { scans, descending: scan.descending }
    }

    fn merged(&self, scan: &Scan) -> RowsAndTombstones<'_> {
        let (layers, base) = (self.layers(scan), self.base.scan_with_tombstones(scan.clone()));
        if layers.scans.is_empty() { base } else { Box::new(Merged { layers, base: base.peekable() }) }
    }

    fn planned(&self, plan: Plan, scan: Scan) -> RowsAndTombstones<'_> {
        let keys = match plan {
            Plan::LookUp(keys) => {
                let look_up = move |key: Bytes| self.get(scan.space, &key).map(|value| (key, value));
                return Box::new(keys.into_iter().map(look_up));
            }
            Plan::ScanAndList => Some(Vec::new()),
            Plan::Scan => None,
        };
        Box::new(Counted { view: self, rows: self.merged(&scan), scan: Some(scan), keys, live: 0, dead: 0 })
    }

    /// Counts an ascending scan without copying the rows of the tree.
    fn count_in_place(&self, scan: &Scan, rows_max: usize) -> Result<Tally, EngineError> {
        let (mut tally, mut dead) = (Tally::default(), 0);
        let mut add = |key: &[u8], is_living: bool| {
            match is_living {
                false => dead += 1,
                true if tally.rows < rows_max => tally.rows += 1,
                true => tally.next = Some(Bytes::copy_from_slice(key)),
            }
            tally.next.is_none()
        };
        let (mut changes, mut goes_on) = (self.layers(scan).peekable(), true);
        self.base.visit_keys(scan.clone(), |key, is_living| {
            while let Some((changed, change)) = changes.next_if(|(changed, _)| changed[..] <= *key) {
                goes_on = add(&changed, change.is_some());
                if !goes_on || changed == key {
                    return goes_on;
                }
            }
            goes_on = add(key, is_living);
            goes_on
        })?;
        if goes_on && changes.all(|(key, change)| add(&key, change.is_some())) {
            self.sparse.scanned(scan, tally.rows, dead);
        }
        self.sparse.count_dead_rows(dead);
        Ok(tally)
    }
}

impl View for BufferedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(known) = self.cache.get(self.version, space, key) {
            return Ok(known);
        }
        let found = self.uncached(space, key)?;
        // A layer that was sealed since says nothing of what was written after that.
        let is_unchanged = || !self.fresh.is_sealed() && !self.fresh.may_have(space, key);
        self.cache.insert(self.version, space, key, &found, is_unchanged);
        Ok(found)
    }

    fn get_uncached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.uncached(space, key)
    }

    fn count(&self, scan: Scan, rows_max: usize) -> Result<Tally, EngineError> {
        match self.sparse.plan(self.version, &scan) {
            Plan::Scan if !scan.descending => self.count_in_place(&scan, rows_max),
            plan => Tally::of(self.planned(plan, scan).filter_map(living), rows_max),
        }
    }

    fn prefetch(&self, space: Space, keys: &[&[u8]]) {
        self.cache.prefetch(space, keys);
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        Box::new(self.scan_with_tombstones(scan).filter_map(living))
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        self.planned(self.sparse.plan(self.version, &scan), scan)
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

/// The newest change of each key that the layers have.
struct Layers {
    /// The newest first.
    scans: Vec<Peekable<LayerScan>>,
    descending: bool,
}

impl Layers {
    fn next_key(&mut self) -> Option<&Bytes> {
        let descending = self.descending;
        let keys = self.scans.iter_mut().filter_map(|layer| layer.peek().map(|(key, _)| key));
        keys.reduce(|a, b| if is_before(b, a, descending) { b } else { a })
    }
}

impl Iterator for Layers {
    type Item = (Bytes, Change);

    fn next(&mut self) -> Option<(Bytes, Change)> {
        let descending = self.descending;
        let keys = self.scans.iter_mut().enumerate().filter_map(|(at, layer)| Some((at, &layer.peek()?.0)));
        let (first, _) = keys.reduce(|a, b| if is_before(b.1, a.1, descending) { b } else { a })?;
        let (key, change) = self.scans[first].next()?;
        for older in &mut self.scans[first + 1..] {
            older.next_if(|(next, _)| *next == key);
        }
        Some((key, change))
    }
}

/// Merges the changes of the layers with the rows below them.
struct Merged<'a> {
    layers: Layers,
    base: Peekable<RowsAndTombstones<'a>>,
}

impl Iterator for Merged<'_> {
    type Item = RowOrTombstone;

    fn next(&mut self) -> Option<Self::Item> {
        let descending = self.layers.descending;
        let Some(key) = self.layers.next_key() else { return self.base.next() };
        match self.base.peek() {
            Some(Err(_)) => return self.base.next(),
            Some(Ok((base, _))) if is_before(base, key, descending) => return self.base.next(),
            Some(Ok((base, _))) if base == key => drop(self.base.next()),
            _ => {}
        }
        self.layers.next().map(Ok)
    }
}

fn is_before(a: &Bytes, b: &Bytes, descending: bool) -> bool {
    if descending { a > b } else { a < b }
}
