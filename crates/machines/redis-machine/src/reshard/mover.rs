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
pub struct SourceKeys {
    pub(crate) owned: Database,
    pub(crate) surrendered: Database,
}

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
    /// Whether the source surrenders slots before it releases them.
    surrenders: bool,
    /// The slots before this one are known to have moved.
    next_slot: u16,
    /// The attempt under way and the source's time, once the source has surrendered its slots.
    surrendered: Option<(Attempt, i64)>,
    /// Whether the attempt under way is an earlier mover's.
    is_resuming: bool,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    InspectSource,
    InspectTarget {
        source: Report,
    },
    Freeze {
        /// What an earlier mover left unfinished.
        unfinished: Option<SlotRange>,
        /// The number of the attempt that the target stages, or 0.
        staged_number: u32,
    },
    Frozen(Attempt),
    Copy(Copier),
    /// The source gives the slots up.
    HandOver(Attempt),
    Activate {
        attempt: Attempt,
        now_ms: i64,
    },
    /// The target owns the slots, and the source deletes what it has kept of them.
    Discard(Attempt),
}

const NEXT_ATTEMPT: Phase = Phase::Freeze { unfinished: None, staged_number: 0 };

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
        for (key, entry) in self.owned.entries().iter() {
            sizes[slot_of(key)] += entry.size(key);
        }
        sizes
    }
}

impl Mover {
    /// A mover for the first pending transfer of a prepared reshard.
    pub fn new(epoch: u32, transfer: Transfer, limits: MoveLimits) -> Mover {
        Mover {
            epoch,
            transfer,
            limits,
            surrenders: false,
            next_slot: transfer.slots.start,
            surrendered: None,
            is_resuming: false,
            phase: Phase::InspectSource,
        }
    }

    /// The same mover, whose source keeps the keys until the target owns them. It needs `Feature::RepairableReshards`.
    #[must_use]
    pub fn surrendering(self) -> Mover {
        Mover { surrenders: true, ..self }
    }

    /// The part of the transfer that is known to be done.
    pub fn moved(&self) -> Transfer {
        Transfer { slots: SlotRange { end: self.next_slot, ..self.transfer.slots }, ..self.transfer }
    }

    /// Whether no slot is on its way, so that the mover can be dropped without delaying a client.
    pub fn is_between_attempts(&self) -> bool {
        matches!(self.phase, Phase::Freeze { unfinished: None, .. })
    }

    /// Whether the next step deletes keys that the target owns. It must wait until every replica of both shards has logged the steps so
    /// far (`KeptUntilReplicated`).
    pub fn is_discarding(&self) -> bool {
        matches!(self.phase, Phase::Discard(_))
    }

    /// The next step; `None` when the transfer is done. `source` must be taken after the last step was applied.
    pub fn next_step(&mut self, source: SourceKeys) -> Option<(Side, Step)> {
        if self.is_done() {
            return None;
        }
        Some(match &mut self.phase {
            Phase::InspectSource => (Side::Source, Step::Inspect),
            Phase::InspectTarget { .. } => (Side::Target, Step::Inspect),
            Phase::Freeze { unfinished, .. } => {
                let slots = unfinished.unwrap_or_else(|| self.choose_slots(&source.owned));
                (Side::Source, Step::Freeze { epoch: self.epoch, slots })
            }
            Phase::Frozen(attempt) => {
                let keys = if self.surrendered.is_some() { source.surrendered } else { source.owned };
                let ranks = keys.ranks_of(attempt.slots);
                let mut copy = Copier { attempt: *attempt, keys, ranks, piece: 0, chunks: 0 };
                let chunk = copy.next_chunk(self.limits.bytes);
                self.phase = Phase::Copy(copy);
                (Side::Target, Step::Load(chunk))
            }
            Phase::Copy(copy) => (Side::Target, Step::Load(copy.next_chunk(self.limits.bytes))),
            Phase::HandOver(attempt) if self.surrenders => (Side::Source, Step::Surrender(*attempt)),
            Phase::HandOver(attempt) | Phase::Discard(attempt) => (Side::Source, Step::Release(*attempt)),
            Phase::Activate { attempt, now_ms } => {
                (Side::Target, Step::Activate { attempt: *attempt, now_ms: *now_ms })
            }
        })
    }

