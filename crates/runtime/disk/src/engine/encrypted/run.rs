//! Reading one run. Its index stays in memory, and its blocks are read through a cache.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use budget::memory::fixed_cache_bytes;
use bytes::Bytes;
use encryption::{Cipher, Key};
use lsm_tree::table::filter::standard_bloom::StandardBloomFilterReader as BloomReader;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use storage::EngineError;
use types::{Wire, wire_fields};

use super::block::{Block, Row};
use crate::engine::failure::{damaged, failed, is_damage};
use crate::engine::verify::at;
use crate::reclaimer::Reclaimer;

/// The directory of the runs, within the tree's.
pub(super) const RUNS: &str = "runs";

/// Plaintext of a block, unless one row is larger.
pub(super) const BLOCK_BYTES: usize = 8 << 10;

/// Bytes that a scrub reads between two pauses.
const SCRUB_PIECE_BYTES: u64 = 256 << 10;

/// What the runs of a tree share.
pub(super) struct RunFiles {
    pub(super) directory: PathBuf,
    pub(super) cipher: Cipher,
    /// The first damage that was met.
    pub(super) damage: OnceLock<EngineError>,
    /// Of retired runs that somebody still reads.
    pub(super) replaced_bytes: AtomicU64,
    pub(super) cache: Cache<(u128, usize), Arc<Block>, BlockWeight>,
    reclaimer: Reclaimer,
}

/// A run's entry in the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunInfo {
    /// Random, so that no other run has it, not even in a copy of this tree.
    pub(super) id: u128,
    /// Where the blocks end.
    pub(super) index_offset: u64,
    pub(super) bytes: u64,
}
wire_fields!(RunInfo { id, index_offset, bytes });

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Index {
    pub(super) blocks: Vec<BlockInfo>,
    /// A Bloom filter of all keys, as `lsm-tree` writes it.
    pub(super) filter: Bytes,
}
wire_fields!(Index { blocks, filter });

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockInfo {
    pub(super) offset: u64,
    pub(super) last_key: Bytes,
}
wire_fields!(BlockInfo { offset, last_key });

/// An open run.
pub(super) struct Run {
    pub(super) info: RunInfo,
    index: Index,
    file: File,
    files: Arc<RunFiles>,
    is_retired: AtomicBool,
}

#[derive(Clone)]
pub(super) struct BlockWeight;

impl Weighter<(u128, usize), Arc<Block>> for BlockWeight {
    fn weight(&self, _: &(u128, usize), block: &Arc<Block>) -> u64 {
        block.memory_bytes()
    }
}

/// What the message at `offset` of a run is bound to.
pub(super) fn place(id: u128, offset: u64) -> Vec<u8> {
    [&id.to_le_bytes()[..], &offset.to_le_bytes()].concat()
}

impl RunFiles {
    pub(super) fn new(directory: &Path, key: &Key) -> RunFiles {
        RunFiles {
            directory: directory.to_owned(),
            cipher: Cipher::new(key, b"state"),
            damage: OnceLock::new(),
            replaced_bytes: AtomicU64::new(0),
            cache: Cache::with_weighter(
                fixed_cache_bytes() as usize / BLOCK_BYTES,
                fixed_cache_bytes(),
                BlockWeight,
            ),
            reclaimer: Reclaimer::default(),
        }
    }

    pub(super) fn release_cache(&self) {
        if !self.cache.is_empty() {
            self.cache.clear();
        }
    }

    pub(super) fn path(&self, id: u128) -> PathBuf {
        self.directory.join(RUNS).join(format!("{id:032x}"))
    }

    /// Reads and decrypts the message from `start` to `end` of a run, and decodes it.
    fn read<T>(
        &self,
        (file, id): (&File, u128),
        (start, end): (u64, u64),
        decode: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, EngineError> {
        let mut sealed = vec![0; (end - start) as usize];
        let read = file.read_exact_at(&mut sealed, start).map_err(failed("read")).and_then(|()| {
            let decoded = self.cipher.open(&place(id, start), sealed).ok().and_then(decode);
            decoded.ok_or_else(|| damaged(format!("the block at byte {start} fails authentication")))
        });
        read.map_err(|error| {
            let error = at(&self.path(id), error);
            if is_damage(&error) {
                self.damage.get_or_init(|| error.clone());
            }
            error
        })
    }
}

impl Run {
    pub(super) fn open(files: &Arc<RunFiles>, info: RunInfo) -> Result<Arc<Run>, EngineError> {
        let path = files.path(info.id);
        // Writable, so that its space can be freed in steps.
        let file = File::options()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(|error| at(&path, failed("open")(error)))?;
        let index = files
            .read((&file, info.id), (info.index_offset, info.bytes), |bytes| Index::from_bytes(bytes).ok())?;
        Ok(Run::new(files.clone(), info, index, file))
    }

