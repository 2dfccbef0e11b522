//! The [`Consensus`] trait, and the requests and events that pass between a consensus core and its driver.
//!
//! The terms are protocol-neutral. A *slot* is a position in the log. An *epoch* is Raft's term, VSR's and PBFT's view, or Paxos'
//! ballot. A *checkpoint* is a durable state of the state machine, which allows the log below it to be discarded.
//!
//! A *core* is the pure state machine of one replica. Its *driver*, the server or a simulator, does the I/O. The *meta record* is a core's
//! durable state outside the log, such as its epoch and vote.
//!
//! A peer that needs discarded entries gets a checkpoint instead, in a *transfer*. The sender's driver opens a *snapshot*, a stable view
//! of its state machine, and reads it in chunks. The receiver's driver *stages* (stores) the chunks, and installs the checkpoint once it
//! has them all.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use types::{Command, Epoch, NodeId, Reader, Slot, Wire, WireError};

use crate::{Change, ChangeRefusal, Config, FaultModel, Membership, Protocol};

/// A protocol that puts commands into one order on every replica.
pub trait Consensus:
    Protocol<Config: From<Config>, Request = Request, Event = Event, Membership = Membership>
{
    /// The name that `--consensus` and `--protocol` accept.
    const NAME: &'static str;

    /// The features of this protocol. The conformance suite tests that these work and that all others are refused.
    const CAPABILITIES: Capabilities;

    /// Returns this replica's role, epoch and log positions.
    fn status(&self) -> Status;

    /// Extracts the entry from a durable record, or `None` if the record holds no entry yet. Two replicas that agreed on a slot hold
    /// the same entry there, although their records may differ, for example in the ballot.
    fn entry(record: &Self::Record) -> Option<Entry>;

    /// Whether `meta`, written together with new records, differs from `stored` only in what a crash may lose. A driver may then make
    /// the records durable without it.
    fn is_lazy_meta(_stored: &Self::Meta, _meta: &Self::Meta) -> bool {
        false
    }

    /// Whether `input`, if it were stepped now, could give the next flush something to do. A driver may leave out the flush of a batch
    /// that has no such input, and no output.
    fn needs_flush_after(&self, _input: &crate::Input<Self>) -> bool {
        true
    }

    /// Whether `message` only tells a follower of a commit. A driver may delay it until the next entry, and drop it then.
    fn is_commit_notice(_message: &Self::Message) -> bool {
        false
    }

    /// The entries above the applied slot that this replica has from the current leader, in order. They need not be durable or committed,
    /// so a change of leader may still replace them. Empty if the protocol cannot tell.
    fn unapplied_entries(&self) -> Vec<Entry> {
        Vec::new()
    }

    /// How many more bytes of commands this replica accepts before it answers [`Refusal::Busy`]. The server sheds load by this number,
    /// not by the length of a queue.
    fn credit(&self) -> u64;

    /// Returns the meta record of a new disk with this [incarnation](Consensus::incarnation), which must not be 0.
    fn initial_meta(incarnation: u64) -> Self::Meta;

    /// The random number that identifies this replica's disk. See [`Member::incarnation`](crate::Member).
    fn incarnation(&self) -> u64;

    /// Whether this replica has durably recorded that bootstrap is complete: a committed membership names every voter's incarnation.
    /// Until then, every voter is needed for a quorum, because a voter with a wiped disk could not be told from one that has never run.
    fn is_bootstrapped(&self) -> bool;

    /// A slot that is committed here, and whose entry a later leader has shown that it lacks. Only voters that have lost entries unnoticed
    /// can elect such a leader. The driver must stop this replica, whose state is of another history.
    fn diverged_at(&self) -> Option<Slot> {
        None
    }

    /// If this replica leads, visits each peer with the slot up to which that peer is known to hold its log durably.
    fn visit_matched(&self, _visit: &mut dyn FnMut(NodeId, Slot)) {}

    /// If this replica leads and holds a lease at `now`, returns the time until which no other leader can be elected
    /// ([`ReadLevel::Lease`]). A later step may end the lease, so a driver that serves reads from the lease must call this again before it
    /// sends that step's output.
    fn lease_until(&self, _now: types::Now) -> Option<types::Time> {
        None
    }

    /// Tells a leader that its monotonic clock may have stood still before `now`. Only later heartbeats give it a lease again.
    fn forfeit_lease(&mut self, _now: types::Now) {}
}

