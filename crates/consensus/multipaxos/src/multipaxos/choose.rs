//! Phase 2 at the leader: each slot is chosen by a quorum for itself.
//!
//! ```text
//!              8   9   10
//!   leader     ✓   ✓   ✓
//!   n2         ✓   .   ✓      acknowledged up to 8, and 10 by itself
//!   n3         ✓   ✓   .      acknowledged up to 9
//!              ───────────    all three are chosen, although nobody but the leader has all three
//! ```
//!
//! The shared base counts what each peer has without gaps; this file adds what they have beyond one.

use std::collections::BTreeMap;

use consensus::Out;
use leader_log::Stamp;
use types::{NodeId, Now, Slot, Time};

use super::MultiPaxos;

/// Who has accepted which slots beyond a gap, and by which memory.
pub(crate) type Ahead = BTreeMap<Slot, BTreeMap<NodeId, Stamp>>;

impl MultiPaxos {
    /// Phase 2b for slots beyond a gap.
    pub(crate) fn on_accepted(
        &mut self,
        now: Now,
        (from, by): (NodeId, Stamp),
        (first, last): (Slot, Slot),
        out: &mut Out<MultiPaxos>,
    ) {
        if !self.leads() || !self.note_stamp(now, from, by, Time(0), out) {
            return;
        }
        let (first, last) = (first.max(self.commit.next()), last.min(self.log.last()));
        for slot in (first.0..=last.0).map(Slot) {
            self.ahead.entry(slot).or_default().insert(from, by);
        }
    }

    /// R4: goes on with what is committed, one slot after the other. At every occasion: while a configuration waits for all below
    /// it, there may be no other. (Rare delays of the simulator, seed 1391, left a leader waiting for ever.)
    pub(crate) fn choose(&mut self) {
        while self.commit < self.log.last() && self.is_chosen(self.commit.next()) {
            let slot = self.commit.next();
            self.commit_to(slot);
        }
        self.ahead = self.ahead.split_off(&self.replica.commit.next());
    }

    /// Whether a quorum has durably accepted `slot` in this leader's ballot.
    fn is_chosen(&self, slot: Slot) -> bool {
        let Some(leading) = &self.leading else { return false };
        let told = self.ahead.get(&slot);
        self.is_quorum(|node| match leading.progress.get(&node) {
            _ if node == self.config.id => self.writes.durable_slot() >= slot,
            Some(progress) if self.counts(node, progress) => {
                let by = told.and_then(|told| told.get(&node));
                progress.matched >= slot || (by.is_some() && progress.stamp.as_ref() == by)
            }
            _ => false,
        })
    }
}
