//! The thread that owns the log: it merges writes, syncs once, and releases the messages that waited for the sync.
//!
//! ```text
//!   [Write 5, Send 5, Write 6, Send 6] ──▶ append both ──▶ one sync ──▶ frames ──▶ peers
//!        everything that queued up                              │
//!        during the last sync                                   └──▶ Durable 6 ──▶ core thread
//! ```
//!
//! While several groups are busy, the member's journal syncs their appends together ([`shared_syncs`]).
//!
//! Invariants:
//! - `WritesInOrder`: the core's writes arrive in the order of their sequence numbers, so one number stands for all before it.
//! - `GatedOutput`: a message that names write `n` is released only after a sync that covers `n` has returned, unless the group skips
//!   syncs ([`crate::unsynced_log`]).
//! - `ReleaseBeforeReport`: `Durable` is posted after the messages that waited for that write were released, so that whatever the core
//!   sends in response follows them.
//! - `WriteFailureIsCrash`: a failed write or sync stops the node, and nothing more is released.

mod shared_syncs;
#[cfg(test)]
mod tests;
mod traced_syncs;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use budget::memory::Buffer;
use bytes::Bytes;
use consensus::{GateQueue, StoreOp, WriteSeq};
use disk::KeyedLog;
use sim_hooks::planted;
use storage::{Disk, LogOp, ReadLogError, WriteLogError};
use tokio::sync::oneshot;
use trace_spans::Tick;
use transport::Outbox;
use types::with_sources;
use types::{RopeWriter, Slot, Wire, assert_invariant};

use self::traced_syncs::TracedSyncs;
use crate::backlog::Backlog;
use crate::combining_lock::Worker;
use crate::driven::Driven;
use crate::errors::NodeError;
use crate::inputs::{CoreInput, DiskInput, HeldFrame, Mailboxes};
use crate::mailbox::Runner;
use crate::scrub::Scrubber;
use crate::shared::Shared;
use crate::sync_mode::{JournalEvent, SyncMode};
use crate::tap::LogRequest;

/// The disk thread's state.
pub(crate) struct DiskThread<P: Driven, D: Disk> {
    log: KeyedLog<D>,
    mode: SyncMode,
    /// Counts the journaled records that the log holds in memory.
    pending: Buffer,
    /// The last write that was taken from the inbox.
    written: WriteSeq,
    /// The last meta record that had to be synced.
    meta: Option<P::Meta>,
    backlog: Backlog,
    /// Apart from the archive's, so that either can overflow alone. `None` until a mirror has asked.
    mirror_backlog: Option<Backlog>,
    gates: GateQueue<HeldFrame>,
    outbox: Outbox,
    mailboxes: Mailboxes<P>,
    shared: Arc<Shared>,
    scrubber: Scrubber,
    /// For traces; `None` while tracing is off.
    syncs: Option<TracedSyncs>,
    /// The log's directory, for error messages.
    path: String,
    /// Empty between batches; kept to reuse its allocation.
    inputs: Vec<DiskInput<P>>,
    /// Likewise.
    ops: Vec<LogOp>,
}

/// The next batch reuses the room of this many operations.
const KEPT_OPS_MAX: usize = 16;

/// Room for what a record holds besides its payload, so that its buffer never grows.
const RECORD_HEADER_BYTES: usize = 32;

/// The inputs of one batch, merged.
#[derive(Default)]
struct Batch {
    ops: Vec<LogOp>,
    has_writes: bool,
    /// The last write that the journal has synced.
    journaled: WriteSeq,
    /// The journal asks the log to sync itself.
    must_flush: bool,
    reads: Vec<(Slot, Slot, u64)>,
    archive_reads: Vec<(Slot, Slot, u64, oneshot::Sender<Vec<Bytes>>)>,
}

