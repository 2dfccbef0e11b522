//! The replica: its state, and the routing of each input to its handler.
//!
//! `step` only changes memory and queues work. `flush` turns that work into one write, messages and events. Each child module implements
//! one part of [`Pbft`], next to the state that only this part needs.
//!
//! The *driver* is the server or simulator that does the I/O. A *slot* is a sequence number. The *meta record* is the durable state that
//! belongs to no slot. A view is *active* once its NEW-VIEW is accepted, and view 0 from the start. The *stable checkpoint* is the latest
//! slot that a quorum is known to have executed. "The paper" is Castro and Liskov, "Practical Byzantine Fault Tolerance" (OSDI 1999).

mod checkpoint;
mod execute;
mod fetch;
mod invariants;
mod normal_case;
mod outbox;
pub(crate) mod recovery;
mod retention;
mod snapshot;
mod stall;
mod state_transfer;
mod status;
mod submit;
mod view_change;
mod writes;

use std::collections::BTreeMap;

use consensus::{
    Action, Capabilities, CheckpointMeta, Consensus, Entry, Event, FaultModel, Input, Out, Protocol,
    ReadLevel, Recovered, Refusal, Request as LocalRequest, Role, Status, Token, WriteSeq,
};
use std::hash::Hash;
use types::{BrokenInvariant, Epoch, Fingerprinter, NodeId, Now, Rng, SessionId, Slot, Time, WallTime};

use self::checkpoint::ExecutionReports;
use self::execute::epoch_of;
use self::fetch::Fetches;
use self::normal_case::MEMBERSHIP_SLOT;
use self::outbox::Outbox;
use self::retention::Holds;
use self::snapshot::Snapshots;
use self::state_transfer::StateTransfer;
use self::status::Peers;
use self::view_change::Views;
use self::writes::Writes;
use crate::log::Log;
use crate::message::Body;
use crate::pool::Pool;
use crate::request::{membership_entry, null_entry};
use crate::{Config, Digest, Integrity, Message, Meta, Record};

/// One replica.
#[derive(Clone, Debug, Hash)]
pub struct Pbft {
    pub(crate) config: Config,

    /// The view, the stable checkpoint and the rest of the meta record. The copy on disk may lag.
    pub(crate) meta: Meta,
    /// The record and the received votes of each slot that is not compacted.
    pub(crate) log: Log,
    /// The changes that the next flush writes, and the writes in flight.
    pub(crate) writes: Writes,

    // Progress: durable <= applied <= executed.
    /// Last slot handed to the state machine. All slots up to it are committed.
    pub(crate) executed: Slot,
    /// The epoch of that slot's entry. An epoch is the driver's name for a view, counted from 1.
    pub(crate) epoch: Epoch,
    /// The latest timestamp of any batch that was executed, or found in the log at start.
    pub(crate) wall: WallTime,
    /// Last slot that the state machine has applied.
    pub(crate) applied: Slot,
    /// Last slot that the state machine holds durably.
    pub(crate) durable: Slot,

    /// The slot of the next proposal, if this replica is the primary.
    pub(crate) next: Slot,
    /// The received view-change messages, and the view-change timer.
    pub(crate) views: Views,
    /// The signed requests that wait to be executed.
    pub(crate) pool: Pool,
    /// Linearizable reads, by the number of the empty request whose execution they wait for.
    pub(crate) reads: BTreeMap<u64, Vec<Token>>,
    /// Linearizable reads for which no request has been submitted yet.
    pub(crate) reads_queued: Vec<Token>,
    /// For each pending command (session and number), the number of this replica's request that carries it.
    pub(crate) pending_commands: BTreeMap<(SessionId, u64), u64>,
    /// Each replica's latest report of its execution progress.
    pub(crate) execution_reports: ExecutionReports,
    /// The snapshots of the state machine that lagging peers can fetch.
    pub(crate) snapshots: Snapshots,
    /// The older snapshots and slots that are kept for lagging peers.
    pub(crate) holds: Holds,
    /// The snapshot that this replica is fetching, if any.
    pub(crate) state_transfer: Option<StateTransfer>,
    /// The periodic exchange of status messages, which replaces lost messages.
    pub(crate) peers: Peers,
    /// The missing batches that are on their way from or to peers.
    pub(crate) fetches: Fetches,
    /// The messages that the next flush sends.
    pub(crate) outbox: Outbox,
    /// Whether the disk is an old copy, and it is not known yet up to which slot this replica may have voted.
    pub(crate) has_unbounded_loss: bool,
    /// The role, view and leader that the driver was last told.
    announced: Option<(Role, u64, Option<NodeId>)>,
}

