//! Writing one run.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use storage::{EngineError, Space};
use types::Wire;

use super::block::append_row;
use super::run::{BLOCK_BYTES, BlockInfo, Index, RUNS, Run, RunFiles, RunInfo, place};
use crate::engine::failure::failed;
use crate::room::SpareBytes;

/// Bytes that are written, and sent on their way to the disk, at a time. All at once would delay the log's syncs.
const WRITE_BYTES: usize = 256 << 10;

/// A lookup of a new key checks every run's filter. The false-positive rate is one in two thousand.
const FILTER_BITS_PER_KEY: f32 = 16.0;

/// The operation of the error with which a writer gives up before it fills the disk.
const NO_ROOM: &str = "write a copy of its rows";

/// Takes rows in ascending order. A run that is not finished is removed at once, or at the next start after a crash.
pub(super) struct RunWriter {
    files: Arc<RunFiles>,
    id: u128,
    file: File,
    written_bytes: u64,
    /// Sealed, and not written yet.
    unwritten: Vec<u8>,
    /// The plaintext of the block that is being filled, and where its last key is.
    block: Vec<u8>,
    last_key: Range<usize>,
    blocks: Vec<BlockInfo>,
    key_hashes: Vec<u64>,
    /// `None`: it may use the whole disk.
    spare_bytes: Option<SpareBytes>,
    unfinished: Unfinished,
}

/// Removes a file when it is dropped. A disk that this run has filled would otherwise keep other keyspaces from starting.
struct Unfinished(Option<PathBuf>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            fs::remove_file(path).ok(); // or else at the next start
        }
    }
}

/// Whether a writer gave up because of [`RunWriter::within`].
pub(super) fn is_no_room(error: &EngineError) -> bool {
    error.operation == NO_ROOM
}

impl RunWriter {
    pub(super) fn create(files: &Arc<RunFiles>) -> Result<RunWriter, EngineError> {
        let id = encryption::random_id();
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(files.path(id));
        Ok(RunWriter {
            files: files.clone(),
            id,
            file: file.map_err(failed("write"))?,
            written_bytes: 0,
            unwritten: Vec::new(),
            block: Vec::new(),
            last_key: 0..0,
            blocks: Vec::new(),
            key_hashes: Vec::new(),
            spare_bytes: None,
            unfinished: Unfinished(Some(files.path(id))),
        })
    }

    /// Makes it give up when the disk has nothing more to spare.
    pub(super) fn within(self, spare_bytes: SpareBytes) -> RunWriter {
        RunWriter { spare_bytes: Some(spare_bytes), ..self }
    }

    /// Adds a row, or a tombstone.
    pub(super) fn push(&mut self, space: Space, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
        self.last_key = append_row(&mut self.block, space, key, value);
        self.key_hashes.push(Bloom::get_hash(&self.block[self.last_key.clone()]));
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
        if self.unwritten.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    /// Writes the index, and makes the file and its name durable.
    pub(super) fn finish(mut self) -> Result<Arc<Run>, EngineError> {
        if !self.block.is_empty() {
            self.end_block();
        }
        let mut filter = Bloom::with_bpk(self.key_hashes.len().max(1), FILTER_BITS_PER_KEY);
        self.key_hashes.iter().for_each(|hash| filter.set_with_hash(*hash));
        let index = Index { blocks: std::mem::take(&mut self.blocks), filter: filter.build().into() };
        let index_offset = self.offset();
        self.files.cipher.seal_into(&place(self.id, index_offset), &index.to_bytes(), &mut self.unwritten);
        self.write()?;
        self.file.sync_all().map_err(failed("write"))?;
        File::open(self.files.directory.join(RUNS))
            .and_then(|runs| runs.sync_all())
            .map_err(failed("write"))?;
        let info = RunInfo { id: self.id, index_offset, bytes: self.written_bytes };
        self.unfinished.0 = None;
        Ok(Run::new(self.files, info, index, self.file))
    }

    /// Where the next message goes.
    fn offset(&self) -> u64 {
        self.written_bytes + self.unwritten.len() as u64
    }

    fn end_block(&mut self) {
        let offset = self.offset();
        self.blocks
            .push(BlockInfo { offset, last_key: Bytes::copy_from_slice(&self.block[self.last_key.clone()]) });
        self.files.cipher.seal_into(&place(self.id, offset), &self.block, &mut self.unwritten);
        self.block.clear();
    }

    fn write(&mut self) -> Result<(), EngineError> {
        let spare = self.spare_bytes.map(|spare_bytes| spare_bytes(&self.files.directory));
        if spare.is_some_and(|spare| spare < self.unwritten.len() as u64) {
            let reason = format!("the disk is nearly full after {} bytes", self.written_bytes);
            return Err(EngineError { operation: NO_ROOM, reason });
        }
        self.file.write_all(&self.unwritten).map_err(failed("write"))?;
        os::evict(&self.file, self.written_bytes, self.unwritten.len() as u64);
        self.written_bytes = self.offset();
        self.unwritten.clear();
        Ok(())
    }
}