impl<P: Driven, D: Disk> DiskThread<P, D> {
    pub(crate) fn new(
        (log, mut mode): (KeyedLog<D>, SyncMode),
        outbox: Outbox,
        mailboxes: Mailboxes<P>,
        shared: Arc<Shared>,
        scrub_bytes_per_second: u64,
        path: String,
    ) -> DiskThread<P, D> {
        if let SyncMode::Shared(stream) = &mut mode {
            let inbox = mailboxes.disk.clone();
            stream.listen(move |event| shared_syncs::tell(&inbox, event));
        }
        let scrubber = Scrubber::new(Instant::now(), scrub_bytes_per_second);
        let (gates, inputs) = (GateQueue::default(), Vec::new());
        let keyspace = shared.keyspace.as_deref().unwrap_or("default");
        let syncs =
            trace_spans::recorder().is_enabled().then(|| TracedSyncs::new(shared.cluster_id(), keyspace));
        let backlog =
            Backlog::new(shared.tap.settings.backlog_bytes, log.stored().last(), log.stored().size_bytes());
        DiskThread {
            log,
            mode,
            pending: Buffer::default(),
            written: WriteSeq::NONE,
            meta: None,
            backlog,
            mirror_backlog: None,
            gates,
            outbox,
            mailboxes,
            shared,
            scrubber,
            syncs,
            path,
            inputs,
            ops: Vec::new(),
        }
    }

    /// Scrubs the next piece of the log, if one is due. Damage stops the node, and the next start has peers repair it.
    fn scrub(&mut self) -> Result<(), NodeError> {
        match self.scrubber.advance(Instant::now(), self.log.stored(), &self.shared.metrics) {
            Some(damage) => Err(NodeError::Damaged { path: self.path.clone(), reason: damage.to_string() }),
            None => Ok(()),
        }
    }

    /// Runs the next batch if it waits for no disk, and otherwise leaves it in the inbox. Returns `false` if the node has failed.
    fn work_without_blocking(&mut self) -> bool {
        let mut inputs = std::mem::take(&mut self.inputs);
        self.mailboxes.disk.take_if(&mut inputs, |inputs| self.is_nonblocking(inputs));
        let batch = self.collect(&mut inputs);
        self.inputs = inputs;
        let done = batch.and_then(|batch| {
            if batch.has_writes {
                self.count_for_backlogs(&batch.ops);
                self.submit(&batch.ops)?;
            }
            self.release(batch.journaled, None, Runner::Sender);
            self.reuse(batch.ops);
            Ok(())
        });
        done.map_err(|error| self.shared.fail(error)).is_ok()
    }

    fn batch(&mut self, inputs: &mut Vec<DiskInput<P>>, runner: Runner) -> Result<(), NodeError> {
        let Batch { mut ops, has_writes, journaled, must_flush, reads, archive_reads } =
            self.collect(inputs)?;
        // Recovery compacts in the first write, to drop records that are damaged or outdated.
        let is_first_write = self.gates.durable() == WriteSeq::NONE;
        for backlog in [&mut self.backlog].into_iter().chain(&mut self.mirror_backlog) {
            backlog.adjust(&mut ops, self.log.stored().first(), || {
                is_first_write || budget::disk::shortage(0).is_some()
            });
        }
        self.shared.tap.is_deferring.store(self.backlog.is_deferring(), Ordering::Relaxed);
        let is_journaled = !must_flush && self.is_for_journal(&ops);
        if is_journaled {
            self.submit(&ops)?;
        }
        self.release(journaled, None, runner);
        // The backlog may have added a compaction where the core has written nothing.
        if !is_journaled && (has_writes || must_flush || !ops.is_empty()) {
            planted!(AnswerBeforeSync => self.release(self.written, None, runner));
            let synced_at = self.write(&ops)?;
            self.release(self.written, Some(synced_at), runner);
        }
        self.reuse(ops);
        for (first, last, bytes_max, reply) in archive_reads {
            reply.send(self.stored_records(first, last, bytes_max)?).ok(); // the archive may have given up
        }
        reads.into_iter().try_for_each(|(first, last, bytes_max)| self.read(first, last, bytes_max))
    }

    fn reuse(&mut self, mut ops: Vec<LogOp>) {
        ops.clear();
        ops.shrink_to(KEPT_OPS_MAX);
        self.ops = ops;
    }

