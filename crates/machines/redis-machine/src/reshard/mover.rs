//! Decides the steps of one transfer. It keeps nothing that a crash could lose: a new mover asks both shards how far they are.

use std::ops::Range;

use super::slot_map::Transfer;
use super::slot_set::{SlotRange, SlotSet};
use super::step::{Attempt, Chunk, Report, Step};
use crate::slot::{SLOTS, slot_of};
use crate::snapshot::write_key;
use crate::store::Database;

/// How much is moved at a time. Writes to the slots of one attempt wait until it is done.
#[derive(Clone, Copy, Debug)]
pub struct MoveLimits {
    /// The most slots of an attempt.
    pub slots: u16,
    /// The most bytes of an attempt of several slots. A chunk ends with the first piece that reaches this size.
    pub bytes: usize,
}

/// The keys of the source at one moment. Cheap to take.
#[derive(Clone, Debug)]
pub struct SourceKeys(pub(crate) Database);

/// Which shard a step is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The one that gives slots.
    Source,
    /// The one that takes them.
    Target,
}

/// Moves the slots of one transfer, lowest first. The caller alternates between [`next_step`](Mover::next_step) and
/// [`on_report`](Mover::on_report).
#[derive(Debug)]
pub struct Mover {
    epoch: u32,
    transfer: Transfer,
    limits: MoveLimits,
    /// The slots before this one are known to have moved.
    next_slot: u16,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    InspectSource,
    InspectTarget {
        source: Report,
    },
    /// `frozen` is what an earlier mover left unfinished.
    Freeze {
        frozen: Option<SlotRange>,
    },
    Frozen(Attempt),
    Copy(Copier),
    Release(Attempt),
    Activate {
        attempt: Attempt,
        now_ms: i64,
    },
}

/// Cuts the keys of an attempt into chunks.
#[derive(Debug)]
struct Copier {
    attempt: Attempt,
    keys: Database,
    /// Of the keys that are not written completely.
    ranks: Range<usize>,
    /// The next piece of the first of them.
    piece: usize,
    chunks: u32,
}

impl SourceKeys {
    /// The bytes in each slot. It visits every key.
    pub fn slot_sizes(&self) -> Vec<u64> {
        let mut sizes = vec![0; SLOTS];
        for (key, entry) in self.0.entries().iter() {
            sizes[slot_of(key)] += entry.size(key);
        }
        sizes
    }
}

impl Mover {
    /// A mover for the first pending transfer of a prepared reshard.
    pub fn new(epoch: u32, transfer: Transfer, limits: MoveLimits) -> Mover {
        Mover { epoch, transfer, limits, next_slot: transfer.slots.start, phase: Phase::InspectSource }
    }

    /// The part of the transfer that is known to be done.
    pub fn moved(&self) -> Transfer {
        Transfer { slots: SlotRange { end: self.next_slot, ..self.transfer.slots }, ..self.transfer }
    }

    /// Whether no slot is on its way, so that the mover can be dropped without delaying a client.
    pub fn is_between_attempts(&self) -> bool {
        matches!(self.phase, Phase::Freeze { frozen: None })
    }

    /// The next step; `None` when the transfer is done. `source` must be taken after the last step was applied.
    pub fn next_step(&mut self, SourceKeys(source): SourceKeys) -> Option<(Side, Step)> {
        if self.next_slot >= self.transfer.slots.end {
            return None;
        }
        Some(match &mut self.phase {
            Phase::InspectSource => (Side::Source, Step::Inspect),
            Phase::InspectTarget { .. } => (Side::Target, Step::Inspect),
            Phase::Freeze { frozen } => {
                let slots = frozen.unwrap_or_else(|| self.choose_slots(&source));
                (Side::Source, Step::Freeze { epoch: self.epoch, slots })
            }
            Phase::Frozen(attempt) => {
                let ranks = source.ranks_of(attempt.slots);
                let mut copy = Copier { attempt: *attempt, keys: source, ranks, piece: 0, chunks: 0 };
                let chunk = copy.next_chunk(self.limits.bytes);
                self.phase = Phase::Copy(copy);
                (Side::Target, Step::Load(chunk))
            }
            Phase::Copy(copy) => (Side::Target, Step::Load(copy.next_chunk(self.limits.bytes))),
            Phase::Release(attempt) => (Side::Source, Step::Release(*attempt)),
            Phase::Activate { attempt, now_ms } => {
                (Side::Target, Step::Activate { attempt: *attempt, now_ms: *now_ms })
            }
        })
    }

