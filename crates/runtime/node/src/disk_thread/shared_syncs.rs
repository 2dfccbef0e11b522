//! Decides which writes go through the member's journal. The disk thread never waits for the journal: it hears of each sync by an input.

use std::sync::Arc;

use consensus::StoreOp;
use sim_hooks::knob;
use storage::{Disk, LogOp};
use trace_spans::Tick;
use types::{Slot, Wire};

use super::{DiskThread, op_bytes};
use crate::driven::Driven;
use crate::errors::NodeError;
use crate::inputs::DiskInput;
use crate::mailbox::Mailbox;
use crate::sync_mode::{JournalEvent, SyncMode};

knob! {
    /// A log holds at most about this much in memory before it syncs itself. So a flush is short.
    const PENDING_BYTES_MAX: u64 = 1 << 20, simulated: 8 << 10..=64 << 10;

    /// A larger write does not go through the journal: its bytes cost more than its sync, and a round copies them several times.
    const JOURNALED_BYTES_MAX: u64 = 128 << 10, simulated: 256..=4 << 10;
}

/// Runs on the journal's thread, which writes nothing meanwhile. So it does only the work that never blocks.
pub(super) fn tell<P: Driven>(inbox: &Arc<Mailbox<DiskInput<P>>>, event: JournalEvent) {
    inbox.bring(DiskInput::Journal(event), inbox.runner_in_round());
}

impl<P: Driven, D: Disk> DiskThread<P, D> {
    /// Whether these inputs only need the journal and the sockets, so that their batch waits for no disk.
    pub(super) fn is_nonblocking(&self, inputs: &[DiskInput<P>]) -> bool {
        let mut next = self.journal_slot(inputs.iter().map(payload_bytes).sum());
        inputs.iter().all(|input| match input {
            DiskInput::Write { ops, .. } => {
                let puts = &ops[usize::from(self.has_lazy_meta(ops))..];
                !puts.is_empty()
                    && puts.iter().all(|op| matches!(op, StoreOp::Put(slot, _) if takes(&mut next, *slot)))
            }
            DiskInput::Send { .. } | DiskInput::Journal(JournalEvent::Durable(_)) => true,
            _ => false,
        })
    }

    /// Whether `ops` should go through the journal.
    pub(super) fn is_for_journal(&self, ops: &[LogOp]) -> bool {
        let mut next = self.journal_slot(ops.iter().map(op_bytes).sum());
        !ops.is_empty() && ops.iter().all(|op| matches!(op, LogOp::Put(slot, _) if takes(&mut next, *slot)))
    }

    /// Counts a write towards the member's contention.
    pub(super) fn note_write(&mut self) {
        if let SyncMode::Shared(stream) = &mut self.mode {
            stream.note_write();
        }
    }

    /// Takes a meta record that a crash may lose out of a write, so that the rest can be journaled. The log's next batch stores it.
    pub(super) fn take_lazy_meta(&mut self, ops: &mut Vec<StoreOp<P>>) {
        if self.has_lazy_meta(ops) {
            if let StoreOp::SetMeta(meta) = ops.remove(0) {
                self.log.set_meta_lazily(meta.to_bytes());
            }
            return;
        }
        for op in ops {
            if let StoreOp::SetMeta(meta) = op {
                self.meta = Some(meta.clone());
            }
        }
    }

    /// Hands `ops`, and with them every write so far, to the journal.
    pub(super) fn submit(&mut self, ops: &[LogOp]) -> Result<(), NodeError> {
        self.append(Tick::now(), ops)?;
        if let SyncMode::Shared(stream) = &self.mode {
            stream.submit(self.log.journal_entry(), self.written.0);
            self.pending.set(self.log.stored().pending_bytes() as usize);
        }
        Ok(())
    }

    /// Whether the log depends on the journal.
    pub(super) fn is_pinned(&self) -> bool {
        matches!(&self.mode, SyncMode::Shared(stream) if stream.is_pinned())
    }

    fn has_lazy_meta(&self, ops: &[StoreOp<P>]) -> bool {
        let ([StoreOp::SetMeta(meta), puts @ ..], Some(stored)) = (ops, &self.meta) else { return false };
        self.is_pinned()
            && !puts.is_empty()
            && puts.iter().all(|op| matches!(op, StoreOp::Put(..)))
            && P::is_lazy_meta(stored, meta)
    }

    /// The slot from which `bytes` of records may be journaled.
    fn journal_slot(&self, bytes: u64) -> Option<Slot> {
        let log = self.log.stored();
        let is_sharing = matches!(&self.mode, SyncMode::Shared(stream) if stream.is_sharing());
        let has_room = bytes <= JOURNALED_BYTES_MAX.get()
            && log.pending_bytes() + bytes < PENDING_BYTES_MAX.get()
            && !self.pending.is_over_share();
        log.journal_slot().filter(|_| is_sharing && has_room)
    }
}

fn payload_bytes<P: Driven>(input: &DiskInput<P>) -> u64 {
    let DiskInput::Write { ops, .. } = input else { return 0 };
    let entry = |op: &StoreOp<P>| if let StoreOp::Put(_, record) = op { P::entry(record) } else { None };
    ops.iter().filter_map(entry).map(|entry| entry.payload.len() as u64).sum()
}

/// Whether `slot` is the `next` one, which then moves on.
fn takes(next: &mut Option<Slot>, slot: Slot) -> bool {
    next.replace(slot.next()) == Some(slot)
}
