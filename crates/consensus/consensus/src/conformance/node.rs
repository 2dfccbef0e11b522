//! One node of the test cluster: a *core* (the protocol's logic, which does no I/O), its disk, its *gates* (which hold back outputs until a
//! write is durable) and a state machine.
//!
//! The state machine is the list of all applied entries, so a test can inspect the whole history. It becomes durable at a checkpoint,
//! or when a test raises `state_durable`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use types::{Batch, Epoch, NodeId, Now, Reader, Slot, Wire, WireError};

use crate::{
    CheckpointMeta, CommittedEntry, Config, Consensus, Dest, Entry, EntryKind, Event, GateQueue, Input,
    Membership, MemoryDisk, Out, Request, TransferId,
};

/// An output of the core that waits for a write to become durable.
#[derive(Clone, Debug)]
pub enum Held<P: Consensus> {
    /// A message and its recipients.
    Send(Dest, P::Message),
    /// An event for this node to carry out, such as applying committed entries.
    Event(Event),
}

/// A core with its disk and its state machine.
#[derive(Debug)]
pub struct Node<P: Consensus> {
    /// The configuration that the core gets at each start.
    pub config: Config,
    /// The protocol's core.
    pub core: P,
    /// The outputs that wait for the disk.
    pub gates: GateQueue<Held<P>>,
    /// Its disk.
    pub disk: MemoryDisk<P>,
    /// The state machine: every entry that it applied, from slot 1 on.
    pub state: Vec<CommittedEntry>,
    /// How many entries of `state` survive a crash.
    pub state_durable: usize,
    /// Every event that this node has handled, oldest first.
    pub events: Vec<Event>,
    /// Whether writes become durable at once. Otherwise they wait for [`Cluster::sync`](super::Cluster::sync).
    pub auto_sync: bool,
    /// `false` between a crash and the restart.
    pub is_up: bool,
    /// Whether the process is paused while time passes. Inputs that arrive meanwhile are lost.
    pub is_suspended: bool,
    /// Simulates a slow state machine: events wait in `backlog` for [`Cluster::handle_deferred`](super::Cluster::handle_deferred).
    pub defers_events: bool,
    /// The deferred events, oldest first.
    pub backlog: VecDeque<Event>,
    /// How far its wall clock is behind the true one.
    pub wall_lag_ms: i64,
    /// The chunks of a peer's checkpoint (snapshot) that have arrived and are not installed yet.
    pub staged: Vec<Bytes>,
    /// The state that each outgoing transfer reads from.
    snapshots: BTreeMap<TransferId, Vec<CommittedEntry>>,
    core_config: fn(Config) -> P::Config,
}

/// Entries per chunk of a checkpoint.
const CHUNK_ENTRIES: usize = 2;

impl<P: Consensus> Node<P> {
    /// Starts a node on a new disk, whose incarnation (the number that identifies the disk) is the node's id.
    pub(super) fn new(
        config: Config,
        core_config: fn(Config) -> P::Config,
        seed: u64,
        now: Now,
        out: &mut Out<P>,
    ) -> Node<P> {
        let disk = MemoryDisk::new(config.id.0);
        let recovered = disk.recovered(last_applied(&[]), Membership::default());
        Node {
            core: P::recover(core_config(config.clone()), seed, recovered, now, out),
            core_config,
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

    /// Simulates a power loss: everything that is not durable is lost.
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

    /// Replaces the disk with an empty one, which also erases the state machine.
    pub fn wipe(&mut self) {
        self.disk = MemoryDisk::new(0);
        self.state.clear();
        self.state_durable = 0;
    }

    /// Recovers the core from the disk, with `boot` as its random seed.
    pub fn restart(&mut self, boot: u64, now: Now, out: &mut Out<P>) {
        self.is_up = true;
        let recovered = self.disk.recovered(self.applied(), membership(&self.state));
        self.core = P::recover((self.core_config)(self.config.clone()), boot, recovered, now, out);
    }

    /// Carries out an event, and returns the input that answers it, if any.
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
                Request::CheckpointInstalled { transfer, installed: self.install(&meta) }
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

    /// Replaces the state machine with the staged checkpoint, if that is complete and intact. Returns whether it was installed.
    fn install(&mut self, meta: &CheckpointMeta) -> bool {
        let chunks: Option<Vec<_>> = self.staged.drain(..).map(|chunk| decode(&chunk)).collect();
        let Some(state) =
            chunks.map(|chunks| chunks.concat()).filter(|state| last_applied(state) == (meta.at, meta.epoch))
        else {
            return false;
        };
        self.state_durable = state.len();
        self.state = state;
        true
    }

    /// The slot and epoch of the last applied entry.
    pub fn applied(&self) -> (Slot, Epoch) {
        last_applied(&self.state)
    }

    fn read_chunk(&mut self, transfer: TransferId, index: u64) -> Request {
        if index > 0 && !self.snapshots.contains_key(&transfer) {
            return Request::ChunkLost { transfer };
        }
        let snapshot = self.snapshots.entry(transfer).or_insert_with(|| self.state.clone());
        let (at, epoch) = last_applied(snapshot);
        let start = (index as usize * CHUNK_ENTRIES).min(snapshot.len());
        let end = (start + CHUNK_ENTRIES).min(snapshot.len());
        let (chunk, last) = (encode(&snapshot[start..end]), end == snapshot.len());
        Request::ChunkRead { transfer, at, epoch, membership: membership(snapshot), index, chunk, last }
    }
}

fn last_applied(state: &[CommittedEntry]) -> (Slot, Epoch) {
    (Slot(state.len() as u64), state.last().map_or(Epoch::default(), |entry| entry.epoch))
}

/// The latest membership among the applied entries.
fn membership(state: &[CommittedEntry]) -> Membership {
    state.iter().rev().find_map(|it| it.entry.membership()).unwrap_or_default()
}

/// Encodes these entries as one chunk of a checkpoint.
pub fn encode(entries: &[CommittedEntry]) -> Bytes {
    entries.iter().cloned().map(ChunkEntry).collect::<Vec<_>>().to_bytes()
}

fn decode(chunk: &Bytes) -> Option<Vec<CommittedEntry>> {
    let kept = Vec::<ChunkEntry>::from_bytes(chunk.clone()).ok()?;
    Some(kept.into_iter().map(|ChunkEntry(entry)| entry).collect())
}

/// An applied entry, as a checkpoint holds it.
struct ChunkEntry(CommittedEntry);

impl Wire for ChunkEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.epoch.encode(out);
        self.0.entry.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(ChunkEntry(CommittedEntry { epoch: Epoch::decode(input)?, entry: Entry::decode(input)? }))
    }
}

/// Decodes the commands of an entry. The batch is empty for other kinds of entry.
pub fn batch(entry: &Entry) -> Batch {
    match entry.kind {
        EntryKind::Commands => Batch::from_bytes(entry.payload.clone()).unwrap_or_default(),
        EntryKind::Noop | EntryKind::Membership => Batch::default(),
    }
}

/// Shorthand for a [`NodeId`].
pub fn n(number: u64) -> NodeId {
    NodeId(number)
}
