//! Recent writes in memory, in versions.
//!
//! One thread writes, any number read. A reader sees the rows as they were at its *version*, so that a view is a number
//! and nothing is copied for it. Rows are never removed: a layer as a whole is dropped once its rows are elsewhere.
//!
//! Rows are put in order when somebody looks for one. Most are history, which nobody does before they are loaded.

use std::borrow::Borrow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard};

use bytes::Bytes;
use storage::{Scan, Space, WriteBatch};
use types::sync::IgnorePoison;

use super::filter::Filter;
use super::prefetch::{ROWS_AT_ONCE, prefetch};
use super::row_key::RowKey;
use super::row_memory::RowMemory;

/// The number of a batch: a view at a version sees it and all before it.
pub(super) type Version = u64;

/// A key's new value, or `None` where it was removed.
pub(super) type Change = Option<Bytes>;

/// What a row takes in memory besides its key and value, about.
const ROW_BYTES: u64 = 128;

/// The first and the last number of rows that a scan reads under one lock.
const PAGE_ROWS: (usize, usize) = (16, 1024);

/// Rows that are put in order under one lock: writers wait meanwhile.
const SORTED_AT_ONCE: usize = 1024;

#[derive(Debug)]
pub(super) struct Layer {
    /// The keys of some spaces.
    keys: Filter,
    /// Which spaces these are, as bits: those where somebody looked for a key while the layer was filled last. In others there is history,
    /// which is written much and looked up little.
    filtered: u64,
    /// Where somebody has looked for a key since.
    wanted: AtomicU64,
    is_sealed: AtomicBool,
    rows: RwLock<Rows>,
}

#[derive(Debug, Default)]
struct Rows {
    spaces: BTreeMap<Space, SpaceRows>,
    memory: RowMemory,
    count: u64,
    /// Of keys and values.
    data_bytes: u64,
}

impl Rows {
    fn memory_bytes(&self) -> u64 {
        self.data_bytes + self.count * ROW_BYTES
    }
}

#[derive(Debug, Default)]
struct SpaceRows {
    sorted: BTreeMap<RowKey, Versions>,
    /// What was written since somebody last looked, in order of versions.
    unsorted: VecDeque<(RowKey, (Version, Change))>,
}

/// What a key was changed to, in ascending order of versions.
#[derive(Debug)]
enum Versions {
    One((Version, Change)),
    Many(Vec<(Version, Change)>),
}

fn bit(Space(space): Space) -> u64 {
    1 << (space % 64)
}

impl Default for Layer {
    fn default() -> Layer {
        let (keys, is_sealed, rows) = Default::default();
        Layer { keys, filtered: u64::MAX, wanted: AtomicU64::new(0), is_sealed, rows }
    }
}

impl Layer {
    /// This batch is going to be added: [`may_have`](Layer::may_have) says so from now on.
    pub(super) fn announce(&self, batch: &WriteBatch) {
        let filtered = batch.changes.iter().filter(|(space, ..)| self.filtered & bit(*space) != 0);
        filtered.for_each(|(space, key, _)| self.keys.insert(*space, key));
    }

    /// Nothing is added any more.
    pub(super) fn seal(&self) {
        self.is_sealed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.is_sealed.load(Ordering::Relaxed)
    }

    /// Whether there is, or is going to be, a change of this key. Mostly right if it says yes, always if it says no.
    pub(super) fn may_have(&self, space: Space, key: &[u8]) -> bool {
        if self.wanted.load(Ordering::Relaxed) & bit(space) == 0 {
            self.wanted.fetch_or(bit(space), Ordering::Relaxed);
        }
        self.filtered & bit(space) == 0 || self.keys.may_have(space, key)
    }

    /// Adds an announced batch; `version` is higher than of any before it. Returns what the layer takes in memory now.
    pub(super) fn write(&self, version: Version, batch: WriteBatch) -> u64 {
        let mut rows = self.rows.write().ignore_poison();
        let Rows { spaces, memory, count, data_bytes } = &mut *rows;
        *count += batch.changes.len() as u64;
        for (space, key, change) in batch.changes {
            *data_bytes += (key.len() + change.as_ref().map_or(0, Bytes::len)) as u64;
            let (key, change) = (RowKey::of(key, memory), change.map(|value| memory.keep(value)));
            spaces.entry(space).or_default().unsorted.push_back((key, (version, change)));
        }
        rows.memory_bytes()
    }

    /// The layer without its rows, to be filled again.
    pub(super) fn emptied(mut self) -> Layer {
        let rows = self.rows.get_mut().ignore_poison();
        for SpaceRows { sorted, unsorted } in rows.spaces.values_mut() {
            sorted.clear();
            unsorted.clear();
        }
        rows.memory.start_over();
        (rows.count, rows.data_bytes) = (0, 0);
        self.keys.clear();
        self.filtered = std::mem::take(self.wanted.get_mut());
        *self.is_sealed.get_mut() = false;
        self
    }

