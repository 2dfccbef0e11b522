//! Hands committed slots to the state machine: in order, without gaps, and each once (`ApplyInOrder`).
//!
//! A *slot* is a sequence number. It is *decided* once this replica holds its commit certificate, a quorum's signed COMMITs. It is
//! *executed* once it is handed to the state machine, and *applied* once that has processed it. All replicas take a snapshot of the state
//! machine at the same slots, so that they can compare its digest.

use consensus::{CommittedEntry, Entry, Event, Out};
use types::{Epoch, Now, Slot, assert_invariant};

use super::Pbft;
use super::normal_case::MEMBERSHIP_SLOT;
use crate::request::{membership_entry, null_entry};
use crate::{Batch, Digest, Request};

/// Converts a view to an *epoch*, the protocol-neutral number that the server sees. Epochs start at 1, and views at 0.
pub(crate) fn epoch_of(view: u64) -> Epoch {
    Epoch::of(view.saturating_add(1))
}

impl Pbft {
    /// Hands over every slot that is decided and whose batch is stored. Stops at a gap, or after a slot that is due for a snapshot.
    pub(crate) fn execute(&mut self, now: Now, out: &mut Out<Pbft>) {
        // The events below wait for `writes.gate()`, the latest write that was issued. It must cover the slots that they hand over.
        assert_invariant!(
            self.writes.is_clean(),
            ApplyInOrder,
            "executing before these changes are written: {:?}",
            self.writes
        );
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
                // An entry's epoch must be equal at all replicas, so it comes from the view in the batch, not from the view in which the
                // batch committed here. Taking the maximum keeps epochs from decreasing along the log.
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
        // Execution shows that the primary works, so restart the timer that would replace it.
        self.note_progress(now);
        if self.snapshots.is_opening() {
            self.emit(Event::TakeCheckpoint { at: self.executed }, self.writes.gate(), out);
        }
    }

    /// The entry and batch of a slot, if it is decided and its batch is stored.
    fn committed_entry(&self, slot: Slot) -> Option<(Entry, Option<Batch>)> {
        let instance = self.log.get(slot)?;
        match instance.decided()? {
            // The first slot always gives the state machine the configured membership.
            _ if slot == MEMBERSHIP_SLOT => Some((membership_entry(&self.config.common.membership), None)),
            // The no-op with which a view change fills a gap.
            Digest::NULL => Some((null_entry(), None)),
            digest => instance.batch(digest).map(|batch| (batch.entry(), Some(batch.clone()))),
        }
    }

    /// Execution pauses while a state transfer replaces the state, and while a snapshot is being opened, so that the snapshot is of exactly
    /// the agreed slot.
    fn is_execution_paused(&self) -> bool {
        self.is_installing() || self.snapshots.is_opening()
    }

    /// Notes the state machine's progress, which may make a snapshot or a checkpoint report due.
    pub(crate) fn on_applied(&mut self, upto: Slot, out: &mut Out<Pbft>) {
        self.applied = self.applied.max(upto.min(self.executed));
        self.open_due_snapshot(out);
        self.report_executed();
    }
}
