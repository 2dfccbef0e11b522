//! The state engines that a node can run on: on disk, or in memory.

mod block_cache;
mod buffered;
mod buffered_view;
mod creation;
mod encrypted;
mod failure;
mod filter;
mod in_use;
mod layer;
mod lsm;
mod lsm_view;
mod old_tables;
mod pace;
mod prefetch;
mod row_cache;
mod row_key;
mod row_memory;
mod run_merge;
mod sparse;
mod tree;
mod verify;
mod write_back;

use std::path::Path;

use bytes::Bytes;
use encryption::Keyring;
use storage::{
    AnyView, Engine, EngineError, MemEngine, MemView, RowsAndTombstones, Scan, Space, Tally, View, WriteBatch,
};

pub use buffered::Buffered;
pub use buffered_view::BufferedView;
pub use failure::{damaged, is_damage};
pub use in_use::is_in_use;
pub use pace::hurried;
use tree::Tree;

/// How far the threads that load and merge rows stand back (`nice(2)`). A write wakes a dozen threads one after the other, and each
/// would wait for its turn behind a merge. Further back they would fall behind on busy processors, and writes would wait for a load.
const BACKGROUND_NICE: i32 = 10;

/// An engine chosen at start: `--ephemeral` or not.
#[derive(Clone)]
pub enum StateEngine {
    /// On disk.
    Disk(Buffered),
    /// In memory; gone when the process ends.
    Memory(MemEngine),
}

/// A view of a [`StateEngine`].
#[derive(Clone)]
pub enum StateView {
    /// On disk.
    Disk(BufferedView),
    /// In memory.
    Memory(MemView),
}

impl StateEngine {
    /// Opens or creates the engine on disk in directory `path`.
    ///
    /// # Errors
    /// [`EngineError`] if the files cannot be created, read or understood.
    pub fn open(path: &Path) -> Result<StateEngine, EngineError> {
        StateEngine::open_with_keys(path, None)
    }

    /// As [`open`](StateEngine::open), encrypted if there are `keys`. An engine that does not have the current key is rewritten first.
    /// The caller must have excluded other processes, by opening its log.
    ///
    /// # Errors
    /// As there. If the engine's key is not among `keys`, nothing is changed, and the error is no [damage](is_damage).
    pub fn open_with_keys(path: &Path, keys: Option<&Keyring>) -> Result<StateEngine, EngineError> {
        let key = tree::bring_under_key(path, keys)?;
        let engine = Buffered::start(Tree::open(path, key.as_ref())?);
        in_use::record(path, &engine.view());
        Ok(StateEngine::Disk(engine))
    }

    /// Starts an empty engine in memory.
    pub fn memory() -> StateEngine {
        StateEngine::Memory(MemEngine::default())
    }

    /// Whether space that removed rows take should be regained at full speed, although writes have to wait for the disk then.
    pub fn set_urgent(&self, is_urgent: bool) {
        if let StateEngine::Disk(disk) = self {
            disk.set_urgent(is_urgent);
        }
    }

    /// The first damage that a read, a merge or a scrub has met in the engine's files.
    pub fn damage(&self) -> Option<String> {
        match self {
            StateEngine::Disk(disk) => disk.failure().filter(is_damage).map(|error| error.reason),
            StateEngine::Memory(_) => None,
        }
    }

    /// Why a load or a merge has failed, if not because of [`damage`](StateEngine::damage). The engine then refuses all writes until it
    /// is opened again.
    pub fn write_failure(&self) -> Option<EngineError> {
        match self {
            StateEngine::Disk(disk) => disk.failure().filter(|error| !is_damage(error)),
            StateEngine::Memory(_) => None,
        }
    }

    /// Reads every table from the disk and verifies its checksum; [`damage`](StateEngine::damage) tells the result. `go_on` is told
    /// the size of each piece that was read, and ends the scrub by returning `false`.
    pub fn scrub(&self, mut go_on: impl FnMut(u64) -> bool) {
        if let StateEngine::Disk(disk) = self {
            disk.scrub(&mut go_on);
        }
    }