    pub(super) fn new(files: Arc<RunFiles>, info: RunInfo, index: Index, file: File) -> Arc<Run> {
        Arc::new(Run { info, index, file, files, is_retired: AtomicBool::new(false) })
    }

    pub(super) fn block_count(&self) -> usize {
        self.index.blocks.len()
    }

    /// The number of the first block that has a key which is not `is_before`.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.index.blocks.partition_point(|block| is_before(&block.last_key))
    }

    /// The row of `key`, whose hash for the filter is `hash`.
    pub(super) fn get(&self, key: &[u8], hash: u64) -> Result<Option<Row>, EngineError> {
        if BloomReader::new(&self.index.filter).is_ok_and(|filter| !filter.contains_hash(hash)) {
            return Ok(None);
        }
        let number = self.partition_point(|other| other < key);
        if number == self.block_count() {
            return Ok(None);
        }
        let block = self.cached_block(number)?;
        let row = Row { index: block.partition_point(|other| other < key), block };
        Ok(Some(row).filter(|row| row.key() == key))
    }

    pub(super) fn cached_block(&self, number: usize) -> Result<Arc<Block>, EngineError> {
        if let Some(block) = self.files.cache.get(&(self.info.id, number)) {
            return Ok(block);
        }
        let block = self.read_block(number)?;
        self.files.cache.insert((self.info.id, number), block.clone());
        Ok(block)
    }

    pub(super) fn read_block(&self, number: usize) -> Result<Arc<Block>, EngineError> {
        self.files.read((&self.file, self.info.id), self.extent(number), Block::parse).map(Arc::new)
    }

    /// Authenticates all of the file as it is on the disk, unless the run is retired meanwhile. Returns `false` if `go_on` did.
    pub(super) fn scrub(&self, go_on: &mut dyn FnMut(u64) -> bool) -> Result<bool, EngineError> {
        let mut piece_start = 0;
        for (start, end) in (0..=self.block_count()).map(|number| self.extent(number)) {
            if start == piece_start {
                os::evict(&self.file, start, (end - start).max(SCRUB_PIECE_BYTES));
            }
            self.files.read((&self.file, self.info.id), (start, end), |_| Some(()))?;
            if end - piece_start >= SCRUB_PIECE_BYTES || end == self.info.bytes {
                let goes_on = go_on(end - std::mem::replace(&mut piece_start, end));
                if !goes_on || self.is_retired.load(Ordering::Relaxed) {
                    return Ok(goes_on);
                }
            }
        }
        Ok(true)
    }

    /// Removes the name of a run that the manifest no longer lists. Views go on reading it.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        self.files.replaced_bytes.fetch_add(self.info.bytes, Ordering::Relaxed);
        fs::remove_file(self.files.path(self.info.id)).ok(); // or else at the next start
    }

    /// Where a block starts and ends; the index follows the last one.
    fn extent(&self, number: usize) -> (u64, u64) {
        let start = |number: usize| {
            self.index.blocks.get(number).map_or(self.info.index_offset, |block| block.offset)
        };
        (start(number), if number < self.block_count() { start(number + 1) } else { self.info.bytes })
    }
}

/// Freeing a large file takes long, and the thread that drops the last view should not wait for it.
impl Drop for Run {
    fn drop(&mut self) {
        for number in 0..self.block_count() {
            self.files.cache.remove(&(self.info.id, number));
        }
        if *self.is_retired.get_mut() {
            self.files.replaced_bytes.fetch_sub(self.info.bytes, Ordering::Relaxed);
            if let Ok(file) = self.file.try_clone() {
                self.files.reclaimer.take(file);
            }
        }
    }
}