    /// Merges the inputs, and sends the frames that need not wait.
    fn collect(&mut self, inputs: &mut Vec<DiskInput<P>>) -> Result<Batch, NodeError> {
        let mut batch = Batch { ops: std::mem::take(&mut self.ops), ..Batch::default() };
        for input in inputs.drain(..) {
            match input {
                DiskInput::Write { seq, mut ops } => {
                    let before = std::mem::replace(&mut self.written, seq);
                    assert_invariant!(
                        seq > before,
                        WritesInOrder,
                        "write {} follows write {}",
                        seq.0,
                        before.0
                    );
                    self.take_lazy_meta(&mut ops);
                    batch.has_writes = true;
                    batch.ops.extend(ops.into_iter().map(log_op::<P>));
                }
                DiskInput::Send { after, frame } => {
                    // Its write may be durable already. Then it need not wait for this batch's sync.
                    if let Some(frame) = self.gates.admit(after, frame) {
                        push(&mut self.outbox, &frame);
                    }
                }
                DiskInput::Tap(LogRequest::Archived(slot)) => self.backlog.set_archived(slot),
                DiskInput::Tap(LogRequest::Mirrored { slot, bytes_max }) => {
                    let stored = self.log.stored();
                    let backlog = || Backlog::new(bytes_max, stored.last(), stored.size_bytes());
                    self.mirror_backlog.get_or_insert_with(backlog).set_archived(slot);
                }
                DiskInput::Tap(LogRequest::Read { first, last, bytes_max, reply }) => {
                    batch.archive_reads.push((first, last, bytes_max, reply));
                }
                DiskInput::Journal(JournalEvent::Durable(write)) => batch.journaled = WriteSeq(write),
                // The log may have room where the journal has none.
                DiskInput::Journal(JournalEvent::Flush | JournalEvent::Failed { is_full: true, .. }) => {
                    batch.must_flush = self.is_pinned();
                }
                DiskInput::Journal(JournalEvent::Failed { reason, .. }) => {
                    let reason = format!("the member's journal has failed: {reason}");
                    return Err(NodeError::Log { path: self.path.clone(), reason });
                }
                DiskInput::Read { first, last, bytes_max } => batch.reads.push((first, last, bytes_max)),
            }
        }
        self.outbox.flush();
        if batch.has_writes {
            self.note_write();
        }
        Ok(batch)
    }

    /// Counts the puts in `ops`. A compaction that has become due is left to the next batch that may block.
    fn count_for_backlogs(&mut self, ops: &[LogOp]) {
        for backlog in [&mut self.backlog].into_iter().chain(&mut self.mirror_backlog) {
            backlog.count_puts(ops);
        }
    }

    /// Everything up to write `upto` is durable: releases what waited for that. `now` saves a reading of the clock.
    fn release(&mut self, upto: WriteSeq, now: Option<Tick>, runner: Runner) {
        if upto <= self.gates.durable() {
            return;
        }
        if let Some(syncs) = &mut self.syncs {
            syncs.end(now.unwrap_or_else(Tick::now), upto);
        }
        self.gates.open(upto).for_each(|frame| push(&mut self.outbox, &frame));
        // A round writes to the sockets after it has unlocked the routes, which the readers of the peers' answers need.
        scheduler::round(|| self.outbox.flush());
        let durable = CoreInput::Durable { upto };
        if runner == Runner::Sender {
            return self.mailboxes.core.bring(durable, runner);
        }
        // This thread has already waited for a sync, so it may also read the few keys of a short entry.
        self.mailboxes.core.bring(durable, Runner::BlockingSender);
        self.mailboxes.loan.apply_left();
    }

    /// Appends `ops`, and syncs the log itself, with all that it has journaled. Returns when the sync ended.
    fn write(&mut self, ops: &[LogOp]) -> Result<Tick, NodeError> {
        let started = Tick::now();
        if let SyncMode::Skipped(unsynced) = &mut self.mode {
            let failed =
                |error: std::io::Error| NodeError::Log { path: self.path.clone(), reason: error.to_string() };
            unsynced.before_write(ops, &self.shared).map_err(failed)?;
        }
        // A log that has been idle since its mark leaves the journal.
        let is_active = !ops.is_empty() || self.log.stored().pending_bytes() > 0;
        self.append(started, ops)?;
        let synced = match &mut self.mode {
            SyncMode::Shared(stream) => stream.sync(is_active, |mark| self.log.sync_with(mark)),
            SyncMode::Own | SyncMode::Skipped(_) => self.log.sync(),
        };
        synced.map_err(|error| self.failed(&error))?;
        self.pending.set(0);
        let ended = Tick::now();
        self.shared.metrics.log_sync.record(ended.since(started));
        Ok(ended)
    }

    fn append(&mut self, now: Tick, ops: &[LogOp]) -> Result<(), NodeError> {
        if let Some(syncs) = self.syncs.as_mut().filter(|_| self.written > self.gates.durable()) {
            syncs.begin(now, self.written, ops);
        }
        self.shared.metrics.log_bytes.add(ops.iter().map(op_bytes).sum());
        self.log.append(ops).map_err(|error| self.failed(&error))
    }

