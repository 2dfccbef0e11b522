//! Fetches the batches of which a replica knows only the digest, from a NEW-VIEW or a commit certificate.
//!
//! Small batches are spread over the peers, and asked for again with each status. Large ones come from one peer, oldest first, until that
//! peer stalls.

use std::collections::{BTreeMap, BTreeSet};

use consensus::REPEAT_BYTES_MAX;
use types::{NodeId, Now, Slot};

use super::Pbft;
use super::stall::Stall;
use crate::message::Body;
use crate::{Digest, Named};

/// The batches that this replica has asked for, and those that it has sent.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Fetches {
    /// The slots whose batch is asked for, and still missing.
    asked: BTreeSet<Slot>,
    /// How many batches have arrived.
    received: u64,
    stall: Stall,
    /// Counts statuses, so that a repeated fetch of a small batch goes to another peer.
    round: u64,
    /// Counts stalls, so that large batches then come from another peer.
    stalls: u64,
    /// The expected size of a missing batch: a decaying maximum of the latest ones.
    pub batch_bytes: u64,
    /// Bytes of batches sent to each peer since this replica's last status.
    sent_bytes: BTreeMap<NodeId, u64>,
    /// The answers to each peer that may still be on their way.
    answers: BTreeMap<NodeId, Answers>,
}

/// The batches that a peer was sent, and has not executed.
#[derive(Clone, Debug, Default, Hash)]
struct Answers {
    sizes: BTreeMap<(Slot, Digest), u64>,
    /// The sum of `sizes`.
    bytes: u64,
    stall: Stall,
}

impl Answers {
    fn forget_upto(&mut self, slot: Slot) {
        while let Some(first) = self.sizes.first_entry().filter(|first| first.key().0 <= slot) {
            self.bytes -= first.remove();
        }
    }

    /// Notes a batch, and returns whether to send it.
    fn admit(&mut self, batch: (Slot, Digest), bytes: u64) -> bool {
        let is_new = self.sizes.insert(batch, bytes).is_none();
        if is_new {
            self.bytes += bytes;
        }
        is_new || self.bytes <= REPEAT_BYTES_MAX
    }
}

/// The most batches that one call of `fetch_missing` asks for.
const FETCHES_MAX: usize = 64;
/// Batches count as large from this size on, since several are fetched at once.
const LARGE_BATCH_BYTES: u64 = REPEAT_BYTES_MAX / 4;

impl Fetches {
    pub fn note_size(&mut self, bytes: u64) {
        self.batch_bytes = bytes.max(self.batch_bytes - self.batch_bytes / 16);
    }

    pub fn are_large(&self) -> bool {
        self.batch_bytes > LARGE_BATCH_BYTES
    }
}

impl Pbft {
    /// Whether execution waits for large data that a quorum has committed. The primary is not to blame for the time that this takes.
    pub(crate) fn is_catching_up(&self) -> bool {
        let next = self.log.get(self.executed.next());
        let lacks_batch = next.is_some_and(|it| it.decided().is_some() && it.missing().is_some());
        self.fetches.are_large() && (lacks_batch || self.low_water_mark() > self.executed)
    }

    /// Asks for the missing batches that are not asked for yet.
    pub(crate) fn fetch_missing(&mut self) {
        let Fetches { batch_bytes, round, stalls, .. } = self.fetches;
        let are_large = self.fetches.are_large();
        // Batches far ahead of execution would delay the oldest, or a snapshot.
        let slots_max =
            if are_large { 2 + self.config.common.append_bytes_max / batch_bytes } else { u64::MAX };
        let near =
            self.log.above(self.executed).take_while(|(slot, _)| slot.above(self.executed) <= slots_max);
        let missing = near.filter_map(|(slot, instance)| Some((slot, instance.missing()?)));
        let missing: Vec<(Slot, Digest)> =
            missing.filter(|(slot, _)| !self.fetches.asked.contains(slot)).take(FETCHES_MAX).collect();
        let mut others = self.config.others();
        if are_large {
            // The link from the primary carries the new proposals.
            others.sort_by_key(|peer| Some(*peer) == self.config.primary(self.meta.view));
        }
        for (slot, digest) in missing {
            self.fetches.asked.insert(slot);
            let turn = if are_large { stalls } else { slot.0.wrapping_add(round) };
            if let Some(turn) = turn.checked_rem(others.len() as u64) {
                self.send(others[turn as usize], Body::Fetch { slot, digest });
            }
        }
    }

    /// Runs with each status: renews the peers' quotas, and has the next flush repeat the fetches that are small or have stalled.
    pub(crate) fn retry_fetches(&mut self, now: Now) {
        let fetches = &mut self.fetches;
        fetches.sent_bytes.clear();
        fetches.round += 1;
        if !fetches.are_large() {
            fetches.asked.clear();
        }
        fetches.asked.retain(|slot| self.log.get(*slot).is_some_and(|it| it.missing().is_some()));
        if fetches.asked.is_empty() {
            fetches.stall.stop();
        } else if fetches.stall.poll_stalled(&self.config.common, now.mono, fetches.received) {
            fetches.stalls += 1;
            fetches.asked.clear();
        }
    }

    /// Stores a fetched batch, if it is the one that the slot lacks. The replica may then be able to send its PREPARE.
    pub(crate) fn on_fetched(&mut self, slot: Slot, named: Named) {
        let Some(instance) = self.log.at(slot).filter(|instance| instance.missing() == Some(named.digest))
        else {
            return;
        };
        self.fetches.received += 1;
        self.fetches.note_size(named.batch.cost_bytes());
        instance.store_batch(named);
        self.writes.mark_dirty(slot);
        self.advance(slot);
    }

    /// Sends a batch to a peer that asks for it, within that peer's quota for this status period.
    pub(crate) fn on_fetch(&mut self, from: NodeId, slot: Slot, digest: Digest) {
        let instance = self.log.get(slot);
        let named = instance
            .and_then(|instance| instance.record.batches.iter().find(|it| it.digest == digest))
            .cloned();
        let sent = self.fetches.sent_bytes.entry(from).or_default();
        let answers = self.fetches.answers.entry(from).or_default();
        answers.forget_upto(self.log.first.prev());
        if let Some(named) = named.filter(|_| *sent < self.config.common.inflight_bytes_max)
            && answers.admit((slot, digest), named.batch.cost_bytes())
        {
            *sent += named.batch.cost_bytes();
            self.send(from, Body::Fetched { slot, named });
        }
    }

    /// Forgets the answers that a peer has executed, and all of them if it has stalled, so that it can fetch them again.
    pub(crate) fn expire_answers(&mut self, now: Now, peer: NodeId, executed: Slot) {
        let Some(answers) = self.fetches.answers.get_mut(&peer) else { return };
        answers.forget_upto(executed);
        if answers.stall.poll_repeat(&self.config.common, now.mono, executed.0, answers.bytes) {
            answers.forget_upto(Slot(u64::MAX));
        }
    }
}