    /// Takes the answer to the last step. Returns false if it was refused, and the mover starts over. If no answer comes, use a new mover.
    pub fn on_report(&mut self, report: Report) -> bool {
        let phase = std::mem::replace(&mut self.phase, Phase::InspectSource);
        let next = match report.is_accepted {
            _ if report.epoch != self.epoch => None,
            true => self.after(phase, report),
            false => self.after_refusal(&phase, &report),
        };
        next.map(|next| self.phase = next).is_some()
    }

    fn after(&mut self, phase: Phase, report: Report) -> Option<Phase> {
        Some(match phase {
            Phase::InspectSource => Phase::InspectTarget { source: report },
            Phase::InspectTarget { source } => self.resume(&source, &report)?,
            Phase::Freeze { staged_number, .. } => {
                let attempt = report.outgoing?;
                self.is_resuming = false;
                // After a quorum repair the source may have forgotten attempts. The target would take new chunks for repeated ones.
                match attempt.number > staged_number {
                    true => Phase::Frozen(attempt),
                    false => Phase::Freeze { unfinished: Some(attempt.slots), staged_number },
                }
            }
            Phase::Frozen(_) => return None,
            Phase::Copy(copy) if !copy.ranks.is_empty() => Phase::Copy(copy),
            Phase::Copy(Copier { attempt, .. }) => match self.surrendered {
                Some((_, now_ms)) => Phase::Activate { attempt, now_ms },
                None => Phase::HandOver(attempt),
            },
            Phase::HandOver(attempt) => {
                self.surrendered = self.surrenders.then_some((attempt, report.now_ms));
                Phase::Activate { attempt, now_ms: report.now_ms }
            }
            Phase::Activate { .. } => match self.surrendered.take() {
                Some((attempt, _)) => Phase::Discard(attempt),
                None => {
                    self.note_moved(&report.owned);
                    NEXT_ATTEMPT
                }
            },
            // The target may be a further attempt ahead.
            Phase::Discard(_) if self.is_resuming => Phase::InspectSource,
            Phase::Discard(attempt) => {
                self.next_slot = attempt.slots.end;
                NEXT_ATTEMPT
            }
        })
    }

    /// Copies surrendered keys again if the target has lost its copy in a quorum repair.
    fn after_refusal(&self, phase: &Phase, target: &Report) -> Option<Phase> {
        let (Attempt { slots, number, .. }, _) = self.surrendered?;
        if !matches!(phase, Phase::Activate { .. }) || target.owned.count_in(slots) > 0 {
            return None;
        }
        // The source numbers no further attempt for slots that it has given up.
        let latest = target.incoming.map_or(number, |staged| staged.number.max(number));
        Some(Phase::Frozen(Attempt { epoch: self.epoch, slots, number: latest.saturating_add(1) }))
    }

    /// Goes on where an earlier mover stopped. The source was asked first, so what it had given up is staged or owned by the target,
    /// unless a quorum repair has shortened a log. `None` if both claim slots, which they also seem to do while another mover is at work.
    fn resume(&mut self, source: &Report, target: &Report) -> Option<Phase> {
        (self.surrendered, self.is_resuming) = (None, true);
        let range = SlotSet::from(self.transfer.slots);
        let is_ours = |attempt: &Attempt| range.count_in(attempt.slots) > 0;
        let (outgoing, incoming) = (source.outgoing.filter(is_ours), target.incoming.filter(is_ours));
        if let Some(attempt) = outgoing {
            if target.owned.count_in(attempt.slots) == attempt.slots.len() {
                return Some(Phase::Discard(attempt));
            }
            if source.owned.count_in(attempt.slots) == 0 {
                self.surrendered = Some((attempt, source.now_ms));
                let staged = incoming.filter(|it| it.slots == attempt.slots && it.number >= attempt.number);
                return Some(Phase::Activate { attempt: staged.unwrap_or(attempt), now_ms: source.now_ms });
            }
        }
        // Clients still reach the source, and may have written to these slots. Skipping them would lose that.
        if !range.intersection(&source.owned).intersection(&target.owned).is_empty() {
            return None;
        }
        self.note_moved(&target.owned);
        Some(match incoming {
            // SingleOwner.
            Some(attempt) if source.owned.count_in(attempt.slots) == 0 => {
                Phase::Activate { attempt, now_ms: source.now_ms }
            }
            _ => Phase::Freeze {
                unfinished: outgoing.or(incoming).map(|attempt| attempt.slots),
                staged_number: incoming.map_or(0, |attempt| attempt.number),
            },
        })
    }

    fn is_done(&self) -> bool {
        self.next_slot >= self.transfer.slots.end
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