    fn stored_records(&self, first: Slot, last: Slot, bytes_max: u64) -> Result<Vec<Bytes>, NodeError> {
        match self.log.read(first, last, bytes_max) {
            Ok(records) => Ok(records),
            // Compacted meanwhile: the reader falls back to a checkpoint.
            Err(ReadLogError::Missing { .. }) => Ok(Vec::new()),
            // The record may have been acknowledged. Only recovery can have it repaired by peers, so the node stops.
            Err(error @ ReadLogError::Damaged { .. }) => {
                Err(NodeError::Damaged { path: self.path.clone(), reason: with_sources(&error) })
            }
        }
    }

    fn read(&mut self, first: Slot, last: Slot, bytes_max: u64) -> Result<(), NodeError> {
        let records = self.stored_records(first, last, bytes_max)?;
        let decoded: Result<Vec<P::Record>, _> = records.into_iter().map(P::Record::from_bytes).collect();
        let records = decoded.unwrap_or_else(|error| {
            tracing::error!(path = self.path, %first, "a record of the log cannot be decoded: {error}");
            Vec::new()
        });
        self.mailboxes.core.post(CoreInput::LogRead { first, records });
        Ok(())
    }

    fn failed(&self, error: &WriteLogError) -> NodeError {
        let (path, reason) = (self.path.clone(), with_sources(error));
        match error {
            WriteLogError::Disk(disk) if disk.is_full() => NodeError::DiskFull { path, reason },
            _ => NodeError::Log { path, reason },
        }
    }
}

impl<P: Driven, D: Disk> Worker for DiskThread<P, D> {
    const NAME: &'static str = "disk";

    fn work(&mut self, runner: Runner) -> bool {
        if runner == Runner::Sender {
            return self.work_without_blocking();
        }
        let mut inputs = std::mem::take(&mut self.inputs);
        if !self.mailboxes.disk.take_now(&mut inputs) {
            return false;
        }
        let done = if inputs.is_empty() { Ok(()) } else { self.batch(&mut inputs, runner) };
        self.inputs = inputs;
        self.shared.uses_journal.store(self.is_pinned(), Ordering::Relaxed);
        let done = done.and_then(|()| self.scrub());
        done.map_err(|error| self.shared.fail(error)).is_ok()
    }

    fn wakes_at(&self) -> Option<Instant> {
        self.scrubber.due()
    }

    fn end(mut self) {
        let closed = match self.mode {
            SyncMode::Skipped(unsynced) if !self.shared.has_failed() => {
                unsynced.close().map_err(|error| error.to_string())
            }
            // Leaves a log that needs no journal. After a failure too, since the journal has been given these records anyway.
            SyncMode::Shared(mut stream) if stream.is_pinned() && self.log.stored().is_all_journaled() => {
                stream.sync(false, |mark| self.log.sync_with(mark)).map_err(|error| with_sources(&error))
            }
            _ => Ok(()),
        };
        if let Err(error) = closed {
            tracing::warn!(path = self.path, "the log was not synced: {error}");
        }
    }
}

fn push(outbox: &mut Outbox, HeldFrame { to, lane, bytes }: &HeldFrame) {
    outbox.push(to, *lane, bytes);
}

fn log_op<P: Driven>(op: StoreOp<P>) -> LogOp {
    match op {
        StoreOp::SetMeta(meta) => LogOp::SetMeta(meta.to_bytes()),
        StoreOp::Put(slot, record) => {
            let payload_bytes = P::entry(&record).map_or(0, |entry| entry.payload.len());
            let mut out = RopeWriter::new(RECORD_HEADER_BYTES, payload_bytes);
            record.encode_shared(&mut out);
            LogOp::Put(slot, out.finish())
        }
        StoreOp::TruncateFrom(slot) => LogOp::TruncateFrom(slot),
        StoreOp::CompactTo(slot) => LogOp::CompactTo(slot),
        StoreOp::ResetTo { at } => LogOp::ResetTo { at },
    }
}

fn op_bytes(op: &LogOp) -> u64 {
    match op {
        LogOp::SetMeta(meta) => meta.len() as u64,
        LogOp::Put(_, record) => record.len() as u64,
        _ => 0,
    }
}