impl Protocol for Pbft {
    type Config = Config;
    type Message = Message;
    type Meta = Meta;
    type Record = Record;
    type Request = LocalRequest;
    type Event = Event;
    type Membership = consensus::Membership;

    fn recover(config: Config, seed: u64, disk: Recovered<Pbft>, now: Now, out: &mut Out<Pbft>) -> Pbft {
        let mut pbft = Pbft::restored(config, seed, disk, now);
        pbft.open_due_snapshot(out);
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
            Input::Durable { upto } => self.writes.durable(now.mono, upto),
            // The whole log is in memory, so nothing is read back. Failures are detected by timers, not by connections.
            Input::LogRead { .. } | Input::Unreachable { .. } => {}
            Input::Request(request) => self.on_request(now, request, out),
        }
    }

    fn flush(&mut self, now: Now, out: &mut Out<Pbft>) {
        // Everything that changes durable state comes before the write. Messages and execution follow it, so that they can wait for it.
        self.submit_read_request(now, out);
        self.send_new_view(now);
        self.propose(now);
        self.fetch_missing();
        self.restore_integrity();
        self.compact(out);
        if let Some((seq, ops)) =
            self.writes.take(now.mono, &self.meta, &self.log, &self.config.common.membership)
        {
            out.actions.push(Action::Persist { seq, ops });
        }
        self.send_all(out);
        self.execute(now, out);
        self.update_view_timer(now);
        self.announce(out);
    }

    fn deadline(&self) -> Option<Time> {
        [self.peers.status_at, self.view_timer_deadline(), self.relay_deadline()].into_iter().flatten().min()
    }

    fn digest(&self, into: &mut Fingerprinter) {
        self.hash(into);
    }

    fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        self.check_state()
    }

    fn check_all_invariants(&self) -> Result<(), BrokenInvariant> {
        self.check_state()?;
        self.check_log()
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

    fn status(&self) -> Status {
        let (role, view, leader) = self.role();
        Status {
            role,
            epoch: epoch_of(view),
            leader,
            first: self.log.first,
            last: self.log.last(),
            durable: self.writes.durable_slot(),
            committed: self.executed,
            applied: self.applied,
            checkpoint: self.durable,
            membership: self.config.common.membership.clone().into(),
        }
    }

    /// The committed entry, or else the last prepared one, which a view change would carry over.
    fn entry(record: &Record) -> Option<Entry> {
        let proof = record.committed.as_ref().or(record.prepared.as_ref())?;
        if proof.slot == MEMBERSHIP_SLOT {
            return record.membership.as_ref().map(membership_entry);
        }
        if proof.digest == Digest::NULL {
            return Some(null_entry());
        }
        record.batches.iter().find(|named| named.digest == proof.digest).map(|named| named.batch.entry())
    }

    fn credit(&self) -> u64 {
        self.pool.credit(self.config.common.id)
    }

    fn initial_meta(incarnation: u64) -> Meta {
        self::recovery::initial_meta(incarnation)
    }

    fn incarnation(&self) -> u64 {
        self.meta.incarnation
    }

    /// PBFT needs no bootstrap round to record its members' disks: replicas are configured with each other's keys.
    fn is_bootstrapped(&self) -> bool {
        true
    }
}

