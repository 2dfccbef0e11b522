//! The write-ahead log in front of a keyspace's engine.
//!
//! The engine takes every write at once, and makes it durable only in large loads. So each write is also appended here, in the
//! slot of its number, and a start replays those that the engine lacks. A checkpoint persists the engine and then cuts the log.

use std::path::Path;
use std::thread::JoinHandle;

use anti_entropy::{Write, last_write};
use bytes::Bytes;
use disk::{KeyedLog, RealDisk, StateEngine};
use node::Keyring;
use protocol::WriteSeq;
use sim_hooks::knob;
use storage::{Engine, EngineError, Identity, LogOp, LogOptions, Recovery};
use types::{Slot, SlotState, Wire};

use crate::error::Fault;

knob! {
    /// The log's segments.
    const SEGMENT_BYTES: u64 = 8 << 20, simulated: 32 << 10..=128 << 10;

    /// A checkpoint is due after this many bytes of log. It bounds the log's files, and the time and the memory of a replay.
    const CHECKPOINT_BYTES: u64 = 32 << 20, simulated: 32 << 10..=256 << 10;
}

/// What the log adds to each batch. With one small write for each sync, that is most of its size.
const BATCH_OVERHEAD_BYTES: u64 = 1536;

/// The log's meta record. It is synced before the engine's first write, so a log without it has replaced a lost one.
const IN_USE: Bytes = Bytes::from_static(b"in use");

/// A sync is forced at this many bytes, far below the most that the log takes in one batch.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;

pub(crate) struct Wal {
    log: KeyedLog<RealDisk>,
    engine: StateEngine,
    /// The last write that was appended, if [`sync`](Wal::sync) has not reported it yet.
    unreported: Option<WriteSeq>,
    unsynced_bytes: u64,
    bytes_since_checkpoint: u64,
    /// The checkpoint under way, and the last write that it covers.
    checkpoint: Option<(Slot, JoinHandle<Result<(), EngineError>>)>,
}

impl Wal {
    /// Opens or creates the log and the engine in `directory`. The engine then has every write that was synced, durably.
    pub(crate) fn open(directory: &Path, identity: Identity, keys: Option<&Keyring>) -> Result<Wal, Fault> {
        let options = LogOptions::with_segment_bytes(SEGMENT_BYTES.get());
        let (mut log, recovery) =
            KeyedLog::open(RealDisk::open(&directory.join("log"))?, identity, options, keys)?;
        for fact in &recovery.report {
            tracing::warn!(path = %directory.display(), "{fact}");
        }
        let engine = StateEngine::open_with_keys(&directory.join("state"), keys)?;
        let last = replay(recovery, &engine)?;
        engine.persist()?;
        // The engine may have been ahead of the log.
        log.append(&[LogOp::ResetTo { at: last }, LogOp::SetMeta(IN_USE)])?;
        log.sync()?;
        Ok(Wal {
            log,
            engine,
            unreported: None,
            unsynced_bytes: 0,
            bytes_since_checkpoint: 0,
            checkpoint: None,
        })
    }

    pub(crate) fn engine(&self) -> &StateEngine {
        &self.engine
    }

    /// Appends a write that the engine has taken.
    pub(crate) fn append(&mut self, write: &Write) -> Result<(), Fault> {
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.log.sync()?;
            self.unsynced_bytes = 0;
        }
        let record = write.to_bytes();
        self.unsynced_bytes += record.len() as u64;
        self.bytes_since_checkpoint += record.len() as u64;
        self.log.append(&[LogOp::Put(Slot(write.seq.0), record.into())])?;
        self.unreported = Some(write.seq);
        Ok(())
    }

    /// Makes all that was appended durable, and returns the last write. `None` if there was nothing.
    pub(crate) fn sync(&mut self) -> Result<Option<WriteSeq>, Fault> {
        let Some(last) = self.unreported.take() else { return Ok(None) };
        self.bytes_since_checkpoint += BATCH_OVERHEAD_BYTES;
        self.advance_checkpoint(Slot(last.0))?;
        self.log.sync()?;
        self.unsynced_bytes = 0;
        Ok(Some(last))
    }

    /// Takes a checkpoint at once and empties the log. Files that are much larger than the `live_bytes` are merged in the background.
    pub(crate) fn free_space(&mut self, live_bytes: u64) -> Result<(), Fault> {
        if let Some((_, thread)) = self.checkpoint.take() {
            thread.join().map_err(|_| Fault::Panic)??;
        }
        let free_bytes = self.engine.free_disk_bytes().unwrap_or(u64::MAX);
        if free_bytes < self.bytes_since_checkpoint + SEGMENT_BYTES.get() {
            return Ok(());
        }
        let last = last_write(&self.engine.view())?.0;
        self.engine.persist()?;
        self.log.append(&[LogOp::CompactTo(Slot(last))])?;
        self.log.sync()?;
        self.bytes_since_checkpoint = 0;
        if self.engine.size_bytes() > 2 * live_bytes
            && self.engine.free_disk_bytes().is_none_or(|free| free > 2 * live_bytes)
        {
            self.engine.request_full_merge();
        }
        Ok(())
    }

    fn advance_checkpoint(&mut self, last: Slot) -> Result<(), Fault> {
        if let Some((covered, thread)) = self.checkpoint.take_if(|(_, thread)| thread.is_finished()) {
            thread.join().map_err(|_| Fault::Panic)??;
            self.log.append(&[LogOp::CompactTo(covered)])?;
        }
        if self.checkpoint.is_none() && self.bytes_since_checkpoint >= CHECKPOINT_BYTES.get() {
            let engine = self.engine.clone();
            let thread =
                std::thread::Builder::new().name("checkpoint".into()).spawn(move || engine.persist())?;
            self.checkpoint = Some((last, thread));
            self.bytes_since_checkpoint = 0;
        }
        Ok(())
    }
}

impl Drop for Wal {
    /// The files may be removed next.
    fn drop(&mut self) {
        if let Some((_, thread)) = self.checkpoint.take() {
            thread.join().ok(); // the log still has what a failed checkpoint lacks
        }
    }
}

/// Gives the engine the writes that it lacks, and returns the last one that it has then.
fn replay(recovery: Recovery, engine: &StateEngine) -> Result<Slot, Fault> {
    let mut last = last_write(&engine.view())?.0;
    // The engine alone is an older state: it would bring deleted keys back, and issue dots a second time.
    if last > 0 && recovery.meta == SlotState::Missing {
        return Err(Fault::LostLog);
    }
    let Some(known) = (last + 1).checked_sub(recovery.first.0) else {
        return Err(Fault::LostWrite(last + 1));
    };
    for record in recovery.records.into_iter().skip(known as usize) {
        last += 1;
        engine.write(decode(record).ok_or(Fault::LostWrite(last))?.batch)?;
    }
    if recovery.tail_damaged { Err(Fault::LostWrite(last + 1)) } else { Ok(Slot(last)) }
}

fn decode(record: SlotState<Bytes>) -> Option<Write> {
    Write::from_bytes(record.ok()?).ok()
}

#[cfg(test)]
mod tests;
