//! Stable checkpoints, which move the water marks, and log compaction.
//!
//! ```text
//!   every `checkpoint_interval` slots:  Executed ══▶ a quorum: the checkpoint is stable        (this file)
//!   every `snapshot_interval` slots:    State digest ══▶ f + 1 equal: the snapshot is certified  (`snapshot`)
//! ```
//!
//! `══▶` is a broadcast by every replica. The stable checkpoint is the *low water mark*. Replicas propose and vote only in the *window*,
//! a fixed number of slots above it.
//!
//! The CHECKPOINT message of Castro and Liskov (OSDI 1999, §4.3) carries both the slot (sequence number) and the state's digest. Here
//! they are separate, so that the window never waits for a large state to be digested. Waiting could also block the window for ever:
//! after a power failure of all replicas, each can report its progress again, but none can digest a state that it has already moved past.

use std::collections::BTreeMap;

use consensus::Out;
use types::{NodeId, Slot, assert_invariant};

use super::Pbft;
use crate::statement::Reached;
use crate::{Integrity, Signature, Stable, Statement};

/// Each replica's latest signed report of its execution progress.
pub(crate) type ExecutionReports = BTreeMap<NodeId, Reached>;

impl Pbft {
    /// Broadcasts the last multiple of `checkpoint_interval` that this replica has applied, unless it has reported that already.
    pub(crate) fn report_executed(&mut self) {
        let id = self.config.common.id;
        let slot = Slot(self.applied.0 - self.applied.0 % self.config.checkpoint_interval);
        let reported = self.execution_reports.get(&id).map_or(Slot::ZERO, |it| it.slot);
        // A replica that has lost durable state may not sign.
        if slot > reported && self.may_sign() {
            let signature = self.broadcast_vote(Statement::Executed { slot });
            self.on_executed(id, slot, signature);
        }
    }

    /// Records a replica's progress, and adopts the highest slot that a quorum has reached as the stable checkpoint.
    pub(crate) fn on_executed(&mut self, by: NodeId, slot: Slot, signature: Signature) {
        if self.execution_reports.get(&by).is_some_and(|it| it.slot >= slot) {
            return;
        }
        self.execution_reports.insert(by, Reached { by, slot, signature });
        let mut slots: Vec<Slot> = self.execution_reports.values().map(|it| it.slot).collect();
        slots.sort_unstable_by(|a, b| b.cmp(a));
        // The slots are in descending order, so a whole quorum has reached this one.
        let Some(slot) = slots.get(self.config.quorum() - 1).copied() else { return };
        let votes = self.execution_reports.values().filter(|it| it.slot >= slot).copied().collect();
        self.adopt_stable(Stable { slot, votes });
    }

    /// Adopts a later stable checkpoint, which moves the water marks.
    pub(crate) fn adopt_stable(&mut self, stable: Stable) {
        if stable.slot <= self.low_water_mark() {
            return;
        }
        // `next` is the slot of this replica's next proposal as primary. It must stay in the window.
        self.next = self.next.max(stable.slot.next());
        self.meta.stable = Some(stable);
        self.writes.mark_meta_dirty();
        // Slots that have just entered the window may be ready for our votes.
        let slots: Vec<Slot> = self.log.above(self.low_water_mark()).map(|(slot, _)| slot).collect();
        slots.into_iter().for_each(|slot| self.advance(slot));
    }

    /// Lets a replica that lost log records to disk damage vote again, once it has applied every slot that it could have voted on and a
    /// stable checkpoint covers those slots. It never votes on those slots again, so it cannot contradict itself.
    pub(crate) fn restore_integrity(&mut self) {
        if let Integrity::LostUpTo(slot) = self.meta.integrity
            && !self.has_unbounded_loss
            && self.low_water_mark() >= slot
            && self.applied >= slot
        {
            self.meta.integrity = Integrity::Intact;
            self.writes.mark_meta_dirty();
            self.report_executed();
        }
    }

    /// Discards the slots that are covered by all of: the oldest snapshot that peers can fetch, the stable checkpoint, and the state
    /// machine's durable state. Lagging peers need the log after the first, view changes after the second, and a restart after the third.
    /// The slots that are held for a peer stay too.
    pub(crate) fn compact(&mut self, out: &mut Out<Pbft>) {
        let Some(oldest) = self.close_old_snapshots(out) else { return };
        let oldest = self.holds.oldest().map_or(oldest, |held| held.min(oldest));
        self.compact_to(oldest.min(self.low_water_mark()).min(self.durable));
    }

    /// Discards the slots up to and including `upto`, in memory and on disk.
    pub(crate) fn compact_to(&mut self, upto: Slot) {
        let (low, durable) = (self.low_water_mark(), self.durable);
        assert_invariant!(
            upto <= low && upto <= durable,
            CompactionBehindCheckpoint,
            "compacting to {upto:?} with stable checkpoint {low:?} and durable state {durable:?}"
        );
        if upto >= self.log.first {
            self.log.compact_to(upto);
            self.writes.compact_to(upto);
        }
    }
}