/// The features that a protocol declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Which faults it survives.
    pub fault: FaultModel,
    /// Which reads it can serve.
    pub reads: &'static [ReadLevel],
    /// How its membership can change.
    pub reconfigure: &'static [ReconfigureMode],
    /// Its optional features.
    pub extras: &'static [Extra],
}

/// An optional feature of a protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    /// A leader can choose its successor ([`Request::TransferLeadership`]).
    Transfer,
    /// Leadership moves to the voter with the highest [`Config::priority`].
    Priorities,
    /// An idle group stops its heartbeats and timers ([`Config::quiesce_after`]).
    Quiescence,
}

/// How fresh a read is, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReadLevel {
    /// What this replica has applied: possibly stale.
    Local,
    /// Linearizable as long as clock rates stay within the configured drift. A leader with a valid lease answers without sending a
    /// message (Raft dissertation §6.4.1); otherwise the read costs one round trip to a quorum.
    Lease,
    /// Linearizable. It costs one round trip to a quorum, and no log write (Raft dissertation §6.4).
    ReadIndex,
}

/// How membership can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconfigureMode {
    /// Through a joint configuration (Raft §6).
    Joint,
}

/// Correlates a request with its answer; chosen by the driver, never reused while the process lives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Identifies one transfer of a checkpoint to one peer. The sender never reuses an id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransferId(pub u64);

/// What a driver asks of a core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Replicate commands. A follower forwards them to the leader it knows.
    ///
    /// Success has no event: the proposer sees its command applied. [`Event::Refused`] means that this attempt will never commit. It is
    /// emitted by the same call of [`Protocol::step`] that takes the request, and does not wait for any write to become durable. An
    /// attempt that is not refused may or may not commit.
    Propose {
        /// Names this attempt in a refusal.
        token: Token,
        /// Proposed together, in this order.
        commands: Vec<Command>,
    },
    /// Ask for a read point: the slot that must be applied before a read of `level` may be served. Answered by [`Event::ReadReady`] or
    /// [`Event::Refused`], or not at all if messages are lost. A retry must carry a new token.
    Read {
        /// Names this attempt.
        token: Token,
        /// The consistency that the read needs.
        level: ReadLevel,
    },
    /// Apply all of `changes` to the membership in one step. A follower forwards the request to the leader it knows. Answered by
    /// [`Event::Reconfigured`] or [`Event::Refused`]. If messages are lost or the leader changes, there may be no answer; the caller
    /// must then read the membership to learn the outcome.
    Reconfigure {
        /// Names this attempt.
        token: Token,
        /// What to change.
        changes: Vec<Change>,
    },
    /// Hand leadership to another voter. Only the leader accepts this; [`Event::Refused`] means that no transfer was started. Success
    /// shows as [`Event::Leadership`]. If the transfer takes more than an election timeout, this replica abandons it and keeps leading.
    TransferLeadership {
        /// Names this attempt.
        token: Token,
        /// The successor, or `None` for the voter with the most complete log.
        to: Option<NodeId>,
    },
    /// The state machine has applied everything up to here.
    Applied {
        /// The last applied slot.
        upto: Slot,
    },
    /// Answers [`Event::TakeCheckpoint`]: the state machine is itself durable up to here, so that the log
    /// below is only needed by lagging peers.
    CheckpointDurable {
        /// The last slot whose effect is durable in the state machine.
        at: Slot,
    },
    /// Disk space is wanted: compact the log up to the last durable checkpoint, without the usual tail for lagging peers. A core may
    /// ignore it.
    ReleaseLog,
    /// From the next checkpoint on, keep the entries that a peer lacks beyond the usual tail, as long as they take at most this many
    /// bytes. It is 0 at first. A core may ignore it.
    RetainForPeers(u64),
    /// The group is idle: drop the applied entries that are cached for lagging peers. A core may ignore it.
    ReleaseCache,
    /// Sets [`Config::quiesce_after`], now that every replica does. A core without [`Extra::Quiescence`] ignores it.
    QuiesceAfter(Duration),
    /// The peers that the driver's failure detector cannot reach, in place of the last such list. The group may quiesce without them, so
    /// the driver must report when one is back. A hint: nothing may depend on it for safety.
    Absent(Vec<NodeId>),
    /// Answers [`Event::ReadChunk`].
    ChunkRead {
        /// The transfer it belongs to.
        transfer: TransferId,
        /// The last slot whose effect the snapshot holds; the same for every chunk of a transfer.
        at: Slot,
        /// The epoch of that slot's entry.
        epoch: Epoch,
        /// The membership at that slot, as the state machine holds it.
        membership: Membership,
        /// Which chunk, from 0.
        index: u64,
        /// Its bytes.
        chunk: Bytes,
        /// Whether it is the last one.
        last: bool,
    },
    /// Answers [`Event::ReadChunk`] when the transfer cannot go on, for instance because the driver no longer has its snapshot. The core
    /// then begins a new transfer.
    ChunkLost {
        /// The failed transfer.
        transfer: TransferId,
    },
    /// Answers [`Event::StageChunk`]: the driver has stored the chunk.
    ChunkStaged {
        /// The transfer, as its sender numbered it.
        transfer: TransferId,
        /// Which chunk.
        index: u64,
    },
    /// Answers [`Event::InstallCheckpoint`].
    CheckpointInstalled {
        /// The transfer, as its sender numbered it.
        transfer: TransferId,
        /// Whether the checkpoint has durably replaced the state machine. `false` if the staged chunks were incomplete or corrupt; the
        /// driver has then discarded them.
        installed: bool,
    },
}