    /// Takes the answer to the last step. Returns false if it was refused, and the mover starts over. If no answer comes, use a new mover.
    pub fn on_report(&mut self, report: Report) -> bool {
        let phase = std::mem::replace(&mut self.phase, Phase::InspectSource);
        let next =
            if report.is_accepted && report.epoch == self.epoch { self.after(phase, report) } else { None };
        next.map(|next| self.phase = next).is_some()
    }

    fn after(&mut self, phase: Phase, report: Report) -> Option<Phase> {
        Some(match phase {
            Phase::InspectSource => Phase::InspectTarget { source: report },
            Phase::InspectTarget { source } => self.resume(&source, &report),
            Phase::Freeze { .. } | Phase::Frozen(_) => Phase::Frozen(report.outgoing?),
            Phase::Copy(copy) if copy.ranks.is_empty() => Phase::Release(copy.attempt),
            Phase::Copy(copy) => Phase::Copy(copy),
            Phase::Release(attempt) => Phase::Activate { attempt, now_ms: report.now_ms },
            Phase::Activate { .. } => {
                self.note_moved(&report.owned);
                Phase::Freeze { frozen: None }
            }
        })
    }

    /// Goes on where an earlier mover stopped. The source was asked first, so what it had released is staged or owned by the target.
    fn resume(&mut self, source: &Report, target: &Report) -> Phase {
        self.note_moved(&target.owned);
        match target.incoming {
            // SingleOwner. Slots of a later transfer are staged only once this one is done, and then no step follows.
            Some(attempt) if source.owned.count_in(attempt.slots) == 0 => {
                Phase::Activate { attempt, now_ms: source.now_ms }
            }
            _ => Phase::Freeze { frozen: source.outgoing.map(|attempt| attempt.slots) },
        }
    }

    fn note_moved(&mut self, target_slots: &SlotSet) {
        let left = SlotSet::from(self.transfer.slots).without(target_slots);
        self.next_slot = left.ranges().first().map_or(self.transfer.slots.end, |range| range.start);
    }

    /// As many of the next slots as the limits allow, and at least one.
    fn choose_slots(&self, source: &Database) -> SlotRange {
        let start = self.next_slot;
        let most = SlotRange { start, end: self.transfer.slots.end.min(start + self.limits.slots) };
        let mut bytes = 0;
        for (key, entry) in source.entries().range(source.ranks_of(most)) {
            bytes += entry.size(key) as usize;
            if bytes > self.limits.bytes {
                return SlotRange { start, end: (slot_of(key) as u16).max(start + 1) };
            }
        }
        most
    }
}

impl Copier {
    fn next_chunk(&mut self, limit: usize) -> Chunk {
        let mut pieces = Vec::new();
        for (key, entry) in self.keys.entries().range(self.ranks.clone()) {
            match write_key(key, entry, self.piece, limit, &mut pieces) {
                Some(piece) => self.piece = piece,
                None => (self.ranks.start, self.piece) = (self.ranks.start + 1, 0),
            }
            if pieces.len() >= limit {
                break;
            }
        }
        self.chunks += 1;
        Chunk {
            attempt: self.attempt,
            index: self.chunks - 1,
            is_last: self.ranks.is_empty(),
            pieces: pieces.into(),
        }
    }
}
