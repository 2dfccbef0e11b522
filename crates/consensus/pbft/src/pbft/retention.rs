//! Holds a snapshot, and the log after it, for each peer that catches up from it.
//!
//! A busy group can replace its snapshots faster than a peer fetches one. Without a hold, that peer would start again for ever.
//!
//! A hold begins with the offer of a snapshot, and then follows the peer's execution. It ends when the peer has caught up or falls silent,
//! or when its log exceeds `retained_bytes`. A Byzantine peer can therefore hold only one snapshot and that much log (`PerReplicaQuota`).

use std::collections::BTreeMap;

use types::{NodeId, Now, Slot, Time};

use super::Pbft;

/// What the lagging peers still need.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Holds(BTreeMap<NodeId, Hold>);

#[derive(Clone, Debug, Hash)]
struct Hold {
    /// The log after this slot is kept, and so is the snapshot of this slot if there is one.
    slot: Slot,
    heard_at: Time,
}

/// Election timeouts without a peer's status after which its hold ends.
const SILENT_TIMEOUTS_MAX: u32 = 8;
/// An estimate of the memory that the votes and certificates of one slot take.
const SLOT_OVERHEAD_BYTES: u64 = 4096;

impl Holds {
    /// Replaces the peer's hold.
    pub fn insert(&mut self, now: Time, peer: NodeId, slot: Slot) {
        self.0.insert(peer, Hold { slot, heard_at: now });
    }

    /// Ends the peer's hold if it is of a slot before `slot`.
    pub fn release_before(&mut self, peer: NodeId, slot: Slot) {
        self.0.retain(|id, hold| *id != peer || hold.slot >= slot);
    }

    pub fn slot_of(&self, peer: NodeId) -> Option<Slot> {
        self.0.get(&peer).map(|hold| hold.slot)
    }

    pub fn contains(&self, slot: Slot) -> bool {
        self.0.values().any(|hold| hold.slot == slot)
    }

    pub fn oldest(&self) -> Option<Slot> {
        self.0.values().map(|hold| hold.slot).min()
    }
}

impl Pbft {
    /// Renews a peer's hold from its status, or ends the hold if the peer has caught up.
    pub(crate) fn renew_hold(&mut self, now: Now, peer: NodeId, executed: Slot) {
        if executed >= self.executed {
            self.holds.0.remove(&peer);
        } else if let Some(slot) = self.holds.slot_of(peer) {
            self.holds.insert(now.mono, peer, slot.max(executed));
        }
    }

    pub(crate) fn release_silent_holds(&mut self, now: Now) {
        let timeout = self.config.common.election_timeout * SILENT_TIMEOUTS_MAX;
        self.holds.0.retain(|_, hold| now.mono < hold.heard_at + timeout);
    }

    /// Ends the holds that keep too much log. The last two snapshot intervals do not count, because they are kept anyway.
    pub(crate) fn release_oversized_holds(&mut self) {
        let Some(oldest) = self.holds.oldest() else { return };
        let is_recent = |slot: Slot| self.executed.above(slot) < 2 * self.config.snapshot_interval;
        let mut held = self.log.above(oldest).rev().skip_while(|(slot, _)| is_recent(*slot));
        let mut bytes = 0;
        let excess = held.find(|(_, instance)| {
            let batches: u64 = instance.record.batches.iter().map(|named| named.batch.cost_bytes()).sum();
            bytes += batches + SLOT_OVERHEAD_BYTES;
            bytes > self.config.common.retained_bytes
        });
        if let Some((slot, _)) = excess {
            self.holds.0.retain(|_, hold| hold.slot >= slot);
        }
    }
}
