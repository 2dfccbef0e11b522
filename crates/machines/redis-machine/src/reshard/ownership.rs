//! The slots that a shard owns, and which steps it accepts.

use bytes::Bytes;

use super::slot_set::{SlotRange, SlotSet};
use super::step::{Attempt, Chunk, Report};
use crate::request::Refusal;

/// Replicated. A shard has none until its first reshard: until then every front-end has the same map.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ownership {
    pub(crate) epoch: u32,
    pub(crate) owned: SlotSet,
    pub(crate) outgoing: Option<Attempt>,
    pub(super) incoming: Option<Incoming>,
}

/// How far a copy has come. Its keys are in `State::staged`.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    attempt: Attempt,
    chunks: u32,
    is_complete: bool,
    /// The key that the next chunk may continue.
    pub(super) last_key: Bytes,
}

types::wire_fields! {
    Ownership { epoch, owned, outgoing, incoming }
    Incoming { attempt, chunks, is_complete, last_key }
}

/// What a chunk is to the target.
pub(super) enum ChunkOrder {
    /// It begins a copy, which replaces any earlier one.
    First,
    Next,
    Repeated,
    Refused,
}

impl Ownership {
    /// Fails unless a command may use `slot`.
    pub(crate) fn check(&self, slot: usize, only_reads: bool) -> Result<(), Refusal> {
        if !self.owned.contains(slot) {
            return Err(Refusal::NotOwned);
        }
        let is_frozen = self.outgoing.is_some_and(|attempt| attempt.slots.contains(slot));
        if is_frozen && !only_reads { Err(Refusal::Frozen) } else { Ok(()) }
    }

    pub(super) fn report(&self, is_accepted: bool, now_ms: i64) -> Report {
        Report {
            is_accepted,
            epoch: self.epoch,
            owned: self.owned.clone(),
            outgoing: self.outgoing,
            incoming: self.incoming.as_ref().map(|incoming| incoming.attempt),
            now_ms,
        }
    }

    pub(super) fn freeze(&mut self, epoch: u32, slots: SlotRange) -> bool {
        let is_possible = epoch == self.epoch
            && self.owned.count_in(slots) == slots.len()
            && self.outgoing.is_none_or(|attempt| attempt.slots == slots);
        if is_possible {
            let number = self.outgoing.map_or(1, |attempt| attempt.number.saturating_add(1));
            self.outgoing = Some(Attempt { epoch, slots, number });
        }
        is_possible
    }

    /// Whether `State::staged` holds the keys of the outgoing slots.
    pub(super) fn has_surrendered(&self) -> bool {
        self.outgoing.is_some_and(|attempt| self.owned.count_in(attempt.slots) == 0)
    }

    pub(super) fn surrender(&mut self, attempt: Attempt) -> bool {
        // The keys go to `State::staged`, so nothing may be there.
        let is_possible =
            self.outgoing == Some(attempt) && !self.has_surrendered() && self.incoming.is_none();
        if is_possible {
            self.owned.remove(attempt.slots);
        }
        is_possible
    }

    pub(super) fn release(&mut self, attempt: Attempt) -> bool {
        // CopiedBeforeReleased: a later attempt may have made the target discard this one's copy.
        let is_latest = self.outgoing.take_if(|latest| *latest == attempt).is_some();
        if is_latest {
            self.owned.remove(attempt.slots);
        }
        is_latest
    }

    pub(super) fn order_of(&self, Chunk { attempt, index, .. }: &Chunk) -> ChunkOrder {
        if attempt.epoch != self.epoch || self.owned.count_in(attempt.slots) > 0 || self.has_surrendered() {
            return ChunkOrder::Refused;
        }
        let supersedes = |staged: Attempt| staged.slots == attempt.slots && staged.number < attempt.number;
        match &self.incoming {
            Some(incoming) if incoming.attempt == *attempt && *index < incoming.chunks => {
                ChunkOrder::Repeated
            }
            Some(incoming) if incoming.attempt == *attempt && *index == incoming.chunks => ChunkOrder::Next,
            Some(incoming) if *index == 0 && supersedes(incoming.attempt) => ChunkOrder::First,
            None if *index == 0 => ChunkOrder::First,
            _ => ChunkOrder::Refused,
        }
    }

    pub(super) fn note_staged(&mut self, chunk: &Chunk, last_key: Bytes) {
        let (chunks, is_complete) = (chunk.index.saturating_add(1), chunk.is_last);
        self.incoming = Some(Incoming { attempt: chunk.attempt, chunks, is_complete, last_key });
    }

    /// Activates whichever attempt is staged, if its copy is complete.
    pub(crate) fn activate_staged(&mut self) -> bool {
        self.incoming.as_ref().map(|incoming| incoming.attempt).is_some_and(|attempt| self.activate(attempt))
    }

    pub(super) fn activate(&mut self, attempt: Attempt) -> bool {
        let is_staged =
            self.incoming.take_if(|incoming| incoming.attempt == attempt && incoming.is_complete).is_some();
        if is_staged {
            self.owned.insert(attempt.slots);
        }
        is_staged
    }
}
