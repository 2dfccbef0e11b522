//! A disk in memory: what is written is durable only after a sync, and what is durable can be damaged.

use std::collections::{BTreeMap, VecDeque};

use types::{Slot, SlotState, Wire};

use crate::{Consensus, StoreOp, WriteSeq};

/// The durable store of one replica, and the writes on their way to it.
#[derive(Clone, Debug)]
pub struct Disk<P: Consensus> {
    /// The meta record.
    pub meta: SlotState<P::Meta>,
    /// The first slot that was not compacted away.
    pub first: Slot,
    /// What is durable from `first` on.
    pub log: BTreeMap<Slot, SlotState<P::Record>>,
    /// Whether slots above `log` may have been lost.
    pub tail_damaged: bool,
    /// Writes that a crash takes back.
    pub pending: VecDeque<(WriteSeq, Vec<StoreOp<P>>)>,
}

impl<P: Consensus> Disk<P> {
    /// A disk on which nothing stands but its number; 0 for one that has none yet.
    pub fn new(incarnation: u64) -> Disk<P> {
        let meta =
            if incarnation == 0 { SlotState::Missing } else { SlotState::Ok(P::numbered(incarnation)) };
        Disk { meta, first: Slot(1), log: BTreeMap::new(), tail_damaged: false, pending: VecDeque::new() }
    }

    /// Makes everything durable; returns the last write.
    pub fn sync(&mut self) -> Option<WriteSeq> {
        let mut last = None;
        while let Some(seq) = self.sync_one() {
            last = Some(seq);
        }
        last
    }

    /// Makes the oldest write durable.
    pub fn sync_one(&mut self) -> Option<WriteSeq> {
        let (seq, ops) = self.pending.pop_front()?;
        ops.into_iter().for_each(|op| self.write(op));
        Some(seq)
    }

    fn write(&mut self, op: StoreOp<P>) {
        match op {
            StoreOp::SetMeta(meta) => self.meta = SlotState::Ok(meta),
            StoreOp::Put(slot, record) => self.put(slot, record),
            StoreOp::TruncateFrom(slot) => {
                self.log.split_off(&slot);
                self.tail_damaged = false;
            }
            StoreOp::CompactTo(slot) => {
                self.log = self.log.split_off(&slot.next());
                self.first = slot.next();
            }
            StoreOp::ResetTo { at } => {
                self.log.clear();
                self.first = at.next();
                self.tail_damaged = false;
            }
        }
    }

    fn put(&mut self, slot: Slot, record: P::Record) {
        let end = self.last().next();
        assert!((self.first..=end).contains(&slot), "{slot:?} written with a gap after {end:?}");
        self.log.insert(slot, SlotState::Ok(record));
    }

    /// The last durable slot.
    pub fn last(&self) -> Slot {
        self.log.keys().last().copied().unwrap_or(self.first.prev())
    }

    /// Turns a durable record into an unreadable one.
    pub fn damage(&mut self, slot: u64) {
        assert!(self.log.insert(Slot(slot), SlotState::Damaged).is_some(), "slot {slot} was never written");
    }

    /// Whether a record is unreadable.
    pub fn is_damaged(&self) -> bool {
        self.tail_damaged || self.log.values().any(|record| matches!(record, SlotState::Damaged))
    }

    /// The records of a range, as many as fit, and at least one.
    pub fn read(&self, first: Slot, last: Slot, bytes_max: u64) -> Vec<P::Record> {
        let mut bytes = 0;
        let range = self.log.range(first..=last).map_while(|(_, record)| record.clone().ok());
        let fits = |record: &P::Record| {
            let is_first = bytes == 0;
            bytes += record.to_bytes().len() as u64;
            is_first || bytes <= bytes_max
        };
        range.take_while(fits).collect()
    }

    /// Every slot from the first on, as a restart finds them.
    pub fn found(&self) -> Vec<SlotState<P::Record>> {
        let slots = (self.first.0..=self.last().0).map(Slot);
        slots.map(|slot| self.log.get(&slot).cloned().unwrap_or(SlotState::Missing)).collect()
    }
}