    /// Frees the memory that it has kept from an earlier filling.
    pub(super) fn shrink(&self) {
        let mut rows = self.rows.write().ignore_poison();
        rows.memory.shrink();
        rows.spaces.values_mut().for_each(|space| space.unsorted.shrink_to_fit());
    }

    /// What the key was changed to, if it was.
    pub(super) fn get(&self, version: Version, space: Space, key: &[u8]) -> Option<Change> {
        if !self.may_have(space, key) {
            return None;
        }
        self.read_sorted(space).spaces.get(&space)?.sorted.get(key)?.at(version).cloned()
    }

    /// Calls `take` with the latest change of every key, ascending by space and key. It may take long: nothing is locked meanwhile.
    pub(super) fn visit<E>(
        &self,
        mut take: impl FnMut(Space, &[u8], &Change) -> Result<(), E>,
    ) -> Result<(), E> {
        let spaces: Vec<Space> = self.read().spaces.keys().copied().collect();
        for space in spaces {
            let rows = self.read().spaces.get(&space).map(SpaceRows::to_vec).unwrap_or_default();
            for places in latest_in_order(&rows).chunks(ROWS_AT_ONCE) {
                let next = || places.iter().map(|at| &rows[*at]);
                prefetch(next().map(|(key, _)| key.borrow()));
                prefetch(next().filter_map(|(_, change)| change.as_deref()));
                next().try_for_each(|(key, change)| take(space, key.borrow(), change))?;
            }
        }
        Ok(())
    }

    /// The changes in a range, lazily.
    pub(super) fn scan(self: &Arc<Layer>, version: Version, scan: Scan) -> LayerScan {
        let layer = self.clone();
        LayerScan { layer, version, scan: Some(scan), page: VecDeque::new(), page_rows: PAGE_ROWS.0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.read().count == 0
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.read().memory_bytes()
    }

    /// Its keys and values alone: about what a load of it adds to the disk.
    pub(super) fn data_bytes(&self) -> u64 {
        self.read().data_bytes
    }

    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.rows.read().ignore_poison()
    }

    /// What is written meanwhile may be unsorted again, but has a higher version than whoever reads.
    fn read_sorted(&self, space: Space) -> RwLockReadGuard<'_, Rows> {
        loop {
            let rows = self.read();
            if rows.spaces.get(&space).is_none_or(|rows| rows.unsorted.is_empty()) {
                return rows;
            }
            drop(rows);
            let mut rows = self.rows.write().ignore_poison();
            rows.spaces.entry(space).or_default().sort_some();
        }
    }
}

/// The place of each key's last row, in ascending order of keys.
///
/// Keys are large, and begin alike: what is compared first are eight bytes of each after that, side by side.
fn latest_in_order(rows: &[(RowKey, Change)]) -> Vec<usize> {
    let keys = || rows.iter().map(|(key, _)| Borrow::<[u8]>::borrow(key));
    let Some(first) = keys().next() else { return Vec::new() };
    let alike = keys().fold(first.len(), |alike, key| {
        first[..alike].iter().zip(key).take_while(|(ours, theirs)| ours == theirs).count()
    });
    let mut places: Vec<(u64, usize)> = keys().map(|key| eight_bytes(&key[alike..])).zip(0..).collect();
    places.sort_unstable_by(|a, b| {
        a.0.cmp(&b.0).then_with(|| rows[a.1].0.cmp(&rows[b.1].0)).then_with(|| a.1.cmp(&b.1))
    });
    let of_one_key = places.chunk_by(|a, b| a.0 == b.0 && rows[a.1].0 == rows[b.1].0);
    of_one_key.filter_map(<[_]>::last).map(|(_, place)| *place).collect()
}

/// The first ones, as a number that sorts as they do.
fn eight_bytes(of: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    bytes.iter_mut().zip(of).for_each(|(byte, from)| *byte = *from);
    u64::from_be_bytes(bytes)
}

impl SpaceRows {
    /// Every change that may be the latest of its key, in order of versions.
    fn to_vec(&self) -> Vec<(RowKey, Change)> {
        let sorted = self.sorted.iter().filter_map(|(key, versions)| Some((key, versions.at(Version::MAX)?)));
        let unsorted = self.unsorted.iter().map(|(key, (_, change))| (key, change));
        sorted.chain(unsorted).map(|(key, change)| (key.clone(), change.clone())).collect()
    }

    fn sort_some(&mut self) {
        for (key, (version, change)) in self.unsorted.drain(..self.unsorted.len().min(SORTED_AT_ONCE)) {
            match self.sorted.entry(key) {
                Entry::Occupied(mut versions) => versions.get_mut().push(version, change),
                Entry::Vacant(place) => drop(place.insert(Versions::One((version, change)))),
            }
        }
    }
}

impl Versions {
    fn push(&mut self, version: Version, change: Change) {
        match self {
            Versions::One(last) if last.0 == version => last.1 = change,
            Versions::One(last) => *self = Versions::Many(vec![std::mem::take(last), (version, change)]),
            Versions::Many(all) => match all.last_mut() {
                Some(last) if last.0 == version => last.1 = change,
                _ => all.push((version, change)),
            },
        }
    }

