//! Handing what is ordered to the state machine: in slot order, without gaps, each slot once (P4).

use consensus::{CommittedEntry, Entry, Event, Out};
use types::{Epoch, Slot};

use super::Pbft;
use super::normal_case::MEMBERSHIP_SLOT;
use crate::request::{membership_entry, null_entry};
use crate::{Batch, Digest, Request};

/// What a view is to everybody else: epochs begin with 1, views with 0.
pub(crate) fn epoch_of(view: u64) -> Epoch {
    Epoch::of(view.saturating_add(1))
}

impl Pbft {
    /// Hands out everything that is ordered and here, up to the next slot at which the state is digested.
    pub(crate) fn execute(&mut self, out: &mut Out<Pbft>) {
        let first = self.executed.next();
        let mut entries = Vec::new();
        let mut requests: Vec<(Slot, Vec<Request>)> = Vec::new();
        while !self.is_execution_paused()
            && let Some((entry, batch)) = self.committed_entry(self.executed.next())
        {
            self.executed = self.executed.next();
            if self.executed.0.is_multiple_of(self.config.snapshot_interval) {
                self.snapshots.open_at(self.executed);
            }
            if let Some(batch) = batch {
                // The view that a batch was first proposed in is part of it; along the log the latest so far counts, so that
                // epochs never decrease. Both are the same at every replica.
                self.epoch = self.epoch.max(epoch_of(batch.view));
                self.wall = self.wall.max(batch.wall);
                requests.push((self.executed, batch.requests));
            }
            entries.push(CommittedEntry { epoch: self.epoch, entry });
        }
        if entries.is_empty() {
            return;
        }
        // The state machine must never be durably ahead of the log, so this waits for the disk too.
        self.emit(Event::Committed { first, entries }, self.writes.gate(), out);
        for (slot, requests) in requests {
            requests.iter().for_each(|request| self.on_request_executed(slot, request, out));
        }
        self.views.progressed(self.pool.has_unserved_queue());
        if self.snapshots.is_opening() {
            self.emit(Event::TakeCheckpoint { at: self.executed }, self.writes.gate(), out);
        }
    }

    /// What a slot holds, if that is known and here.
    fn committed_entry(&self, slot: Slot) -> Option<(Entry, Option<Batch>)> {
        let instance = self.log.get(slot)?;
        match instance.decided()? {
            _ if slot == MEMBERSHIP_SLOT => Some((membership_entry(&self.config.common.membership), None)),
            Digest::NULL => Some((null_entry(), None)),
            digest => instance.batch(digest).map(|batch| (batch.entry(), Some(batch.clone()))),
        }
    }

    /// The state machine must stand still while its state is replaced, or until a view of it is open.
    fn is_execution_paused(&self) -> bool {
        self.is_installing() || self.snapshots.is_opening()
    }

    pub(crate) fn on_applied(&mut self, upto: Slot, out: &mut Out<Pbft>) {
        self.applied = self.applied.max(upto.min(self.executed));
        self.open_due_snapshot(out);
        self.report_executed();
    }
}