/// What a core tells its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Entries are committed. These events come in slot order and without gaps, starting after the slot that was applied at recovery,
    /// or after the last installed checkpoint. Each waits until its entries are durable here, so that the state machine is never
    /// durably ahead of the log.
    Committed {
        /// The slot of the first entry.
        first: Slot,
        /// Consecutive entries.
        entries: Vec<CommittedEntry>,
    },
    /// A read may be served as soon as the state machine has applied `at`.
    ReadReady {
        /// The attempt.
        token: Token,
        /// The slot to wait for.
        at: Slot,
    },
    /// A change of membership is committed, and no other is under way.
    Reconfigured {
        /// The attempt.
        token: Token,
        /// The slot of the final configuration.
        at: Slot,
    },
    /// This replica now uses another membership, so the driver may have to connect to other peers. The membership may be uncommitted,
    /// and may still be rolled back.
    MembershipChanged {
        /// The slot of the membership's entry, or a later committed slot at which it still holds, such as a checkpoint's. 0 for an
        /// initial membership that is in no log yet.
        at: Slot,
        /// The configuration.
        membership: Membership,
    },
    /// A request was refused and has no effect. The caller may try again.
    Refused {
        /// The attempt.
        token: Token,
        /// Why.
        refusal: Refusal,
    },
    /// The role, epoch or known leader of this replica changed.
    Leadership {
        /// The new role.
        role: Role,
        /// The current epoch.
        epoch: Epoch,
        /// The leader of that epoch, once known.
        leader: Option<NodeId>,
    },
    /// The log is due for compaction: make the state machine durable at or above `at`, then answer with [`Request::CheckpointDurable`].
    TakeCheckpoint {
        /// The least slot to be covered.
        at: Slot,
    },
    /// Read chunk `index` of `transfer`. Index 0 opens a stable snapshot of the state machine, and later requests read from that
    /// snapshot. A chunk may be requested again. Answered by [`Request::ChunkRead`] or [`Request::ChunkLost`].
    ReadChunk {
        /// Names the snapshot.
        transfer: TransferId,
        /// Which chunk, from 0.
        index: u64,
    },
    /// No chunk of the transfer will be asked for again: drop its snapshot.
    CloseTransfer {
        /// The transfer.
        transfer: TransferId,
    },
    /// Store a chunk of a peer's checkpoint until all have arrived. Index 0 discards the chunks staged before.
    StageChunk {
        /// The sender.
        from: NodeId,
        /// The transfer, as `from` numbered it.
        transfer: TransferId,
        /// Which chunk; they come in order.
        index: u64,
        /// Its bytes.
        chunk: Bytes,
    },
    /// Every chunk is staged: verify them, and replace the state machine with the checkpoint, durably and atomically. Answered by
    /// [`Request::CheckpointInstalled`].
    InstallCheckpoint {
        /// The transfer, as its sender numbered it.
        transfer: TransferId,
        /// The checkpoint's position in the log.
        meta: CheckpointMeta,
    },
}

