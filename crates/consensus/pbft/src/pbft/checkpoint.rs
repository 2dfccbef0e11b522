//! Stable checkpoints: how far everybody has come, how far the window reaches, and what can be forgotten.
//!
//! ```text
//!   every `checkpoint_every` slots:  Executed ══▶ a quorum: stable, the window moves on     (here)
//!   every `state_every` slots:       a view of the state ──▶ digest ══▶ f + 1: certified     (`state`)
//! ```
//!
//! The paper makes one message of the two. Apart, the window never waits for a large state to be digested, nor for a digest
//! that a power failure has taken from everybody: who has executed a slot can always say so again, but the state of then
//! cannot be had back.

use std::collections::BTreeMap;

use consensus::Out;
use types::{NodeId, Slot};

use super::Pbft;
use crate::statement::Reached;
use crate::{Integrity, Signature, Stable, Statement};

/// The latest word of each replica about how far it is.
pub(crate) type ExecutionReports = BTreeMap<NodeId, Reached>;

impl Pbft {
    /// Says how far this replica is, if that is news.
    pub(crate) fn report_executed(&mut self) {
        let id = self.config.common.id;
        let slot = Slot(self.applied.0 - self.applied.0 % self.config.checkpoint_interval);
        let reported = self.execution_reports.get(&id).map_or(Slot::ZERO, |it| it.slot);
        if slot > reported && self.may_sign() {
            let signature = self.broadcast_vote(Statement::Executed { slot });
            self.on_executed(id, slot, signature);
        }
    }

    pub(crate) fn on_executed(&mut self, by: NodeId, slot: Slot, signature: Signature) {
        if self.execution_reports.get(&by).is_some_and(|it| it.slot >= slot) {
            return;
        }
        self.execution_reports.insert(by, Reached { by, slot, signature });
        let mut slots: Vec<Slot> = self.execution_reports.values().map(|it| it.slot).collect();
        slots.sort_unstable_by(|a, b| b.cmp(a));
        // What the least of a quorum has reached, all of them have.
        let Some(slot) = slots.get(self.config.quorum() - 1).copied() else { return };
        let votes = self.execution_reports.values().filter(|it| it.slot >= slot).copied().collect();
        self.adopt_stable(Stable { slot, votes });
    }

    /// A quorum has executed everything up to there: the window moves on.
    pub(crate) fn adopt_stable(&mut self, stable: Stable) {
        if stable.slot <= self.low_water_mark() {
            return;
        }
        self.next = self.next.max(stable.slot.next());
        self.meta.stable = Some(stable);
        self.writes.mark_meta_dirty();
        // Some slots may just have come into the window.
        let slots: Vec<Slot> = self.log.above(self.low_water_mark()).map(|(slot, _)| slot).collect();
        slots.into_iter().for_each(|slot| self.advance(slot));
    }

    /// Whoever lost records may sign again once all slots that they can have been of are history everywhere, and here (P5).
    pub(crate) fn restore_integrity(&mut self) {
        if let Integrity::LostUpTo(slot) = self.meta.integrity
            && self.low_water_mark() >= slot
            && self.applied >= slot
        {
            self.meta.integrity = Integrity::Intact;
            self.writes.mark_meta_dirty();
            self.report_executed();
        }
    }

    /// Forgets slots that are in every state that a peer may be given, and in this replica's own durable one.
    pub(crate) fn compact(&mut self, out: &mut Out<Pbft>) {
        let Some(oldest) = self.close_old_snapshots(out) else { return };
        let upto = oldest.min(self.low_water_mark()).min(self.durable);
        if upto >= self.log.first {
            self.log.compact_to(upto);
            self.writes.compact_to(upto);
        }
    }
}
