//! [`Durability::None`](crate::Durability): the log is a queue of records beside the core, and a write is complete when it is queued.
//!
//! Nothing is encoded, checksummed or copied, and no other thread is involved: a record shares its payload with the core's cache and
//! with the entry that is applied.
//!
//! The log counts against the member's memory for buffers. The core compacts it as it does a log on disk. It is cut short beyond
//! that when the group is idle, when it has no peer that could need old entries, and when memory is short.

use std::collections::{BTreeSet, VecDeque};

use budget::memory::Buffer;
use consensus::{Event, Input, Recovered, Request, StoreOp, TransferId, WriteSeq};
use sim_hooks::{knob, planted};
use types::{Now, Slot, SlotState, assert_invariant};

use super::CoreThread;
use crate::driven::Driven;
use crate::inputs::ApplyInput;

/// Whether the log should be cut short is decided each time that it has taken this much.
const CHECK_BYTES: usize = 2 << 20;

knob! {
    /// A checkpoint of a machine without files costs nothing, so the core asks for one early.
    const CHECKPOINT_BYTES: u64 = 4 << 20, simulated: 4 << 10..=64 << 10;
}

/// The records that a replica without a disk holds.
pub(crate) struct MemoryLog<P: Driven> {
    /// The slot of the first record.
    first: Slot,
    /// Each with its size.
    records: VecDeque<(P::Record, usize)>,
    bytes: usize,
    held: Buffer,
    unchecked_bytes: usize,
    /// The last write, until the core has been told that it is complete.
    unreported: Option<WriteSeq>,
    /// Answers to the core's reads.
    reads: Vec<Input<P>>,
    /// The checkpoints that are being sent. The core compacts nothing that their receivers will need.
    transfers: BTreeSet<TransferId>,
}

impl<P: Driven> MemoryLog<P> {
    /// Returns an empty log, and adapts what the core starts from.
    ///
    /// Each run has a new incarnation, so no quorum mistakes it for an earlier one. A replica that does not bootstrap the group also
    /// starts as one that has lost its log: it takes no part in elections until a leader has repaired it.
    pub(crate) fn start(
        config: &mut consensus::Config,
        disk: &mut Recovered<P>,
        is_initial_member: bool,
    ) -> MemoryLog<P> {
        config.readmits_new_disks = true;
        config.checkpoint_bytes = CHECKPOINT_BYTES.get();
        let incarnation = rand::random::<u64>() | 1;
        disk.meta = SlotState::Ok(P::initial_meta(incarnation));
        disk.tail_damaged = !is_initial_member;
        planted!(MemoryReplicaVotesAtOnce => crate::planted::keep_vote(disk, config.id));
        MemoryLog {
            first: Slot(1),
            records: VecDeque::new(),
            bytes: 0,
            held: Buffer::default(),
            unchecked_bytes: 0,
            unreported: None,
            reads: Vec::new(),
            transfers: BTreeSet::new(),
        }
    }

    pub(super) fn write(&mut self, seq: WriteSeq, ops: Vec<StoreOp<P>>) {
        for op in ops {
            match op {
                StoreOp::SetMeta(_) => {} // only a restart would read it
                StoreOp::Put(slot, record) => self.put(slot, record),
                StoreOp::TruncateFrom(slot) => self.remove(self.position(slot)..self.records.len()),
                StoreOp::CompactTo(slot) => {
                    self.remove(0..self.position(slot.next()));
                    self.first = self.first.max(slot.next());
                }
                StoreOp::ResetTo { at } => {
                    self.remove(0..self.records.len());
                    self.first = at.next();
                }
            }
        }
        self.held.set(self.bytes);
        self.unreported = Some(seq);
    }

    /// Reads at least one record, unless `first` has been compacted.
    pub(super) fn read(&mut self, first: Slot, last: Slot, bytes_max: u64) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        if (self.first..=last).contains(&first) {
            for (record, size) in self.records.range(self.position(first)..self.position(last.next())) {
                bytes += *size as u64;
                if bytes > bytes_max && !records.is_empty() {
                    break;
                }
                records.push(record.clone());
            }
        }
        self.reads.push(Input::LogRead { first, records });
    }

    /// Follows the checkpoints that are being sent.
    pub(super) fn observe(&mut self, event: &Event) {
        match event {
            Event::ReadChunk { transfer, .. } => _ = self.transfers.insert(*transfer),
            Event::CloseTransfer { transfer } => _ = self.transfers.remove(transfer),
            _ => {}
        }
    }

    /// Whether the current batch has written. Every write that an output names is then complete.
    pub(super) fn has_written(&self) -> bool {
        self.unreported.is_some()
    }

    fn put(&mut self, slot: Slot, record: P::Record) {
        let end = self.first.plus(self.records.len() as u64);
        assert_invariant!(
            (self.first..=end).contains(&slot),
            LogContiguous,
            "writing {slot:?} to a log from {:?} that ends before {end:?}",
            self.first
        );
        let size = size_of::<P::Record>() + P::entry(&record).map_or(0, |entry| entry.payload.len());
        (self.bytes, self.unchecked_bytes) = (self.bytes + size, self.unchecked_bytes + size);
        match self.records.get_mut(slot.above(self.first) as usize) {
            Some(stored) => self.bytes -= std::mem::replace(stored, (record, size)).1,
            None => self.records.push_back((record, size)),
        }
    }

    fn remove(&mut self, positions: std::ops::Range<usize>) {
        self.bytes -= self.records.drain(positions).map(|(_, size)| size).sum::<usize>();
    }

    /// How many records are below `slot`.
    fn position(&self, slot: Slot) -> usize {
        slot.0.saturating_sub(self.first.0).min(self.records.len() as u64) as usize
    }
}

impl<P: Driven> CoreThread<P> {
    /// Answers the core's writes and reads. Returns whether there were any, in which case the core must be flushed again.
    pub(super) fn complete_memory_log(&mut self, now: Now) -> bool {
        let Some(log) = &mut self.memory_log else { return false };
        let (written, mut inputs) = (log.unreported.take(), std::mem::take(&mut log.reads));
        if log.unchecked_bytes >= CHECK_BYTES {
            log.unchecked_bytes = 0;
            if log.held.is_over_share() {
                // Their receivers start again from a later checkpoint.
                let lost = std::mem::take(&mut log.transfers).into_iter();
                inputs.extend(lost.map(|transfer| Input::Request(Request::ChunkLost { transfer })));
                self.shorten_memory_log();
            }
        }
        let has_answers = written.is_some() || !inputs.is_empty();
        if let Some(upto) = written {
            self.on_durable(now, upto);
        }
        inputs.into_iter().for_each(|input| self.step(now, input));
        has_answers
    }

    /// Has the core drop the records that are applied, also those that a lagging peer could have used.
    pub(super) fn shorten_memory_log(&mut self) {
        let Some(log) = &self.memory_log else { return };
        // A sole replica is asked all the time, and not only when it is idle.
        let is_alone = self.core.status().membership.members.len() == 1;
        if log.bytes >= if is_alone { CHECK_BYTES } else { CHECK_BYTES / 16 } {
            self.queue_for_apply(ApplyInput::FreeSpace, WriteSeq::NONE);
        }
    }
}