    fn at(&self, version: Version) -> Option<&Change> {
        match self {
            Versions::One((at, change)) => (*at <= version).then_some(change),
            Versions::Many(all) => {
                let count = all.partition_point(|(at, _)| *at <= version);
                all[..count].last().map(|(_, change)| change)
            }
        }
    }
}

/// A scan of a layer. It holds the lock for one page at a time, so that a slow reader does not hold up the writer.
pub(super) struct LayerScan {
    layer: Arc<Layer>,
    version: Version,
    /// What is left to read; `None` at the end.
    scan: Option<Scan>,
    page: VecDeque<(Bytes, Change)>,
    page_rows: usize,
}

impl Iterator for LayerScan {
    type Item = (Bytes, Change);

    fn next(&mut self) -> Option<(Bytes, Change)> {
        if self.page.is_empty() {
            self.read_page();
        }
        self.page.pop_front()
    }
}

impl LayerScan {
    fn read_page(&mut self) {
        let Some(mut scan) = self.scan.take_if(|scan| !scan.is_empty()) else { return };
        let rows = self.layer.read_sorted(scan.space);
        let Some(SpaceRows { sorted, .. }) = rows.spaces.get(&scan.space) else { return };
        let bounds = (scan.low.as_ref().map(|key| &key[..]), scan.high.as_ref().map(|key| &key[..]));
        let range = sorted.range::<[u8], _>(bounds);
        let changes = |(key, versions): (&RowKey, &Versions)| {
            versions.at(self.version).map(|change| (key.to_bytes(), change.clone()))
        };
        match scan.descending {
            false => self.page.extend(range.filter_map(changes).take(self.page_rows)),
            true => self.page.extend(range.rev().filter_map(changes).take(self.page_rows)),
        }
        if self.page.len() < self.page_rows {
            return;
        }
        if let Some((last, _)) = self.page.back() {
            let rest = if scan.descending { &mut scan.high } else { &mut scan.low };
            *rest = Bound::Excluded(last.clone());
            self.scan = Some(scan);
            self.page_rows = (self.page_rows * 2).min(PAGE_ROWS.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACE: Space = Space(1);
    const OTHER: Space = Space(2);

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn write(layer: &Layer, version: Version, rows: &[(Space, &str, &str)]) {
        let mut batch = WriteBatch::default();
        rows.iter().for_each(|(space, key, value)| batch.put(*space, bytes(key), bytes(value)));
        layer.announce(&batch);
        layer.write(version, batch);
    }

    fn visited(layer: &Layer) -> String {
        let mut text = String::new();
        let take = |_, key: &[u8], change: &Change| {
            let value = change.as_deref().unwrap_or_default();
            text += &format!("{}={} ", key.escape_ascii(), value.escape_ascii());
            Ok::<_, ()>(())
        };
        layer.visit(take).unwrap();
        text
    }

    #[test]
    fn the_latest_change_of_each_key_is_visited_in_order() {
        let layer = Layer::default();
        let keys =
            ["pods/b", "pods/", "pods/aaaaaaaaaaaa2", "pods/aaaaaaaaaaaa1", "pods/a\0", "pods/a", "pods/b"];
        for (version, key) in (1..).zip(keys) {
            write(&layer, version, &[(SPACE, key, &version.to_string())]);
        }
        let all = "pods/=2 pods/a=6 pods/a\\x00=5 pods/aaaaaaaaaaaa1=4 pods/aaaaaaaaaaaa2=3 pods/b=7 ";
        assert_eq!(visited(&layer), all);
        layer.get(3, SPACE, b"pods/"); // some are now sorted
        write(&layer, 8, &[(SPACE, "pods/a", "8")]);
        assert_eq!(visited(&layer), all.replace("=6", "=8"));
    }

    #[test]
    fn an_emptied_layer_is_as_good_as_a_new_one() {
        let mut layer = Layer::default();
        for round in 0..3 {
            assert!(layer.is_empty() && !layer.is_sealed() && visited(&layer).is_empty());
            assert_eq!(layer.get(9, SPACE, b"a"), None);
            write(&layer, 1, &[(SPACE, "a", "1"), (OTHER, "b", "2")]);
            assert_eq!(layer.get(9, SPACE, b"a"), Some(Some(bytes("1"))));
            assert_eq!(visited(&layer), "a=1 b=2 ");
            if round > 0 {
                // Nobody had looked there in the round before the last.
                assert_eq!(layer.may_have(OTHER, b"no such key"), round == 1);
            }
            layer.seal();
            layer = layer.emptied();
        }
        write(&layer, 1, &[(OTHER, "b", "2")]);
        assert!(!layer.may_have(OTHER, b"no such key"), "now somebody had");
        assert_eq!(layer.get(9, OTHER, b"b"), Some(Some(bytes("2"))));
    }
}
