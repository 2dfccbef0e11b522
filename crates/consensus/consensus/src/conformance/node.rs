//! What surrounds one replica: its disk, its gates and its state machine.
//!
//! The state machine keeps every entry that it applied, so that anything can be asked of it. It becomes durable when a
//! checkpoint is taken, or when a test says so.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use types::{Batch, Epoch, NodeId, Now, Reader, Slot, Wire, WireError};

use super::Disk;
use crate::{
    CommittedEntry, Config, Consensus, Dest, Entry, EntryKind, Event, GateQueue, Input, Membership, Out,
    Recovered, Request, TransferId,
};

/// What is held behind a gate.
#[derive(Clone, Debug)]
pub enum Held<P: Consensus> {
    /// A message and who gets it.
    Send(Dest, P::Message),
    /// Something that the driver is told.
    Event(Event),
}

/// One replica and what surrounds it.
#[derive(Debug)]
pub struct Node<P: Consensus> {
    /// What the replica is told when it starts.
    pub config: Config,
    /// The replica.
    pub core: P,
    /// What waits for the disk.
    pub gates: GateQueue<Held<P>>,
    /// Its disk.
    pub disk: Disk<P>,
    /// The state machine: every entry that it applied, from slot 1 on.
    pub state: Vec<CommittedEntry>,
    /// How much of it survives a crash.
    pub state_durable: usize,
    /// Everything that the replica has said to its driver.
    pub events: Vec<Event>,
    /// Writes become durable as soon as they are issued.
    pub auto_sync: bool,
    /// Whether it runs.
    pub is_up: bool,
    /// Whether its process stands still, while time goes on. What it is told meanwhile is lost.
    pub is_suspended: bool,
    /// Events wait in `backlog` until somebody calls `Cluster::work`.
    pub defers_events: bool,
    /// What a lazy machine has not done yet.
    pub backlog: VecDeque<Event>,
    /// How far its wall clock is behind the true one.
    pub wall_lag_ms: i64,
    /// Chunks of a checkpoint that came from a peer.
    pub staged: Vec<Bytes>,
    snapshots: BTreeMap<TransferId, Vec<CommittedEntry>>,
}

/// Entries per chunk of a checkpoint.
const CHUNK_ENTRIES: usize = 2;

impl<P: Consensus> Node<P> {
    /// A replica that starts on a disk that has the number of its node.
    pub fn new(config: Config, now: Now, out: &mut Out<P>) -> Node<P> {
        let disk = Disk::new(config.id.0);
        Node {
            core: P::recover(config.clone().into(), config.id.0, found(&disk, &[]), now, out),
            config,
            gates: GateQueue::default(),
            disk,
            state: Vec::new(),
            state_durable: 0,
            events: Vec::new(),
            auto_sync: true,
            is_up: true,
            is_suspended: false,
            defers_events: false,
            backlog: VecDeque::new(),
            wall_lag_ms: 0,
            staged: Vec::new(),
            snapshots: BTreeMap::new(),
        }
    }

    /// Power loss: what was not synced is gone.
    pub fn crash(&mut self) {
        self.is_up = false;
        self.is_suspended = false;
        self.disk.pending.clear();
        self.gates = GateQueue::default();
        self.state.truncate(self.state_durable);
        self.snapshots.clear();
        self.staged.clear();
        self.backlog.clear();
    }

    /// Puts an empty disk in the place of this one.
    pub fn wipe(&mut self) {
        self.disk = Disk::new(0);
        self.state.clear();
        self.state_durable = 0;
    }

    /// Starts the replica again; `boot` is its new seed.
    pub fn restart(&mut self, boot: u64, now: Now, out: &mut Out<P>) {
        self.is_up = true;
        let disk = found(&self.disk, &self.state);
        self.core = P::recover(self.config.clone().into(), boot, disk, now, out);
    }

