//! What the threads of a node say to each other, and in which directions.
//!
//! ```text
//!        clients, readers of peers' connections
//!                       │ offer / wait for room
//!                       ▼
//!     ┌──── pass ──── core ──── pass ────┐
//!     ▼               ▲  ▲               ▼
//!    disk ─── bring ──┘  └── bring ─── apply
//! ```
//!
//! The core waits for neither of the others. Whoever does their work may do the core's meanwhile ([`crate::desk`]), and
//! never the other way round, so there is no cycle to dead-lock in. What is queued is bounded all the same: writes by the
//! core's windows and `credit()`, clients by what `offer` lets in, entries to be applied by pausing the bulk lane of the
//! peers ([`crate::mailbox`]).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{AdminRequest, CommittedEntry, Consensus, Dest, Event, Lane, Request, StoreOp, WriteSeq};
use tokio::sync::oneshot;
use types::{Epoch, NodeId, SessionId, Slot};

use crate::handle::{AdminError, Applied, ProposeError, ReadError};
use crate::leases::LeaseQuestion;
use crate::mailbox::{Mailbox, Patience, Rejected};
use crate::node::Driven;

/// What happens to the core thread.
pub(crate) enum CoreInput<P: Consensus> {
    /// A peer's message.
    Recv { from: NodeId, message: P::Message },
    /// A client's wish.
    Client(ClientInput),
    /// A peer asks about a lease.
    Asked(LeaseAsk),
    /// Everything up to `upto` is synced, and frames that waited for it have left.
    Durable { upto: WriteSeq },
    /// Answers `ReadLog`.
    LogRead { first: Slot, records: Vec<P::Record> },
    /// A connection to a peer was lost.
    Unreachable { peer: NodeId },
    /// Entries have been applied, and are visible to readers.
    Applied(AppliedReport),
    /// The apply thread answers an event.
    Reply(Request),
}

/// What clients of this node ask of its core.
pub(crate) enum ClientInput {
    /// Execute a command, encoded.
    Write { body: Bytes, timeout: Duration, reply: WriteReply },
    /// Say when all that was acknowledged anywhere before is applied here.
    Read { timeout: Duration, reply: oneshot::Sender<Result<(), ReadError>> },
    /// A question about a lease.
    Lease(LeaseAsk),
    /// Change the membership, or who leads.
    AdminRequest { admin: AdminRequest, timeout: Duration, reply: AdminReply },
    /// Take nothing more from clients, and confirm when the last outcome is known.
    Drain { drained: oneshot::Sender<()> },
}

/// Who waits for an admin request.
pub(crate) type AdminReply = oneshot::Sender<Result<(), AdminError>>;

/// Who waits for a command.
pub(crate) enum WriteReply {
    /// A client.
    Client(oneshot::Sender<Result<Applied, ProposeError>>),
    /// The node itself: its publication of its name.
    Publication,
    /// The node itself: an alarm, which it raises again while there is reason to.
    Alarm,
    /// The lessor of the leader of this epoch, which asks again when it needs to.
    Revoke(Epoch),
}

/// A question about a lease on its way to the apply thread, which answers it.
pub(crate) struct LeaseAsk {
    pub(crate) question: LeaseQuestion,
    pub(crate) timeout: Duration,
    pub(crate) reply: LeaseReply,
}

/// Where the answer goes.
pub(crate) enum LeaseReply {
    /// To a task of this node.
    Here(oneshot::Sender<Bytes>),
    /// To a peer.
    Peer { to: NodeId, id: u64 },
}

/// What the apply thread did.
pub(crate) struct AppliedReport {
    /// The last applied slot.
    pub(crate) upto: Slot,
    /// Bytes of payload that were taken off its hands.
    pub(crate) bytes: u64,
    /// What became of commands of this node's sessions.
    pub(crate) own: Vec<OwnOutcome>,
    /// Entries were jumped over by installing a checkpoint.
    pub(crate) skipped: bool,
}

/// What became of one command of this node.
pub(crate) struct OwnOutcome {
    pub(crate) session: SessionId,
    pub(crate) number: u64,
    pub(crate) fate: Fate,
}

/// See [`OwnOutcome`].
pub(crate) enum Fate {
    Done(Applied),
    Duplicate,
    SessionMissing,
    SessionOpened,
}

/// What the disk thread is asked, in order.
pub(crate) enum DiskInput<P: Consensus> {
    /// Write and sync.
    Write { seq: WriteSeq, ops: Vec<StoreOp<P>> },
    /// Send a frame to peers when `after` is durable.
    Send { after: WriteSeq, frame: HeldFrame },
    /// Read records back.
    Read { first: Slot, last: Slot, bytes_max: u64 },
}

/// A frame that waits for a write.
pub(crate) struct HeldFrame {
    pub(crate) to: Dest,
    pub(crate) lane: Lane,
    pub(crate) bytes: Bytes,
}

/// What the apply thread is told, in order.
pub(crate) enum ApplyInput {
    /// Entries to apply.
    Committed { first: Slot, entries: Vec<CommittedEntry> },
    /// A checkpoint to take, send, stage or install.
    Checkpoint(Event),
    /// In which epoch this node leads now, if it does.
    Leading(Option<Epoch>),
    /// A question to the lessor; leadership was confirmed after it was asked.
    Lease(LeaseAsk),
}

/// A core's inbox, whatever its protocol: what front-ends hold.
pub(crate) trait ClientPort: Send + Sync {
    /// Puts a wish before the core. Returns whether [`see_to`](ClientPort::see_to) must follow.
    ///
    /// # Errors
    /// If there is no room or the node is stopping.
    fn offer(&self, input: ClientInput) -> Result<bool, Rejected>;

    /// Has the core see to all that was offered.
    fn see_to(&self);
}

impl<P: Driven> ClientPort for Mailbox<CoreInput<P>> {
    fn offer(&self, input: ClientInput) -> Result<bool, Rejected> {
        Mailbox::offer(self, CoreInput::Client(input))
    }

    fn see_to(&self) {
        Mailbox::see_to(self, Patience::Short);
    }
}

/// The inboxes of a node's threads.
pub(crate) struct Mailboxes<P: Consensus> {
    pub(crate) core: Arc<Mailbox<CoreInput<P>>>,
    pub(crate) disk: Arc<Mailbox<DiskInput<P>>>,
    pub(crate) apply: Arc<Mailbox<ApplyInput>>,
}

impl<P: Consensus> Mailboxes<P> {
    /// Sees to what a batch that ran with this patience has passed on, and to what comes of that.
    pub(crate) fn finish(&self, patience: Patience) {
        match patience {
            Patience::Short => {}
            Patience::Medium => drop(self.apply.see_to(patience)),
            // Not `||`: both have their turn.
            Patience::Long => while self.disk.see_to(patience) | self.apply.see_to(patience) {},
        }
    }
}

impl<P: Consensus> Clone for Mailboxes<P> {
    fn clone(&self) -> Self {
        Mailboxes { core: self.core.clone(), disk: self.disk.clone(), apply: self.apply.clone() }
    }
}
