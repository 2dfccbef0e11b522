//! What surrounds one replica: its disk, its gates and its state machine.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consensus::{
    CommittedEntry, Dest, Entry, EntryKind, Event, GateQueue, Input, Membership, Out, Protocol, Recovered,
    Request as Ask, StoreOp, TransferId, WriteSeq,
};
use types::{Epoch, Now, Slot, SlotState, Wire};

use crate::{Config, Message, Meta, Pbft, Record};

/// What is held behind a gate.
#[derive(Debug)]
pub enum Held {
    Send(Dest, Message),
    Event(Event),
}

/// A disk that keeps writes in memory until it is told to sync.
#[derive(Clone, Debug)]
pub struct Disk {
    pub meta: SlotState<Meta>,
    pub first: Slot,
    pub log: BTreeMap<Slot, SlotState<Record>>,
    pub tail_damaged: bool,
    pub pending: VecDeque<(WriteSeq, Vec<StoreOp<Pbft>>)>,
}

impl Disk {
    pub fn new(incarnation: u64) -> Disk {
        let meta = SlotState::Ok(crate::pbft::recovery::initial_meta(incarnation));
        Disk { meta, pending: VecDeque::new(), first: Slot(1), log: BTreeMap::new(), tail_damaged: false }
    }

    /// Makes everything durable; returns the last write.
    pub fn sync(&mut self) -> Option<WriteSeq> {
        let mut last = None;
        while let Some((seq, ops)) = self.pending.pop_front() {
            ops.into_iter().for_each(|op| self.apply(op));
            last = Some(seq);
        }
        last
    }

    fn apply(&mut self, op: StoreOp<Pbft>) {
        match op {
            StoreOp::SetMeta(meta) => self.meta = SlotState::Ok(meta),
            StoreOp::Put(slot, record) => {
                let end = self.last().next();
                assert!((self.first..=end).contains(&slot), "{slot:?} written with a gap after {end:?}");
                // What is read back is what was encoded.
                let record = Record::from_bytes(record.to_bytes()).expect("a record can be decoded");
                self.log.insert(slot, SlotState::Ok(record));
            }
            StoreOp::TruncateFrom(slot) => {
                self.log.split_off(&slot);
                self.tail_damaged = false;
            }
            StoreOp::CompactTo(slot) => {
                self.log = self.log.split_off(&slot.next());
                self.first = self.first.max(slot.next());
            }
            StoreOp::ResetTo { .. } => panic!("this core never resets its log"),
        }
    }

    pub fn last(&self) -> Slot {
        self.log.keys().last().copied().unwrap_or(self.first.prev())
    }

    /// What a crash cannot take back of a slot.
    pub fn record(&self, slot: Slot) -> Option<&Record> {
        match self.log.get(&slot) {
            Some(SlotState::Ok(record)) => Some(record),
            _ => None,
        }
    }
}

/// One replica and what surrounds it.
pub struct Machine {
    pub config: Config,
    pub pbft: Pbft,
    pub gates: GateQueue<Held>,
    pub disk: Disk,
    /// The state machine: every entry that it applied, from slot 1 on.
    pub state: Vec<CommittedEntry>,
    /// What survives a crash of it.
    pub state_durable: usize,
    pub events: Vec<Event>,
    /// Writes become durable as soon as they are issued.
    pub disk_is_fast: bool,
    pub is_up: bool,
    /// Events wait in `backlog` until somebody calls `World::work`.
    pub is_lazy: bool,
    pub backlog: VecDeque<Event>,
    snapshots: BTreeMap<TransferId, Vec<CommittedEntry>>,
    staged: Vec<Bytes>,
}

/// Entries per chunk of a checkpoint.
const CHUNK_ENTRIES: usize = 3;

impl Machine {
    pub fn new(config: Config, seed: u64, now: Now, out: &mut Out<Pbft>) -> Machine {
        let disk = Disk::new(config.common.id.0);
        let pbft = Pbft::recover(config.clone(), seed, found(&disk, &[]), now, out);
        Machine {
            config,
            pbft,
            gates: GateQueue::default(),
            disk,
            state: Vec::new(),
            state_durable: 0,
            events: Vec::new(),
            disk_is_fast: true,
            is_up: true,
            is_lazy: false,
            backlog: VecDeque::new(),
            snapshots: BTreeMap::new(),
            staged: Vec::new(),
        }
    }

    /// Power loss: what was not synced is gone.
    pub fn crash(&mut self) {
        self.is_up = false;
        self.disk.pending.clear();
        self.gates = GateQueue::default();
        self.state.truncate(self.state_durable);
        self.snapshots.clear();
        self.staged.clear();
        self.backlog.clear();
    }

