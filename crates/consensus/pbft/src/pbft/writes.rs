//! Tracks which records have changed, turns them into one write per flush, and tracks which writes are durable.
//!
//! The disk holds one record for each *slot* (sequence number), and a meta record for all other state. A *flush* ends a batch of inputs.
//! The driver (the server or a simulator) completes writes in order, so waiting for one write also waits for all earlier ones.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use consensus::{Membership, StoreOp, WriteSeq};
use types::{Slot, Time};

use super::Pbft;
use super::normal_case::MEMBERSHIP_SLOT;
use crate::log::Log;
use crate::{Meta, Record};

/// What has changed since the last write, and which writes are durable.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Writes {
    /// The last write that was handed to the driver.
    issued: WriteSeq,
    /// The last write that the driver has reported as durable.
    durable: WriteSeq,
    /// Records that differ from what was last written.
    dirty: BTreeSet<Slot>,
    meta_dirty: bool,
    /// The slot up to which the next write compacts the log.
    compact: Option<Slot>,
    /// Whether the next write truncates a damaged tail.
    cut_tail: bool,
    /// The last slot on disk once all issued writes complete.
    last: Slot,
    /// For each write in flight, the last slot on disk after it.
    ends: VecDeque<(WriteSeq, Slot)>,
    durable_slot: Slot,
    /// When the disk last completed a write, or got one while it was idle.
    changed_at: Time,
    /// How long the last sync took, or how long the current one has taken so far if that is longer.
    sync_time: Duration,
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

    /// Makes the next write truncate the unreadable bytes after the last record.
    pub fn cut_tail(&mut self) {
        self.cut_tail = true;
    }

    /// Whether every change is part of an issued write, so that [`gate`](Writes::gate) covers it.
    pub fn is_clean(&self) -> bool {
        self.dirty.is_empty() && !self.meta_dirty
    }

    /// The write that an output must wait for if it depends on durable state: the latest one, or none if all are durable.
    pub fn gate(&self) -> WriteSeq {
        if self.issued <= self.durable { WriteSeq::NONE } else { self.issued }
    }

    /// Notes that all writes up to `upto` are durable.
    pub fn durable(&mut self, now: Time, upto: WriteSeq) {
        if self.idle_since().is_none() && upto > self.durable {
            // A driver may report the writes of one sync one by one. So a single quick report only halves the estimate.
            self.sync_time = now.since(self.changed_at).max(self.sync_time / 2);
            self.changed_at = now;
        }
        self.durable = self.durable.max(upto.min(self.issued));
        while let Some((seq, end)) = self.ends.front().copied()
            && seq <= self.durable
        {
            self.durable_slot = end;
            self.ends.pop_front();
        }
    }

    /// Lets a sync that is still under way count towards [`sync_time`](Writes::sync_time).
    pub fn observe(&mut self, now: Time) {
        if self.idle_since().is_none() {
            self.sync_time = self.sync_time.max(now.since(self.changed_at));
        }
    }

    /// How long a sync takes at present.
    pub fn sync_time(&self) -> Duration {
        self.sync_time
    }

    /// When the last write became durable. `None` while one is in flight.
    pub fn idle_since(&self) -> Option<Time> {
        (self.issued <= self.durable).then_some(self.changed_at)
    }

    /// The last slot with a durable record.
    pub fn durable_slot(&self) -> Slot {
        self.durable_slot
    }

    /// Builds the next write from everything that is dirty. `None` if nothing is.
    pub fn take(
        &mut self,
        now: Time,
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
            // The log on disk allows no gaps, but slots can arrive out of order. Fill the gap with empty records.
            while self.last.next() < slot {
                self.last = self.last.next();
                ops.push(StoreOp::Put(self.last, Record::default()));
            }
            self.last = self.last.max(slot);
            // The first slot's entry is the membership. Its record stores that, so that the entry can be rebuilt from the log alone.
            let membership = (slot == MEMBERSHIP_SLOT).then(|| group.clone());
            ops.push(StoreOp::Put(slot, Record { membership, ..instance.record.clone() }));
        }
        if ops.is_empty() {
            return None;
        }
        if self.idle_since().is_some() {
            self.changed_at = now;
        }
        self.issued = self.issued.next();
        self.ends.push_back((self.issued, self.last));
        Some((self.issued, ops))
    }
}
