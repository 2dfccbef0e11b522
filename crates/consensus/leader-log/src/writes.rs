//! Collects a batch's changes into one disk write, and tracks which write each slot and the meta record wait for.
//!
//! A *slot* is a log index. The *meta record* is the durable state besides the log, such as the epoch (term, ballot or view) and the
//! vote. The *driver* is the I/O layer that runs the replica. A *gate* is the disk write that must be durable before a message or event
//! is released.
//!
//! ```text
//!   step: put, truncate, save_meta ──▶ ops ──flush──▶ Persist{seq} ──▶ disk ──▶ Durable{upto}
//!                │                                                               │
//!         gate_slot, gate_meta: the seq to wait for            durable_slot ◀────┘
//! ```
//!
//! A *step* handles one input, and a *flush* ends a batch of them. The driver makes writes durable in order, so one sequence number names
//! all the writes that a message waits for. `WriteSeq::NONE` means that it waits for none.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use std::time::Duration;
use std::vec::Drain;

use consensus::WriteSeq;
use types::{Slot, Time, assert_invariant};

use crate::Record;

/// The next write reuses the room of this many operations.
const KEPT_OPS_MAX: usize = 16;

/// One change to the log on disk: a [`consensus::StoreOp`] without the protocol's type parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOp {
    /// Write the record of a slot.
    Put(Slot, Record),
    /// Delete this slot and all above it.
    TruncateFrom(Slot),
    /// Delete this slot and all below it.
    CompactTo(Slot),
    /// Delete the whole log, and continue after this slot.
    ResetTo(Slot),
}

/// The writes in flight, and how much of the log is durable.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    /// The last write that was handed to the driver.
    issued: WriteSeq,
    /// The last write that the driver has reported as durable.
    durable: WriteSeq,
    /// The next write, still being collected.
    ops: Vec<LogOp>,
    /// Whether the next write includes the meta record.
    meta_due: bool,
    /// When the disk last completed a write, or got one while it was idle. `None` while it is idle.
    busy_since: Option<Time>,
    /// The last write that holds the meta record.
    meta: WriteSeq,
    /// The last of those that may have changed the epoch, or this replica's right to count in quorums.
    epoch: WriteSeq,
    /// The writes in flight, each with the slot up to which the log is durable once it completes. A truncation lowers these slots, so
    /// that an earlier write does not make a slot look durable that has since been overwritten.
    log: VecDeque<(WriteSeq, Slot)>,
    durable_slot: Slot,
}

impl Writes {
    /// No write is in flight, and the log is durable up to `durable_slot`.
    pub fn new(durable_slot: Slot) -> Writes {
        Writes { durable_slot, ..Writes::default() }
    }

    /// Appends `record` at `slot`.
    pub fn put(&mut self, slot: Slot, record: Record) {
        let end = self.log.back().map_or(self.durable_slot, |(_, end)| *end);
        assert_invariant!(
            slot == end.next(),
            LogContiguous,
            "writing {slot:?}, but the written log ends at {end:?}"
        );
        self.ops.push(LogOp::Put(slot, record));
        self.reach(slot, self.issued.next());
    }

    /// Writes `record` beyond a gap in the log (Multi-Paxos). Returns the sequence number of its write, to be passed to
    /// [`reach`](Writes::reach) once the gap is filled.
    pub fn put_ahead(&mut self, slot: Slot, record: Record) -> WriteSeq {
        self.ops.push(LogOp::Put(slot, record));
        self.issued.next()
    }

    /// Extends the log to `slot`, whose record is in write `written`.
    pub fn reach(&mut self, slot: Slot, written: WriteSeq) {
        // A slot counts as durable only when all slots below it are.
        let written = self.log.back().map_or(written, |(last, _)| written.max(*last));
        match self.log.back_mut() {
            _ if written <= self.durable => self.durable_slot = self.durable_slot.max(slot),
            Some((last, end)) if *last == written => *end = slot,
            _ => self.log.push_back((written, slot)),
        }
    }

    /// Shortens the log to `end`, without deleting the records above it from the disk. Multi-Paxos keeps such records as accepted values
    /// outside its log.
    pub fn retract_to(&mut self, end: Slot) {
        self.durable_slot = self.durable_slot.min(end);
        for (_, slot) in &mut self.log {
            *slot = (*slot).min(end);
        }
    }

    /// Deletes `from` and everything above it.
    pub fn truncate_from(&mut self, from: Slot) {
        self.ops.push(LogOp::TruncateFrom(from));
        self.retract_to(from.prev());
    }

    /// Deletes `upto` and everything below it.
    pub fn compact_to(&mut self, upto: Slot) {
        self.ops.push(LogOp::CompactTo(upto));
    }

    /// Deletes the whole log and continues after `at`, up to which the state machine is durable.
    pub fn reset_to(&mut self, at: Slot) {
        self.ops.push(LogOp::ResetTo(at));
        self.log.clear();
        self.durable_slot = self.durable_slot.min(at);
        self.reach(at, self.issued.next());
    }