    /// Puts an empty disk in the place of this one.
    pub fn wipe(&mut self) {
        self.disk = Disk { meta: SlotState::Missing, ..Disk::new(0) };
        self.state.clear();
        self.state_durable = 0;
    }

    pub fn restart(&mut self, boot: u64, now: Now, out: &mut Out<Pbft>) {
        self.is_up = true;
        let disk = found(&self.disk, &self.state);
        self.pbft = Pbft::recover(self.config.clone(), boot, disk, now, out);
    }

    /// Does what an event asks for; returns what answers it.
    pub fn obey(&mut self, event: Event) -> Option<Input<Pbft>> {
        self.events.push(event.clone());
        Some(Input::Request(match event {
            Event::Committed { first, entries } => {
                assert_eq!(first.0, self.state.len() as u64 + 1, "a gap in committed entries");
                self.state.extend(entries);
                Ask::Applied { upto: standing(&self.state).0 }
            }
            Event::TakeCheckpoint { .. } => {
                self.state_durable = self.state.len();
                Ask::CheckpointDurable { at: standing(&self.state).0 }
            }
            Event::ReadChunk { transfer, index } => self.read_chunk(transfer, index),
            Event::CloseTransfer { transfer } => {
                self.snapshots.remove(&transfer);
                return None;
            }
            Event::StageChunk { transfer, index, chunk, .. } => {
                self.staged.truncate(index as usize);
                self.staged.push(chunk);
                Ask::ChunkStaged { transfer, index }
            }
            Event::InstallCheckpoint { transfer, meta } => {
                let state: Vec<CommittedEntry> = self.staged.drain(..).flat_map(|it| decode(&it)).collect();
                let installed = standing(&state) == (meta.at, meta.epoch);
                if installed {
                    assert!(state.len() > self.state.len(), "a checkpoint takes the state back");
                    self.state = state;
                    self.state_durable = self.state.len();
                }
                Ask::CheckpointInstalled { transfer, installed }
            }
            Event::ReadReady { .. } | Event::Refused { .. } | Event::Leadership { .. } => return None,
            Event::Reconfigured { .. } | Event::MembershipChanged { .. } => return None,
        }))
    }

    fn read_chunk(&mut self, transfer: TransferId, index: u64) -> Ask {
        if index > 0 && !self.snapshots.contains_key(&transfer) {
            return Ask::ChunkLost { transfer };
        }
        let snapshot = self.snapshots.entry(transfer).or_insert_with(|| self.state.clone());
        let (at, epoch) = standing(snapshot);
        let start = index as usize * CHUNK_ENTRIES;
        let end = (start + CHUNK_ENTRIES).min(snapshot.len());
        let (chunk, last) = (encode(&snapshot[start..end]), end == snapshot.len());
        Ask::ChunkRead { transfer, at, epoch, membership: membership(snapshot), index, chunk, last }
    }
}

fn standing(state: &[CommittedEntry]) -> (Slot, Epoch) {
    (Slot(state.len() as u64), state.last().map_or(Epoch::default(), |entry| entry.epoch))
}

/// Who takes part, as the applied entries say.
fn membership(state: &[CommittedEntry]) -> Membership {
    state.iter().rev().find_map(|it| it.entry.membership()).unwrap_or_default()
}

fn encode(entries: &[CommittedEntry]) -> Bytes {
    let mut out = Vec::new();
    for it in entries {
        it.epoch.encode(&mut out);
        it.entry.encode(&mut out);
    }
    out.into()
}

fn decode(chunk: &Bytes) -> Vec<CommittedEntry> {
    let mut input = types::Reader::new(chunk.clone());
    let mut entries = Vec::new();
    while input.remaining() > 0 {
        let epoch = Epoch::decode(&mut input).expect("an epoch");
        entries.push(CommittedEntry { epoch, entry: Entry::decode(&mut input).expect("an entry") });
    }
    entries
}

/// What a restart finds.
fn found(disk: &Disk, state: &[CommittedEntry]) -> Recovered<Pbft> {
    let slots = (disk.first.0..=disk.last().0).map(Slot);
    Recovered {
        meta: disk.meta.clone(),
        first: disk.first,
        log: slots.map(|slot| disk.log.get(&slot).cloned().unwrap_or(SlotState::Missing)).collect(),
        tail_damaged: disk.tail_damaged,
        applied: standing(state),
        membership: membership(state),
    }
}

/// The commands of an entry.
pub fn commands(entry: &Entry) -> Vec<types::Command> {
    if entry.kind != EntryKind::Commands {
        return Vec::new();
    }
    types::Batch::from_bytes(entry.payload.clone()).unwrap_or_default().commands
}