/// One committed log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CommittedEntry {
    /// The epoch that the entry was proposed in.
    pub epoch: Epoch,
    /// What it holds.
    pub entry: Entry,
}

/// What one slot of the log holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// How to read the payload.
    pub kind: EntryKind,
    /// For `Commands` an encoded [`types::Batch`], for `Membership` an encoded [`Membership`], else empty. It stays encoded, so that it
    /// need not be encoded again for the disk or for a peer.
    pub payload: Bytes,
}

/// How to read an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EntryKind {
    /// An empty entry. A new leader appends one to commit the entries of earlier epochs.
    Noop,
    /// A [`types::Batch`] for the state machine.
    Commands,
    /// A [`Membership`], which the state machine stores together with its slot.
    Membership,
}

/// A checkpoint's position in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CheckpointMeta {
    /// The last slot whose effect it holds.
    pub at: Slot,
    /// The epoch of that slot's entry.
    pub epoch: Epoch,
    /// The membership at that slot.
    pub membership: Membership,
}

/// A replica's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Its disk lost data that it may have acknowledged. It neither votes nor counts in quorums until it is repaired or replaced.
    Recovering,
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it could win an election (Raft dissertation §9.6).
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refusal {
    /// No leader is known here, or the known one stepped down; try again when one appears.
    #[error("no leader")]
    NoLeader,
    /// Too many requests are in flight. The caller should shed load.
    #[error("too many requests under way")]
    Busy,
    /// Only a leader can do this, and this replica does not lead.
    #[error("not the leader")]
    NotLeader,
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred")]
    Transferring,
    /// The membership change is invalid, or not possible now.
    #[error("membership: {0}")]
    Change(#[from] ChangeRefusal),
    /// This protocol does not offer it.
    #[error("not offered by this protocol")]
    Unsupported,
}

/// A replica's role, epoch and log positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Its role.
    pub role: Role,
    /// Its epoch.
    pub epoch: Epoch,
    /// The leader it knows in that epoch.
    pub leader: Option<NodeId>,
    /// First slot still in its log.
    pub first: Slot,
    /// Last slot in its log.
    pub last: Slot,
    /// Last slot that is durable here.
    pub durable: Slot,
    /// Last slot known to be committed.
    pub committed: Slot,
    /// Last slot that the state machine has applied.
    pub applied: Slot,
    /// Last slot that the state machine holds durably.
    pub checkpoint: Slot,
    /// The membership in effect. It is in an `Arc` because drivers ask for the status after every batch.
    pub membership: Arc<Membership>,
}

types::wire_enum!(EntryKind as "entry kind" {
    0 => Noop,
    1 => Commands,
    2 => Membership,
});

types::wire_fields! { Entry { kind, payload } }

impl Wire for TransferId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(TransferId(u64::decode(input)?))
    }
}

impl Wire for CheckpointMeta {
    fn encode(&self, out: &mut Vec<u8>) {
        self.at.encode(out);
        self.epoch.encode(out);
        self.membership.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(CheckpointMeta {
            at: Slot::decode(input)?,
            epoch: Epoch::decode(input)?,
            membership: Membership::decode(input)?,
        })
    }
}

impl Entry {
    /// The entry that does nothing.
    pub fn noop() -> Entry {
        Entry { kind: EntryKind::Noop, payload: Bytes::new() }
    }

    /// Decodes the membership in this entry. Returns `None` for another kind of entry, or a malformed payload.
    pub fn membership(&self) -> Option<Membership> {
        match self.kind {
            EntryKind::Membership => Membership::from_bytes(self.payload.clone()).ok(),
            EntryKind::Noop | EntryKind::Commands => None,
        }
    }
}