    /// Adds the meta record to the next write, and makes [`gate_meta`](Writes::gate_meta) wait for it.
    pub fn save_meta(&mut self) {
        self.save_meta_in_epoch();
        self.epoch = self.meta;
    }

    /// Like [`save_meta`](Writes::save_meta), for a change that only describes the log, so that [`gate_epoch`](Writes::gate_epoch) need
    /// not wait for it.
    pub fn save_meta_in_epoch(&mut self) {
        self.meta_due = true;
        self.meta = self.issued.next();
    }

    /// Adds the meta record to the next write only if the log is being written anyway, and makes no message wait for it. This suits state
    /// that a crash may safely lose.
    pub fn carry_meta(&mut self) {
        self.meta_due |= !self.ops.is_empty();
    }

    /// Whether the next write holds the meta record.
    #[inline]
    pub fn takes_meta(&self) -> bool {
        self.meta_due
    }

    /// The write after which the log is durable up to `slot`.
    pub fn gate_slot(&self, slot: Slot) -> WriteSeq {
        if slot <= self.durable_slot {
            return WriteSeq::NONE;
        }
        let covering = self.log.partition_point(|(_, end)| *end < slot);
        self.log.get(covering).map_or(self.issued, |(seq, _)| *seq)
    }

    /// Whether the log is durable up to `slot` once write `gate` is. Assertions use this inverse of `gate_slot`.
    pub(crate) fn covers(&self, gate: WriteSeq, slot: Slot) -> bool {
        let completed = self.log.partition_point(|(seq, _)| *seq <= gate);
        slot <= self.durable_slot || (completed > 0 && slot <= self.log[completed - 1].1)
    }

    /// The write after which the current epoch and vote are durable.
    #[inline]
    pub fn gate_meta(&self) -> WriteSeq {
        if self.meta <= self.durable { WriteSeq::NONE } else { self.meta }
    }

    /// The write after which the current epoch is durable. Replies to heartbeats wait for nothing else: a leader would take a follower
    /// with a slow disk for a dead one, and step down.
    #[inline]
    pub fn gate_epoch(&self) -> WriteSeq {
        if self.epoch <= self.durable { WriteSeq::NONE } else { self.epoch }
    }

    /// The last slot up to which the log is durable.
    #[inline]
    pub fn durable_slot(&self) -> Slot {
        self.durable_slot
    }

    /// Records that every write up to `upto` is durable.
    pub fn durable(&mut self, now: Time, upto: WriteSeq) {
        let before = self.durable;
        self.durable = self.durable.max(upto.min(self.issued));
        if self.durable == self.issued {
            self.busy_since = None;
            self.ops.shrink_to(KEPT_OPS_MAX);
        } else if self.durable > before {
            self.busy_since = Some(now);
        }
        while let Some((seq, slot)) = self.log.front().copied()
            && seq <= self.durable
        {
            self.durable_slot = self.durable_slot.max(slot);
            self.log.pop_front();
        }
    }

    /// Issues the collected write, unless it is empty. The caller adds the meta record if [`takes_meta`](Writes::takes_meta) was true
    /// before.
    #[inline]
    pub fn take(&mut self, now: Time) -> Option<(WriteSeq, Drain<'_, LogOp>)> {
        if self.ops.is_empty() && !self.meta_due {
            return None;
        }
        self.meta_due = false;
        self.busy_since.get_or_insert(now);
        self.issued = self.issued.next();
        Some((self.issued, self.ops.drain(..)))
    }