    /// Does what an event asks for; returns the input that answers it.
    pub fn handle_event(&mut self, event: Event) -> Option<Input<P>> {
        self.events.push(event.clone());
        let answer = match event {
            Event::Committed { first, entries } => self.apply(first, entries),
            Event::TakeCheckpoint { .. } => {
                self.state_durable = self.state.len();
                Request::CheckpointDurable { at: self.applied().0 }
            }
            Event::ReadChunk { transfer, index } => self.read_chunk(transfer, index),
            Event::CloseTransfer { transfer } => {
                self.snapshots.remove(&transfer);
                return None;
            }
            Event::StageChunk { transfer, index, chunk, .. } => {
                self.staged.truncate(index as usize);
                self.staged.push(chunk);
                Request::ChunkStaged { transfer, index }
            }
            Event::InstallCheckpoint { transfer, meta } => {
                Request::CheckpointInstalled { transfer, installed: self.install(meta.at) }
            }
            Event::ReadReady { .. } | Event::Refused { .. } | Event::Leadership { .. } => return None,
            Event::Reconfigured { .. } | Event::MembershipChanged { .. } => return None,
        };
        Some(Input::Request(answer))
    }

    fn apply(&mut self, first: Slot, entries: Vec<CommittedEntry>) -> Request {
        let next = self.applied().0.next();
        assert_eq!(first, next, "{:?}: a gap in committed entries", self.config.id);
        self.state.extend(entries);
        Request::Applied { upto: self.applied().0 }
    }

    /// Puts what is staged in the place of the state, if it is whole.
    fn install(&mut self, at: Slot) -> bool {
        let chunks: Option<Vec<_>> = self.staged.drain(..).map(|chunk| decode(&chunk)).collect();
        let Some(state) = chunks.map(|chunks| chunks.concat()).filter(|state| state.len() as u64 == at.0)
        else {
            return false;
        };
        self.state_durable = state.len();
        self.state = state;
        true
    }

    /// Where the state machine stands.
    pub fn applied(&self) -> (Slot, Epoch) {
        standing(&self.state)
    }

    fn read_chunk(&mut self, transfer: TransferId, index: u64) -> Request {
        let snapshot = self.snapshots.entry(transfer).or_insert_with(|| self.state.clone());
        let (at, epoch) = standing(snapshot);
        let start = (index as usize * CHUNK_ENTRIES).min(snapshot.len());
        let end = (start + CHUNK_ENTRIES).min(snapshot.len());
        let (chunk, last) = (encode(&snapshot[start..end]), end == snapshot.len());
        Request::ChunkRead { transfer, at, epoch, membership: membership(snapshot), index, chunk, last }
    }
}

fn standing(state: &[CommittedEntry]) -> (Slot, Epoch) {
    (Slot(state.len() as u64), state.last().map_or(Epoch::default(), |entry| entry.epoch))
}

/// Who takes part, as the applied entries say.
fn membership(state: &[CommittedEntry]) -> Membership {
    state.iter().rev().find_map(|it| it.entry.membership()).unwrap_or_default()
}

/// What a restart finds.
fn found<P: Consensus>(disk: &Disk<P>, state: &[CommittedEntry]) -> Recovered<P> {
    Recovered {
        meta: disk.meta.clone(),
        first: disk.first,
        log: disk.found(),
        tail_damaged: disk.tail_damaged,
        applied: standing(state),
        membership: membership(state),
    }
}

/// A chunk of a checkpoint that holds these entries.
pub fn encode(entries: &[CommittedEntry]) -> Bytes {
    entries.iter().cloned().map(Kept).collect::<Vec<_>>().to_bytes()
}

fn decode(chunk: &Bytes) -> Option<Vec<CommittedEntry>> {
    let kept = Vec::<Kept>::from_bytes(chunk.clone()).ok()?;
    Some(kept.into_iter().map(|Kept(entry)| entry).collect())
}

/// An applied entry, as a checkpoint holds it.
struct Kept(CommittedEntry);

impl Wire for Kept {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.epoch.encode(out);
        self.0.entry.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Kept(CommittedEntry { epoch: Epoch::decode(input)?, entry: Entry::decode(input)? }))
    }
}

/// The commands of an entry; none if it holds something else.
pub fn batch(entry: &Entry) -> Batch {
    match entry.kind {
        EntryKind::Commands => Batch::from_bytes(entry.payload.clone()).unwrap_or_default(),
        EntryKind::Noop | EntryKind::Membership => Batch::default(),
    }
}

/// The id of the `n`th node.
pub fn n(number: u64) -> NodeId {
    NodeId(number)
}
