//! One replica: its state, and which handler takes which input.
//!
//! Each child module implements one part of [`Pbft`], next to the state that only this part needs.

mod ask;
mod checkpoint;
mod execute;
mod invariants;
mod order;
mod outbox;
pub(crate) mod recovery;
mod state;
mod status;
mod transfer;
mod view_change;
mod writes;

use std::collections::BTreeMap;

use consensus::{
    Action, Capabilities, CheckpointMeta, Consensus, Entry, Event, FaultModel, Input, Out, Protocol,
    ReadLevel, Recovered, Refusal, Request as Ask, Role, Status as Standing, Token, WriteSeq,
};
use std::hash::Hash;
use types::{Epoch, Fingerprinter, NodeId, Now, Rng, SessionId, Slot, Time, WallTime};

use self::checkpoint::Word;
use self::execute::epoch_of;
use self::order::FIRST;
use self::outbox::Outbox;
use self::state::States;
use self::status::Peers;
use self::transfer::Fetching;
use self::view_change::Views;
use self::writes::Writes;
use crate::cell::Cells;
use crate::message::Body;
use crate::pool::Pool;
use crate::request::{founding, null};
use crate::{Config, Digest, Memory, Message, Meta, Record};

/// One replica.
#[derive(Clone, Debug, Hash)]
pub struct Pbft {
    pub(crate) config: Config,

    /// Durable, once `writes` says so.
    pub(crate) meta: Meta,
    /// What is known of each slot above the last one that is compacted.
    pub(crate) cells: Cells,
    pub(crate) writes: Writes,

    // Progress; each at or below the one before it.
    /// Last slot handed to the state machine: everything up to it is ordered.
    pub(crate) executed: Slot,
    /// The epoch of that slot.
    pub(crate) epoch: Epoch,
    /// The latest time on anything executed, as far as the log goes back.
    pub(crate) wall: WallTime,
    /// Last slot that the state machine has applied.
    pub(crate) applied: Slot,
    /// Last slot that the state machine holds durably.
    pub(crate) durable: Slot,

    /// Where the next batch goes, if this replica is the primary.
    pub(crate) next: Slot,
    pub(crate) views: Views,
    pub(crate) pool: Pool,
    /// Reads that wait for a request of this replica to be executed, by its number.
    pub(crate) reads: BTreeMap<u64, Vec<Token>>,
    /// Reads that begin with a later flush.
    pub(crate) reads_new: Vec<Token>,
    /// Which request of this replica holds each command that waits.
    pub(crate) asked: BTreeMap<(SessionId, u64), u64>,
    /// How far everybody has executed.
    pub(crate) reached: Word,
    pub(crate) states: States,
    pub(crate) fetching: Option<Fetching>,
    pub(crate) peers: Peers,
    pub(crate) outbox: Outbox,
    /// What the driver was last told.
    announced: Option<(Role, u64, Option<NodeId>)>,
}

impl Protocol for Pbft {
    type Config = Config;
    type Message = Message;
    type Meta = Meta;
    type Record = Record;
    type Request = Ask;
    type Event = Event;
    type Membership = consensus::Membership;

    fn recover(config: Config, seed: u64, disk: Recovered<Pbft>, now: Now, out: &mut Out<Pbft>) -> Pbft {
        let mut pbft = Pbft::restored(config, seed, disk, now);
        pbft.open_state(out);
        let membership = pbft.config.common.membership.clone();
        pbft.emit(Event::MembershipChanged { at: Slot::ZERO, membership }, WriteSeq::NONE, out);
        pbft.flush(now, out);
        pbft
    }

    fn verify(config: &Config, from: NodeId, message: Message) -> Option<Message> {
        message.checked(config, from)
    }

    fn step(&mut self, now: Now, input: Input<Pbft>, out: &mut Out<Pbft>) {
        match input {
            Input::Recv { from, message } => self.receive(now, from, message, out),
            Input::Timer => self.on_timer(now),
            Input::Durable { upto } => self.writes.durable(upto),
            // Nothing is read back from the log, and nothing depends on a connection.
            Input::LogRead { .. } | Input::Unreachable { .. } => {}
            Input::Request(request) => self.on_request(now, request, out),
        }
    }