    /// How long the disk has been busy without completing a write.
    pub fn stalled_for(&self, now: Time) -> Duration {
        self.busy_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl Hash for Writes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Equivalent states must hash alike for the model checker. So this omits the operations, which repeat the log and the meta
        // record, and hashes sequence numbers relative to the last durable one.
        let ahead = |seq: WriteSeq| seq.0.saturating_sub(self.durable.0);
        (
            ahead(self.issued),
            self.ops.len(),
            self.meta_due,
            ahead(self.meta),
            ahead(self.epoch),
            self.durable_slot,
            self.log.len(),
        )
            .hash(state);
        self.log.iter().for_each(|(seq, end)| (ahead(*seq), end).hash(state));
        self.busy_since.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus::Entry;

    fn put(writes: &mut Writes, slots: std::ops::RangeInclusive<u64>) {
        for slot in slots {
            writes.put(Slot(slot), Record { epoch: types::Epoch::of(1), entry: Entry::noop() });
        }
    }

    #[test]
    fn each_slot_waits_for_its_own_write() {
        let mut writes = Writes::new(Slot(2));
        put(&mut writes, 3..=5);
        assert_eq!(writes.take(Time(0)).map(|(seq, ops)| (seq, ops.len())), Some((WriteSeq(1), 3)));
        put(&mut writes, 6..=6);
        let gates = |writes: &Writes| [2, 3, 5, 6].map(|slot| writes.gate_slot(Slot(slot)).0);
        assert_eq!(gates(&writes), [0, 1, 1, 2], "slot 6 waits for write 2, which is not issued yet");
        writes.take(Time(0));
        writes.durable(Time(0), WriteSeq(1));
        assert_eq!((writes.durable_slot(), gates(&writes)), (Slot(5), [0, 0, 0, 2]));
        writes.durable(Time(0), WriteSeq(2));
        assert_eq!(writes.durable_slot(), Slot(6));
        assert!(writes.take(Time(0)).is_none(), "nothing is left to write");
    }

    /// A write that completes after a truncation does not make the truncated slots durable.
    #[test]
    fn a_truncation_lowers_the_durable_slot_of_earlier_writes() {
        let mut writes = Writes::new(Slot(0));
        put(&mut writes, 1..=10);
        writes.take(Time(0));
        writes.truncate_from(Slot(5));
        put(&mut writes, 5..=6);
        writes.take(Time(0));
        writes.durable(Time(0), WriteSeq(1));
        assert_eq!((writes.durable_slot(), writes.gate_slot(Slot(5))), (Slot(4), WriteSeq(2)));
        writes.durable(Time(0), WriteSeq(2));
        assert_eq!(writes.durable_slot(), Slot(6));
        writes.truncate_from(Slot(3));
        assert_eq!(writes.durable_slot(), Slot(2), "the durable slot falls before the truncation is durable");
    }

    #[test]
    fn a_gate_covers_the_slots_of_its_write_and_of_earlier_ones() {
        let mut writes = Writes::new(Slot(2));
        put(&mut writes, 3..=5);
        writes.take(Time(0));
        put(&mut writes, 6..=6);
        let covered = |gate| (0..=9).filter(|slot| writes.covers(WriteSeq(gate), Slot(*slot))).max();
        assert_eq!([0, 1, 2, 3].map(covered), [2, 5, 6, 6].map(Some));
    }

    #[test]
    #[should_panic(expected = "invariant LogContiguous is broken")]
    fn a_write_after_a_gap_trips_an_assertion() {
        put(&mut Writes::new(Slot(2)), 4..=4);
    }

    #[test]
    fn votes_and_entries_share_one_queue() {
        let mut writes = Writes::new(Slot(0));
        writes.save_meta();
        assert_eq!(writes.gate_meta(), WriteSeq(1));
        writes.save_meta();
        put(&mut writes, 1..=1);
        assert!(writes.takes_meta());
        let Some((_, ops)) = writes.take(Time(0)) else { panic!("nothing to write") };
        let ops = Vec::from_iter(ops);
        assert!(matches!(&ops[..], [LogOp::Put(Slot(1), _)]) && !writes.takes_meta());
        writes.durable(Time(0), WriteSeq(1));
        assert_eq!(writes.gate_meta(), WriteSeq::NONE);
    }

    #[test]
    fn the_epoch_does_not_wait_for_a_later_change_within_it() {
        let mut writes = Writes::new(Slot(0));
        writes.save_meta();
        writes.take(Time(0));
        writes.save_meta_in_epoch();
        assert_eq!((writes.gate_epoch(), writes.gate_meta()), (WriteSeq(1), WriteSeq(2)));
        writes.durable(Time(0), WriteSeq(1));
        assert_eq!((writes.gate_epoch(), writes.gate_meta()), (WriteSeq::NONE, WriteSeq(2)));
    }

    #[test]
    fn a_disk_stalls_while_it_finishes_nothing() {
        let mut writes = Writes::new(Slot(0));
        let stalled = |writes: &Writes, now| writes.stalled_for(Time(now)).as_nanos();
        assert_eq!(stalled(&writes, 9), 0, "an idle disk is not stalled");
        put(&mut writes, 1..=1);
        writes.take(Time(10));
        put(&mut writes, 2..=2);
        writes.take(Time(20));
        assert_eq!(stalled(&writes, 25), 15);
        writes.durable(Time(30), WriteSeq(1));
        assert_eq!(stalled(&writes, 35), 5, "each completed write restarts the stall timer");
        writes.durable(Time(40), WriteSeq(2));
        assert_eq!(stalled(&writes, 99), 0);
    }

    #[test]
    fn a_reset_is_itself_a_write_to_wait_for() {
        let mut writes = Writes::new(Slot(3));
        put(&mut writes, 4..=9);
        writes.take(Time(0));
        writes.reset_to(Slot(100));
        assert_eq!((writes.durable_slot(), writes.gate_slot(Slot(100))), (Slot(3), WriteSeq(2)));
        writes.take(Time(0));
        writes.durable(Time(0), WriteSeq(2));
        assert_eq!(writes.durable_slot(), Slot(100));
    }
}
