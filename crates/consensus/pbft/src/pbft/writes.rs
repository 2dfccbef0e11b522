//! The FIFO of durable writes (contract C2, C6): a flush writes the records that have changed, and the meta record.

use std::collections::{BTreeSet, VecDeque};

use consensus::{Membership, StoreOp, WriteSeq};
use types::Slot;

use super::Pbft;
use super::normal_case::MEMBERSHIP_SLOT;
use crate::log::Log;
use crate::{Meta, Record};

/// What has changed since the last write, and which writes are durable.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Writes {
    issued: WriteSeq,
    durable: WriteSeq,
    /// Records that differ from what was last written.
    dirty: BTreeSet<Slot>,
    meta_dirty: bool,
    compact: Option<Slot>,
    /// Cut off a tail that cannot be read.
    cut_tail: bool,
    /// The last slot that the disk has a record of.
    last: Slot,
    /// The same for each write under way.
    ends: VecDeque<(WriteSeq, Slot)>,
    durable_slot: Slot,
}

impl Writes {
    pub fn new(log: &Log) -> Writes {
        let last = log.last();
        Writes { last, durable_slot: last, ..Writes::default() }
    }

    pub fn mark_dirty(&mut self, slot: Slot) {
        self.dirty.insert(slot);
    }

    pub fn mark_meta_dirty(&mut self) {
        self.meta_dirty = true;
    }

    pub fn compact_to(&mut self, slot: Slot) {
        self.compact = Some(slot);
    }

    /// What follows the last record cannot be read, and is not needed.
    pub fn cut_tail(&mut self) {
        self.cut_tail = true;
    }

    /// What everything that is said now waits for.
    pub fn gate(&self) -> WriteSeq {
        if self.issued <= self.durable { WriteSeq::NONE } else { self.issued }
    }

    pub fn durable(&mut self, upto: WriteSeq) {
        self.durable = self.durable.max(upto.min(self.issued));
        while let Some((seq, end)) = self.ends.front().copied()
            && seq <= self.durable
        {
            self.durable_slot = end;
            self.ends.pop_front();
        }
    }

    /// The last slot with a durable record.
    pub fn durable_slot(&self) -> Slot {
        self.durable_slot
    }

    /// The next write, if anything has changed.
    pub fn take(
        &mut self,
        meta: &Meta,
        log: &Log,
        group: &Membership,
    ) -> Option<(WriteSeq, Vec<StoreOp<Pbft>>)> {
        let mut ops = Vec::new();
        if std::mem::take(&mut self.cut_tail) {
            ops.push(StoreOp::TruncateFrom(self.last.next()));
        }
        if let Some(slot) = self.compact.take() {
            self.last = self.last.max(slot);
            ops.push(StoreOp::CompactTo(slot));
        }
        if std::mem::take(&mut self.meta_dirty) {
            ops.push(StoreOp::SetMeta(meta.clone()));
        }
        for slot in std::mem::take(&mut self.dirty) {
            let Some(instance) = log.get(slot) else { continue };
            // A log has no gaps: slots that nothing is known of yet get an empty record.
            while self.last.next() < slot {
                self.last = self.last.next();
                ops.push(StoreOp::Put(self.last, Record::default()));
            }
            self.last = self.last.max(slot);
            let membership = (slot == MEMBERSHIP_SLOT).then(|| group.clone());
            ops.push(StoreOp::Put(slot, Record { membership, ..instance.record.clone() }));
        }
        if ops.is_empty() {
            return None;
        }
        self.issued = self.issued.next();
        self.ends.push_back((self.issued, self.last));
        Some((self.issued, ops))
    }
}
