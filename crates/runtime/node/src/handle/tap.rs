//! The calls by which backups take cuts, and read a replica's log and state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use budget::memory::Churn;
use bytes::Bytes;
use consensus::EntryKind;
use tokio::sync::oneshot;
use types::sync::lock;
use types::{Batch, Slot, Wire};

use super::Handle;
use crate::inputs::ClientInput;
use crate::tap::{CommittedEntries, LogEnd, LogRequest, Visit};
use crate::views::Checkpoint;

impl Handle {
    /// Returns where the log ends. With a `hold`, a leader delays new writes for that long from now on; a hold of zero ends an earlier
    /// one. A hold is not tight, so compare the end before and after it. No message is sent, and an idle group stays idle.
    ///
    /// `None` if the node has stopped or is overloaded.
    pub async fn log_end(&self, hold: Option<Duration>) -> Option<LogEnd> {
        let (reply, answer) = oneshot::channel();
        if self.port.offer(ClientInput::LogEnd { hold, reply }).ok()? {
            self.port.dispatch();
        }
        answer.await.ok()
    }

    /// The encoded commands that the leader has ordered, as far as this replica has them and has not applied them. It waits for no disk.
    /// They need not be committed, the first may have been applied meanwhile, and a command that was sent twice is listed twice.
    ///
    /// `None` if the node has stopped or is overloaded.
    pub async fn unapplied_commands(&self) -> Option<Vec<Bytes>> {
        let (reply, answer) = oneshot::channel();
        if self.port.offer(ClientInput::Unapplied { reply }).ok()? {
            self.port.dispatch();
        }
        let mut bodies = Vec::new();
        for entry in answer.await.ok()?.into_iter().filter(|entry| entry.kind == EntryKind::Commands) {
            // What cannot be decoded changes nothing.
            let commands = Batch::from_bytes(entry.payload).into_iter().flat_map(|batch| batch.commands);
            bodies.extend(commands.map(|command| command.body));
        }
        Some(bodies)
    }

    /// Runs `look` when the machine's reader shows the state at exactly `slot`. No entry is applied meanwhile, so it must be quick.
    /// It is dropped if the state is past that slot.
    pub fn at_slot(&self, slot: Slot, look: Box<dyn FnOnce() + Send>) {
        self.visit(Some(slot), Box::new(|_| look()));
    }

    /// A checkpoint of the state as it is now. `None` if the node has stopped, or its state cannot be read.
    pub async fn checkpoint(&self) -> Option<Checkpoint> {
        let (reply, answer) = oneshot::channel();
        self.visit(None, Box::new(|checkpoint| drop(reply.send(checkpoint()))));
        answer.await.ok()?.ok()
    }

    /// What a [view](budget::memory::View) of this replica's state is counted by.
    pub fn churn(&self) -> Arc<Churn> {
        self.shared.views.churn.clone()
    }

    fn visit(&self, slot: Option<Slot>, visit: Visit) {
        if let Some(inboxes) = self.shared.tap.inboxes.get() {
            (inboxes.visit)(slot, visit);
        }
    }

    /// Reads the entries from `first` up to `last`, of about `bytes_max`. `None` if the node has stopped, or has not applied `first`.
    pub async fn committed_entries(
        &self,
        first: Slot,
        last: Slot,
        bytes_max: u64,
    ) -> Option<CommittedEntries> {
        let last = Some(last.min(self.shared.status().applied)).filter(|last| first <= *last)?;
        let (reply, answer) = oneshot::channel();
        (self.shared.tap.inboxes.get()?.disk)(LogRequest::Read { first, last, bytes_max, reply });
        let records = answer.await.ok()?;
        let last = first.plus(records.len() as u64).prev();
        let (summaries, is_summarized) = self.shared.tap.summaries().between(first, last);
        Some(CommittedEntries { records, summaries, is_summarized })
    }

    /// Lets the log drop the entries below `slot`, which are archived. Repeat the call, since it also frees a disk that has become short.
    pub fn set_archived(&self, slot: Slot) {
        let tap = &self.shared.tap;
        let before = std::mem::replace(&mut *lock(&tap.archived), slot);
        if let Some(inboxes) =
            tap.inboxes.get().filter(|_| before != slot || tap.is_deferring.load(Ordering::Relaxed))
        {
            tap.summaries().forget(slot);
            (inboxes.disk)(LogRequest::Archived(slot));
        }
    }
}