    /// Has all tables merged in the background, which drops every removed or replaced row that has been persisted.
    pub fn request_full_merge(&self) {
        if let StateEngine::Disk(disk) = self {
            disk.request_full_merge();
        }
    }

    /// Whether no full merge is waiting or running.
    pub fn is_full_merge_done(&self) -> Result<bool, EngineError> {
        match self {
            StateEngine::Disk(disk) => disk.is_full_merge_done(),
            StateEngine::Memory(_) => Ok(true),
        }
    }

    /// How many tombstones scans have passed over since the engine was opened. A full merge removes them.
    pub fn dead_rows_read(&self) -> u64 {
        match self {
            StateEngine::Disk(disk) => disk.dead_rows_read(),
            StateEngine::Memory(_) => 0,
        }
    }

    /// Free bytes of the file system that holds the tables, if there is one and it tells.
    pub fn free_disk_bytes(&self) -> Option<u64> {
        match self {
            StateEngine::Disk(disk) => disk.free_disk_bytes(),
            StateEngine::Memory(_) => None,
        }
    }

    /// The disk space that it needs for the writes that it has taken: for rows that are still in memory, and for an overdue merge.
    pub fn pending_disk_bytes(&self) -> u64 {
        match self {
            StateEngine::Disk(disk) => disk.pending_disk_bytes(),
            StateEngine::Memory(_) => 0,
        }
    }

    /// Whether a write may have to wait: rows are on their way from memory to the disk, or merges are behind.
    pub fn is_busy(&self) -> bool {
        matches!(self, StateEngine::Disk(disk) if disk.is_busy())
    }

    /// How many tables are still on the disk, of 4 MiB or more each, that merges have replaced. A view keeps those that it reads.
    pub fn replaced_tables(&self) -> usize {
        match self {
            StateEngine::Disk(disk) => disk.replaced_tables(),
            StateEngine::Memory(_) => 0,
        }
    }
}

impl Engine for StateEngine {
    type View = StateView;

    fn view(&self) -> StateView {
        match self {
            StateEngine::Disk(disk) => StateView::Disk(disk.view()),
            StateEngine::Memory(memory) => StateView::Memory(memory.view()),
        }
    }

    fn any_view(&self) -> AnyView {
        match self {
            StateEngine::Disk(disk) => disk.any_view(),
            StateEngine::Memory(memory) => memory.any_view(),
        }
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        match self {
            StateEngine::Disk(disk) => disk.write(batch),
            StateEngine::Memory(memory) => memory.write(batch),
        }
    }

    fn persist(&self) -> Result<(), EngineError> {
        match self {
            StateEngine::Disk(disk) => disk.persist(),
            StateEngine::Memory(memory) => memory.persist(),
        }
    }

    fn clear(&self) -> Result<(), EngineError> {
        match self {
            StateEngine::Disk(disk) => disk.clear(),
            StateEngine::Memory(memory) => memory.clear(),
        }
    }

    fn size_bytes(&self) -> u64 {
        match self {
            StateEngine::Disk(disk) => disk.size_bytes(),
            StateEngine::Memory(memory) => memory.size_bytes(),
        }
    }
}

impl View for StateView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self {
            StateView::Disk(disk) => disk.get(space, key),
            StateView::Memory(memory) => memory.get(space, key),
        }
    }

    fn get_uncached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self {
            StateView::Disk(disk) => disk.get_uncached(space, key),
            StateView::Memory(memory) => memory.get_uncached(space, key),
        }
    }

    fn count(&self, scan: Scan, rows_max: usize) -> Result<Tally, EngineError> {
        match self {
            StateView::Disk(disk) => disk.count(scan, rows_max),
            StateView::Memory(memory) => memory.count(scan, rows_max),
        }
    }

    fn prefetch(&self, space: Space, keys: &[&[u8]]) {
        if let StateView::Disk(disk) = self {
            disk.prefetch(space, keys);
        }
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        match self {
            StateView::Disk(disk) => disk.scan(scan),
            StateView::Memory(memory) => memory.scan(scan),
        }
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        match self {
            StateView::Disk(disk) => disk.scan_with_tombstones(scan),
            StateView::Memory(memory) => memory.scan_with_tombstones(scan),
        }
    }
}

#[cfg(test)]
mod tests;
