//! A replica's state machine, with its checkpoints and their transfer.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus::{CommittedEntry, EntryKind, Event, Membership, Request, TransferId};
use state_machine::{Applier, CheckpointWriter, Content, Outcome, Output, StateMachine};
use types::{Batch, Epoch, Slot, WallTime, Wire};

/// Small, so that a transfer takes several chunks.
const CHUNK_BYTES: usize = 512;

const INFALLIBLE: &str = "a machine in memory does not fail";

pub(crate) struct State<M: StateMachine> {
    applier: Applier<M>,
    transfers: BTreeMap<TransferId, CheckpointWriter<M::Snapshot>>,
    staged: Vec<Bytes>,
}

/// The result of applying one entry.
pub(crate) struct Applied<M: StateMachine> {
    pub slot: Slot,
    /// The encoded commands that were executed, one for each reply in `output`.
    pub commands: Vec<Bytes>,
    pub output: Output<M>,
}

impl<M: StateMachine> State<M> {
    /// Loads `checkpoint` into a new machine. An empty checkpoint leaves the machine empty.
    pub(super) fn restore(mut applier: Applier<M>, checkpoint: &[Bytes]) -> Self {
        if !checkpoint.is_empty() {
            applier.restore(&mut chunks(checkpoint)).expect("a checkpoint can be restored");
        }
        State { applier, transfers: BTreeMap::new(), staged: Vec::new() }
    }

    pub fn machine(&self) -> &M {
        self.applier.machine()
    }

    pub fn applied(&self) -> (Slot, Epoch) {
        self.applier.applied()
    }

    pub(super) fn membership(&self) -> Membership {
        membership(self.applier.membership())
    }

    /// Applies the next entry. `wrong_time` replaces its timestamp, for a planted bug.
    pub(super) fn apply(&mut self, committed: CommittedEntry, wrong_time: Option<WallTime>) -> Applied<M> {
        let (payload, mut batch) = (committed.entry.payload, Batch::default());
        let content = match committed.entry.kind {
            EntryKind::Noop => Content::Nothing,
            EntryKind::Membership => Content::Membership(payload),
            EntryKind::Commands => {
                batch = Batch::from_bytes(payload.clone()).unwrap_or_default();
                Content::Commands(
                    wrong_time.map_or(payload, |wall| Batch { wall, ..batch.clone() }.to_bytes()),
                )
            }
        };
        let slot = self.applied().0.next();
        let output = self.applier.apply(slot, &[(committed.epoch, content)]).expect(INFALLIBLE);
        let commands = batch.commands.into_iter().zip(&output.executed);
        let done = commands.filter(|(_, executed)| executed.outcome == Outcome::Done);
        Applied { slot, commands: done.map(|(command, _)| command.body).collect(), output }
    }

    pub(super) fn digest(&self) -> u128 {
        self.checkpoint().digest(|_| true).expect(INFALLIBLE).unwrap_or_default()
    }

    /// Carries out a checkpoint event, and returns the answer for the core. `stored` is the durable checkpoint.
    pub(super) fn handle(&mut self, event: Event, stored: &mut Vec<Bytes>) -> Option<Request> {
        match event {
            Event::TakeCheckpoint { .. } => {
                let mut writer = self.checkpoint();
                *stored = (0..)
                    .map_while(|index| writer.chunk(index).expect(INFALLIBLE))
                    .map(|(chunk, _)| chunk)
                    .collect();
                Some(Request::CheckpointDurable { at: self.applied().0 })
            }
            Event::ReadChunk { transfer, index } => Some(self.read_chunk(transfer, index)),
            Event::CloseTransfer { transfer } => {
                self.transfers.remove(&transfer);
                None
            }
            Event::StageChunk { transfer, index, chunk, .. } => {
                if index == 0 {
                    self.staged.clear();
                }
                if index == self.staged.len() as u64 {
                    self.staged.push(chunk);
                }
                Some(Request::ChunkStaged { transfer, index })
            }
            Event::InstallCheckpoint { transfer, meta } => {
                let staged = std::mem::take(&mut self.staged);
                let installed = self.applier.install((meta.at, meta.epoch), &mut chunks(&staged)).is_ok();
                if installed {
                    *stored = staged;
                }
                Some(Request::CheckpointInstalled { transfer, installed })
            }
            _ => None,
        }
    }

    fn read_chunk(&mut self, transfer: TransferId, index: u64) -> Request {
        if index == 0 && !self.transfers.contains_key(&transfer) {
            self.transfers.insert(transfer, self.checkpoint());
        }
        let read = self.transfers.get_mut(&transfer).and_then(|writer| {
            let (chunk, last) = writer.chunk(index).expect(INFALLIBLE)?;
            let ((at, epoch), membership) = (writer.at(), membership(writer.membership()));
            Some(Request::ChunkRead { transfer, at, epoch, membership, index, chunk, last })
        });
        read.unwrap_or(Request::ChunkLost { transfer })
    }

    fn checkpoint(&self) -> CheckpointWriter<M::Snapshot> {
        self.applier.checkpoint().expect(INFALLIBLE).with_chunk_bytes(CHUNK_BYTES)
    }
}

fn chunks(chunks: &[Bytes]) -> impl FnMut(u64) -> Option<Bytes> {
    |index| chunks.get(index as usize).cloned()
}

fn membership(stored: Option<Bytes>) -> Membership {
    stored.and_then(|bytes| Membership::from_bytes(bytes).ok()).unwrap_or_default()
}