impl Pbft {
    /// Verifies a peer's message and passes it to its handler.
    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Pbft>) {
        if from == self.config.common.id || !self.config.is_replica(from) {
            return;
        }
        // View-change messages are large and often retransmitted, so drop obsolete ones before paying for their signatures.
        if self.is_obsolete(&message.body) {
            return;
        }
        // No handler sees an unverified message (`VerifiedBeforeUse`).
        let Some(message) = message.checked(&self.config, from) else { return };
        match message.body {
            Body::Requests(requests) => self.on_requests(now, requests),
            Body::PrePrepare { view, slot, proposal, signature } => {
                self.on_pre_prepare(now, view, slot, proposal, signature);
            }
            Body::Votes(votes) => self.on_votes(from, &votes),
            Body::ViewChange(change) => self.on_view_change(now, *change),
            Body::NewView(new_view) => self.on_new_view(now, *new_view),
            Body::Status(status) => {
                self.on_status(now, from, status);
                // The status may have revealed a peer that needs a snapshot.
                self.open_due_snapshot(out);
            }
            Body::Stable(stable) => self.adopt_stable(stable),
            Body::Committed(proofs) => self.on_committed(proofs),
            Body::Fetch { slot, digest } => self.on_fetch(from, slot, digest),
            Body::Fetched { slot, named } => self.on_fetched(slot, named),
            Body::State { manifest, votes: _ } => self.on_state(now, from, manifest),
            Body::FetchChunk { slot, index } => self.on_fetch_chunk(now, from, slot, index, out),
            Body::Chunk { slot, index, chunk } => self.on_chunk(slot, index, chunk, out),
        }
    }

    /// Routes a request from the local driver.
    fn on_request(&mut self, now: Now, request: LocalRequest, out: &mut Out<Pbft>) {
        match request {
            LocalRequest::Propose { token, commands } => self.on_propose(now, token, commands, out),
            LocalRequest::Read { token, level } => self.on_read(token, level, out),
            LocalRequest::Reconfigure { token, .. } | LocalRequest::TransferLeadership { token, .. } => {
                self.refuse(token, Refusal::Unsupported, out);
            }
            LocalRequest::Applied { upto } => self.on_applied(upto, out),
            LocalRequest::CheckpointDurable { at } => self.durable = self.durable.max(at.min(self.applied)),
            LocalRequest::ChunkRead { transfer, at, epoch, membership, index, chunk, last } => {
                let meta = CheckpointMeta { at, epoch, membership };
                self.on_chunk_read(transfer, meta, index, chunk, last, out);
            }
            LocalRequest::ReleaseLog | LocalRequest::ReleaseCache => {} // only a stable checkpoint ends its log
            LocalRequest::QuiesceAfter(_) | LocalRequest::Absent(_) | LocalRequest::RetainForPeers(_) => {}
            LocalRequest::ChunkLost { transfer } => self.on_chunk_lost(transfer, out),
            LocalRequest::ChunkStaged { transfer, index } => self.on_chunk_staged(now, transfer, index, out),
            LocalRequest::CheckpointInstalled { transfer, installed } => {
                self.on_checkpoint_installed(transfer, installed);
            }
        }
    }

    fn on_timer(&mut self, now: Now) {
        self.writes.observe(now.mono);
        self.relay_overdue_requests(now);
        self.check_view_timer(now);
        self.send_status(now);
    }

    /// Whether this replica may sign votes and view changes. After losing records it may not, as it could contradict itself.
    pub(crate) fn may_sign(&self) -> bool {
        self.meta.integrity == Integrity::Intact
    }

    /// Whether this replica is the primary of an active view, and may propose.
    pub(crate) fn is_primary(&self) -> bool {
        self.meta.active
            && self.may_sign()
            && self.config.primary(self.meta.view) == Some(self.config.common.id)
    }

    /// The last slot of the stable checkpoint: the low water mark, `h` in the paper.
    pub(crate) fn low_water_mark(&self) -> Slot {
        self.meta.stable.as_ref().map_or(Slot::ZERO, |stable| stable.slot)
    }

    /// Whether a slot is between the water marks, where this replica may propose and vote. In the paper's terms, `h < slot <= h + L`.
    pub(crate) fn is_in_window(&self, slot: Slot) -> bool {
        slot > self.low_water_mark() && slot.above(self.low_water_mark()) <= self.config.window
    }

    /// The role, view and leader to report to the driver.
    fn role(&self) -> (Role, u64, Option<NodeId>) {
        // A replica that started a view change alone still serves clients through the others' primary, so it reports that one.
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

    /// Tells the driver if the role, view or leader has changed.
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

    /// Assembles a replica from its durable state. `at` is the slot and epoch that the state machine has applied.
    pub(crate) fn new(config: Config, seed: u64, meta: Meta, log: Log, at: (Slot, Epoch), now: Now) -> Pbft {
        let (at, epoch) = at;
        let mut rng = Rng::keyed(seed, &[config.common.id.0, at.0, now.mono.0, now.wall.0 as u64]);
        // Request numbers and transfer ids start at random, so that a restart reuses none. `>> 1` leaves them room to grow.
        Pbft {
            pool: Pool::new(config.queue_bytes_max(), rng.next_u64() >> 1, at),
            writes: Writes::new(&log),
            wall: log.latest_wall(),
            execution_reports: ExecutionReports::new(),
            snapshots: Snapshots::new(rng.next_u64() >> 1),
            peers: Peers::new(now.mono),
            has_unbounded_loss: config.common.has_old_disk,
            config,
            meta,
            log,
            executed: at,
            epoch,
            applied: at,
            durable: at,
            next: at.next(),
            views: Views::default(),
            reads: BTreeMap::new(),
            reads_queued: Vec::new(),
            pending_commands: BTreeMap::new(),
            holds: Holds::default(),
            state_transfer: None,
            fetches: Fetches::default(),
            outbox: Outbox::default(),
            announced: None,
        }
    }
}