    fn flush(&mut self, now: Now, out: &mut Out<Pbft>) {
        self.ask_for_read_point(now, out);
        self.begin_view(now);
        self.propose(now);
        self.fetch_missing();
        self.regain_memory();
        self.compact(out);
        if let Some((seq, ops)) = self.writes.take(&self.meta, &self.cells, &self.config.common.membership) {
            out.actions.push(Action::Persist { seq, ops });
        }
        self.send_all(out);
        self.execute(out);
        self.watch_progress(now);
        self.announce(out);
    }

    fn deadline(&self) -> Option<Time> {
        [self.peers.status_at, self.suspicion_at(), self.pool_deadline()].into_iter().flatten().min()
    }

    fn digest(&self, into: &mut Fingerprinter) {
        self.hash(into);
    }

    fn check_invariants(&self) -> Result<(), types::BrokenInvariant> {
        self.check().map_err(|detail| types::BrokenInvariant::new("ReplicaState", format_args!("{detail}")))
    }
}

impl Consensus for Pbft {
    const NAME: &'static str = "pbft";

    const CAPABILITIES: Capabilities = Capabilities {
        fault: FaultModel::Byzantine,
        reads: &[ReadLevel::Local, ReadLevel::ReadIndex],
        reconfigure: &[],
        extras: &[],
    };

    fn status(&self) -> Standing {
        let (role, view, leader) = self.role();
        Standing {
            role,
            epoch: epoch_of(view),
            leader,
            first: self.cells.first,
            last: self.cells.last(),
            durable: self.writes.durable_slot(),
            committed: self.executed,
            applied: self.applied,
            checkpoint: self.durable,
            membership: self.config.common.membership.clone().into(),
        }
    }

    /// What is proven to be ordered, or else what a quorum accepted last: that is what a later view begins with.
    fn entry(record: &Record) -> Option<Entry> {
        let proof = record.committed.as_ref().or(record.prepared.as_ref())?;
        if proof.slot == FIRST {
            return record.membership.as_ref().map(founding);
        }
        if proof.digest == Digest::NULL {
            return Some(null());
        }
        record.batches.iter().find(|named| named.digest == proof.digest).map(|named| named.batch.entry())
    }

    fn credit(&self) -> u64 {
        self.pool.credit(self.config.common.id)
    }

    fn numbered(incarnation: u64) -> Meta {
        self::recovery::fresh(incarnation)
    }

    fn incarnation(&self) -> u64 {
        self.meta.incarnation
    }

    /// Replicas know each other by their keys, from the beginning.
    fn is_founded(&self) -> bool {
        true
    }
}

