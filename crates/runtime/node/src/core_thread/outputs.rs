//! Sends a batch's outputs to the peers, the disk and the machine.

use std::sync::atomic::Ordering;

use consensus::{Action, CommittedEntry, Event, WriteSeq};
use transport::protocol_frame;
use types::Now;

use super::{APPLYING_BYTES_MAX, CoreThread};
use crate::driven::Driven;
use crate::inputs::{ApplyInput, DiskInput, HeldFrame};
use crate::mailbox::Runner;
use crate::shares::replication_share_of;

impl<P: Driven> CoreThread<P> {
    /// Sends the core's outputs to the peers, the disk and the machine (`DispatchOrder`).
    pub(super) fn dispatch(&mut self, now: Now) {
        if self.out.actions.is_empty() {
            self.review_notices(now);
        } else {
            self.route_actions(now);
        }
        if self.disk.is_empty() && !self.has_written_to_memory() {
            // Without new entries, the bulk frames can wait for the end of the turn (`ClientsBeforePeers`).
            self.outbox.flush_control();
        } else if !self.apply.is_empty() && self.needs_own_sync() {
            // A scheduler round would put the sockets and the wake-up off until its end, and so behind the applying.
            scheduler::outside_round(|| self.replicate());
        } else {
            self.replicate();
        }
        self.send_to_apply(now);
    }

    /// Sends the batch's frames, and hands its writes to the log.
    fn replicate(&mut self) {
        self.outbox.flush();
        if self.disk.is_empty() {
            return;
        }
        if self.runner == Runner::BlockingSender && !self.was_leading {
            // This thread is the log's, or a reader that dispatches the log after the turn.
            self.mailboxes.disk.pass(self.disk.drain(..));
        } else if self.needs_own_sync() {
            self.mailboxes.disk.post_all(self.disk.drain(..));
        } else {
            // Writes for the journal are handed over by this thread.
            self.mailboxes.disk.bring_all(self.disk.drain(..), 0, Runner::Sender);
        }
    }

    /// Queues each of the core's outputs for its receiver, but for commit notices that wait for the next entry.
    fn route_actions(&mut self, now: Now) {
        let mut actions = std::mem::take(&mut self.out.actions);
        let are_notices_held = self.holds_notices(now, &actions);
        if !are_notices_held && !self.held_notices.is_empty() {
            self.release_notices(&actions);
        }
        for action in actions.drain(..) {
            match action {
                Action::Send { .. } if are_notices_held => self.held_notices.push(action),
                _ => self.action(action),
            }
        }
        self.out.actions = actions; // reuses the allocation
    }

    /// Whether the disk's work is sure to block, so that this thread need not try it.
    fn needs_own_sync(&self) -> bool {
        !self.shared.uses_journal.load(Ordering::Relaxed)
            && self.disk.iter().any(|input| matches!(input, DiskInput::Write { .. }))
    }

    pub(super) fn send_to_apply(&mut self, now: Now) {
        if self.apply.is_empty() {
            return;
        }
        if self.waiters.writes() > 0 || self.waiters.has_awaiting_apply() {
            self.commit_times.note(now.mono, &self.apply);
        }
        self.lender.queue(&mut self.apply);
    }

    pub(super) fn action(&mut self, action: Action<P>) {
        match action {
            Action::Persist { seq, ops } => match &mut self.memory_log {
                Some(log) => log.write(seq, ops),
                None => self.disk.push(DiskInput::Write { seq, ops }),
            },
            Action::ReadLog { first, last, bytes_max } => match &mut self.memory_log {
                Some(log) => log.read(first, last, bytes_max),
                None => self.disk.push(DiskInput::Read { first, last, bytes_max }),
            },
            Action::Send { to, message, after, lane } => {
                let frame = protocol_frame(&message);
                if after <= self.gated.durable() || self.memory_log.is_some() {
                    self.outbox.push(&to, lane, &frame);
                } else {
                    self.disk.push(DiskInput::Send { after, frame: HeldFrame { to, lane, bytes: frame } });
                }
            }
            Action::Event { event: Event::Committed { first, entries }, after } => {
                self.count_applying(&entries);
                if self.was_leading {
                    self.unapplied.note(first, &entries);
                }
                self.queue_for_apply(ApplyInput::Committed { first, entries }, after);
            }
            Action::Event { event, after } if is_for_checkpoints(&event) => {
                self.memory_log.iter_mut().for_each(|log| log.observe(&event));
                self.queue_for_apply(ApplyInput::Checkpoint(event), after);
            }
            Action::Event { event, after } => {
                if let Some(event) = self.gated.admit(after, event) {
                    self.event(&event);
                }
            }
        }
    }

    fn has_written_to_memory(&self) -> bool {
        self.memory_log.as_ref().is_some_and(|log| log.has_written())
    }

    fn count_applying(&mut self, entries: &[CommittedEntry]) {
        self.applying_bytes += entries.iter().map(|entry| entry.entry.payload.len() as u64).sum::<u64>();
        if !self.applying_paused && self.applying_bytes > replication_share_of(APPLYING_BYTES_MAX) {
            self.applying_paused = true;
            self.mailboxes.core.pause(true);
        }
    }

    /// Queues an item for the machine, behind its own gate and those of all earlier items (`ApplyQueueOrder`).
    pub(super) fn queue_for_apply(&mut self, input: ApplyInput, after: WriteSeq) {
        self.apply_gate = self.apply_gate.max(after);
        self.apply.extend(self.apply_gated.admit(self.apply_gate, input));
    }
}

/// Whether an event concerns a checkpoint. The machine's driver handles those.
fn is_for_checkpoints(event: &Event) -> bool {
    matches!(
        event,
        Event::TakeCheckpoint { .. }
            | Event::ReadChunk { .. }
            | Event::CloseTransfer { .. }
            | Event::StageChunk { .. }
            | Event::InstallCheckpoint { .. }
    )
}