impl Pbft {
    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Pbft>) {
        if from == self.config.common.id || !self.config.is_replica(from) {
            return;
        }
        // Proofs are long, and sent again and again: those that can tell nothing are not worth checking.
        if self.has_outgrown(&message.body) {
            return;
        }
        // Nothing unchecked gets further than this (P8).
        let Some(message) = message.checked(&self.config, from) else { return };
        match message.body {
            Body::Requests(requests) => self.on_requests(now, requests),
            Body::PrePrepare { view, slot, proposal, signature } => {
                self.on_pre_prepare(now, (view, slot), proposal, signature);
            }
            Body::Votes(votes) => self.on_votes(from, &votes),
            Body::ViewChange(change) => self.on_view_change(now, *change),
            Body::NewView(new_view) => self.on_new_view(now, *new_view),
            Body::Status(status) => {
                self.on_status(now, from, status);
                self.open_state(out);
            }
            Body::Stable(stable) => self.adopt_stable(stable),
            Body::Committed(proofs) => self.on_committed(proofs),
            Body::Fetch { slot, digest } => self.on_fetch(from, slot, digest),
            Body::Fetched { slot, named } => self.on_fetched(slot, named),
            Body::State { manifest, votes: _ } => self.on_state(now, from, manifest),
            Body::FetchChunk { slot, index } => self.on_fetch_chunk(from, (slot, index), out),
            Body::Chunk { slot, index, chunk } => self.on_chunk((slot, index), chunk, out),
        }
    }

    fn on_request(&mut self, now: Now, request: Ask, out: &mut Out<Pbft>) {
        match request {
            Ask::Propose { token, commands } => self.on_propose(now, token, commands, out),
            Ask::Read { token, level } => self.on_read(token, level, out),
            Ask::Reconfigure { token, .. } | Ask::TransferLeadership { token, .. } => {
                self.refuse(token, Refusal::Unsupported, out);
            }
            Ask::Applied { upto } => self.on_applied(upto, out),
            Ask::CheckpointDurable { at } => self.durable = self.durable.max(at.min(self.applied)),
            Ask::ChunkRead { transfer, at, epoch, membership, index, chunk, last } => {
                let meta = CheckpointMeta { at, epoch, membership };
                self.on_chunk_read(transfer, meta, (index, chunk, last), out);
            }
            Ask::ChunkLost { transfer } => self.on_chunk_lost(transfer, out),
            Ask::ChunkStaged { transfer, index } => self.on_chunk_staged(now, transfer, index, out),
            Ask::CheckpointInstalled { transfer, installed } => {
                self.on_checkpoint_installed(transfer, installed);
            }
        }
    }

    fn on_timer(&mut self, now: Now) {
        self.share_requests(now);
        self.suspect(now);
        self.tell_status(now);
    }

    /// Whether this replica remembers all that it signed, and may sign more (P5).
    pub(crate) fn may_sign(&self) -> bool {
        self.meta.memory == Memory::Whole
    }

    /// Whether this replica orders what others ask for.
    pub(crate) fn is_primary(&self) -> bool {
        self.meta.active
            && self.may_sign()
            && self.config.primary(self.meta.view) == Some(self.config.common.id)
    }

    /// The last slot of the stable checkpoint: the low water mark `h`.
    pub(crate) fn low(&self) -> Slot {
        self.meta.stable.as_ref().map_or(Slot::ZERO, |stable| stable.slot)
    }

    /// Whether a slot lies between the water marks.
    pub(crate) fn is_in_window(&self, slot: Slot) -> bool {
        slot > self.low() && slot.above(self.low()) <= self.config.window
    }

    fn role(&self) -> (Role, u64, Option<NodeId>) {
        // Who left alone is served by whoever leads the others.
        let view = if self.meta.active { Some(self.meta.view) } else { self.view_of_others() };
        let leader = view.and_then(|view| self.config.primary(view));
        let role = match () {
            () if !self.may_sign() => Role::Recovering,
            () if self.is_primary() => Role::Leader,
            () if leader.is_none() => Role::Candidate,
            () => Role::Follower,
        };
        (role, self.meta.view, leader)
    }

    fn announce(&mut self, out: &mut Out<Pbft>) {
        let current = self.role();
        if self.announced != Some(current) {
            self.announced = Some(current);
            let (role, view, leader) = current;
            self.emit(Event::Leadership { role, epoch: epoch_of(view), leader }, WriteSeq::NONE, out);
        }
    }

    pub(crate) fn emit(&self, event: Event, after: WriteSeq, out: &mut Out<Pbft>) {
        out.actions.push(Action::Event { event, after });
    }

    pub(crate) fn refuse(&self, token: Token, refusal: Refusal, out: &mut Out<Pbft>) {
        self.emit(Event::Refused { token, refusal }, WriteSeq::NONE, out);
    }

    /// A replica that has just been built, before it has told anybody anything.
    pub(crate) fn built(
        config: Config,
        seed: u64,
        meta: Meta,
        cells: Cells,
        at: (Slot, Epoch),
        now: Now,
    ) -> Pbft {
        let (at, epoch) = at;
        let mut rng = Rng::keyed(seed, &[config.common.id.0, at.0, now.mono.0, now.wall.0 as u64]);
        Pbft {
            pool: Pool::new(config.line_bytes_max(), rng.next_u64() >> 1, at),
            writes: Writes::new(&cells),
            wall: cells.latest_wall(),
            reached: Word::new(),
            states: States::new(rng.next_u64() >> 1),
            peers: Peers::new(now.mono),
            config,
            meta,
            cells,
            executed: at,
            epoch,
            applied: at,
            durable: at,
            next: at.next(),
            views: Views::default(),
            reads: BTreeMap::new(),
            reads_new: Vec::new(),
            asked: BTreeMap::new(),
            fetching: None,
            outbox: Outbox::default(),
            announced: None,
        }
    }
}
