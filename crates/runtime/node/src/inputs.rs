//! The messages between a node's threads.
//!
//! ```text
//!        clients, readers of peers' connections
//!                       │ offer / wait for room
//!                       ▼
//!   disk ◀── writes ── core ── a loan ──▶ the machine's borrower
//!     └──── Durable ───▶ ◀── Applied, Returned ──┘
//! ```
//!
//! None of the three waits for another, so they cannot deadlock. The queues are still bounded: writes by the core's windows and
//! `credit()`, clients by `offer`, and entries to apply by pausing the peers' bulk lane or withholding its credit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{AdminRequest, CommittedEntry, Consensus, Dest, Event, Lane, Request, StoreOp, WriteSeq};
use tokio::sync::oneshot;
use types::{Epoch, NodeId, Rope, SessionId, Slot};
use write_queue::ClosedRound;

use crate::dispatcher::Dispatch;
use crate::driven::Driven;
use crate::loan::{Loan, Upkeep};
use crate::mailbox::{Mailbox, Rejected, Runner};
use crate::merged::Merged;
use crate::open_round::{Recipient, RoundWrite};
use crate::replies::{AdminError, Applied, ReadError};
use crate::sync_mode::JournalEvent;
use crate::tap::{LogEnd, LogRequest, Visit};

/// An input of the core thread.
pub(crate) enum CoreInput<P: Consensus> {
    /// A peer's message.
    Recv { from: NodeId, message: P::Message },
    /// A message on the bulk lane to a leader, usually a follower's writes, with its size.
    Forwarded { from: NodeId, message: P::Message, bytes: usize },
    /// A client's request.
    Client(ClientInput),
    /// A peer has a question for the leader's timers.
    Asked(Question),
    /// Everything up to `upto` is synced, and frames that waited for it have left.
    Durable { upto: WriteSeq },
    /// Answers `ReadLog`.
    LogRead { first: Slot, records: Vec<P::Record> },
    /// A connection to a peer was lost.
    Unreachable { peer: NodeId },
    /// Entries have been applied, and are visible to readers.
    Applied(AppliedReport),
    /// The machine is back from a [loan](crate::loan).
    Returned(Upkeep),
    /// Look at the state when it is at `slot`, or at once.
    Visit { slot: Option<Slot>, visit: Visit },
    /// The machine's driver answers an event, or the transport has news.
    Reply(Request),
}

impl<P: Consensus> CoreInput<P> {
    pub(crate) fn is_client_write(&self) -> bool {
        matches!(self, CoreInput::Client(ClientInput::Round { .. }))
    }

    /// Whether it may be no more than news of an entry's progress.
    pub(crate) fn is_progress(&self) -> bool {
        matches!(
            self,
            CoreInput::Recv { .. }
                | CoreInput::Durable { .. }
                | CoreInput::Applied(_)
                | CoreInput::Returned(_)
        )
    }
}

/// A request from a client of this node.
pub(crate) enum ClientInput {
    /// Execute this shard's part of a round of clients' writes.
    Round { round: ClosedRound, writes: Vec<RoundWrite> },
    /// Execute a command of the node's own, encoded.
    Write { body: Bytes, timeout: Duration, reply: WriteReply },
    /// Reply once every write that was acknowledged anywhere before is applied here.
    Read { timeout: Duration, reply: oneshot::Sender<Result<(), ReadError>> },
    /// A question for the leader's timers.
    Question(Question),
    /// Change the membership, or transfer leadership.
    AdminRequest { admin: AdminRequest, timeout: Duration, reply: AdminReply },
    /// Fail every waiting command and read, as if its deadline had passed.
    ExpireAll,
    /// Take a checkpoint, and delete the log below it.
    FreeSpace,
    /// Report where the log ends, and delay new writes for as long as `hold` says.
    LogEnd { hold: Option<Duration>, reply: oneshot::Sender<LogEnd> },
    /// Report the entries that the leader has ordered, and that are not applied yet.
    Unapplied { reply: oneshot::Sender<Vec<consensus::Entry>> },
    /// Refuse new requests, and confirm when every outstanding write has its outcome.
    Drain { drained: oneshot::Sender<()> },
}

/// The recipient of an admin request's outcome.
pub(crate) type AdminReply = oneshot::Sender<Result<(), AdminError>>;

/// The recipient of a command's outcome.
pub(crate) enum WriteReply {
    /// One client, or the several that share the command.
    Client(Recipient, Option<Merged>),
    /// The node itself, which publishes its name and client URLs.
    Publication,
    /// The audit thread, which ignores the outcome: the next audit raises the alarm again.
    Alarm,
    /// The timers of this epoch's leader, which ignore the outcome: they fire again if they need to.
    Timer(Epoch),
}

impl WriteReply {
    /// How many requests the command stands for.
    pub(crate) fn requests(&self) -> usize {
        if let WriteReply::Client(_, Some(merged)) = self { merged.requests } else { 1 }
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        matches!(self, WriteReply::Client(_, Some(merged)) if merged.withdrawal.is_withdrawn())
    }
}

/// A question for the leader's timers, such as a lease renewal. A read round comes first, so the
/// answer is linearizable: a leader that was replaced without knowing it answers nothing.
pub(crate) struct Question {
    pub(crate) body: Bytes,
    pub(crate) timeout: Duration,
    pub(crate) reply: QuestionReply,
}

/// The answer of a node that does not lead, or cannot be sure that it does.
pub(crate) const NOT_LEADER: &[u8] = &[0];

/// Where the answer goes.
pub(crate) enum QuestionReply {
    /// To a task of this node.
    Here(oneshot::Sender<Bytes>),
    /// To a peer.
    Peer { to: NodeId, id: u64 },
}

/// The result of applying one batch of entries.
pub(crate) struct AppliedReport {
    /// The last applied slot.
    pub(crate) upto: Slot,
    /// Bytes of payload that were applied or skipped, for flow control.
    pub(crate) bytes: u64,
    /// The outcomes of the commands of this node's sessions.
    pub(crate) own: Vec<OwnOutcome>,
    /// Whether entries were skipped by installing a checkpoint.
    pub(crate) skipped: bool,
}

/// The outcome of one command of this node.
pub(crate) struct OwnOutcome {
    pub(crate) session: SessionId,
    pub(crate) number: u64,
    pub(crate) outcome: CommandOutcome,
}

/// See [`OwnOutcome`].
pub(crate) enum CommandOutcome {
    Done(Applied),
    Duplicate,
    SessionMissing,
    SessionOpened,
}

/// An input of the disk thread. They are handled in order.
pub(crate) enum DiskInput<P: Consensus> {
    /// Write and sync.
    Write { seq: WriteSeq, ops: Vec<StoreOp<P>> },
    /// Send a frame to peers when `after` is durable.
    Send { after: WriteSeq, frame: HeldFrame },
    /// A request of the archive.
    Tap(LogRequest),
    /// News from the member's journal.
    Journal(JournalEvent),
    /// Read records back.
    Read { first: Slot, last: Slot, bytes_max: u64 },
}

/// A frame that waits for a write.
pub(crate) struct HeldFrame {
    pub(crate) to: Dest,
    pub(crate) lane: Lane,
    pub(crate) bytes: Rope,
}

/// An input of the machine's driver. They are handled in order.
pub(crate) enum ApplyInput {
    /// Entries to apply.
    Committed { first: Slot, entries: Vec<CommittedEntry> },
    /// A checkpoint to take, send, stage or install.
    Checkpoint(Event),
    /// Take a checkpoint now, to free disk space.
    FreeSpace,
    /// Look at the state when it is at `slot`, or at once.
    Visit { slot: Option<Slot>, visit: Visit },
    /// The epoch in which this node now leads; `None` if it does not lead.
    Leading(Option<Epoch>),
    /// A question to the timers; leadership was confirmed after it was asked.
    Question(Question),
}

/// The core's inbox as front-ends use it, with the protocol's type erased.
pub(crate) trait ClientPort: Dispatch {
    /// Queues a client request for the consensus core. Returns whether [`dispatch`](Dispatch::dispatch) must follow.
    ///
    /// # Errors
    /// If there is no room or the node is stopping.
    fn offer(&self, input: ClientInput) -> Result<bool, Rejected>;

    /// The same for the `writes` of a round, which it takes unless it fails.
    fn offer_round(&self, round: ClosedRound, writes: &mut Vec<RoundWrite>) -> Result<bool, Rejected>;
}

impl<P: Driven> ClientPort for Mailbox<CoreInput<P>> {
    fn offer(&self, input: ClientInput) -> Result<bool, Rejected> {
        Mailbox::offer(self, CoreInput::Client(input))
    }

    fn offer_round(&self, round: ClosedRound, writes: &mut Vec<RoundWrite>) -> Result<bool, Rejected> {
        self.offer_with(|| CoreInput::Client(ClientInput::Round { round, writes: std::mem::take(writes) }))
    }
}

impl<P: Driven> Dispatch for Mailbox<CoreInput<P>> {
    /// Runs the core on the queued requests, or wakes its thread.
    fn dispatch(&self) {
        Mailbox::dispatch(self, self.runner_in_round());
    }
}

/// The core's inbox as the machine's borrower and the checkpoint and audit threads use it, with the protocol's type erased.
pub(crate) trait StatePort: Send + Sync {
    /// Reports a batch.
    fn applied(&self, report: AppliedReport);

    /// Ends a loan, with the reports that have not been sent.
    fn returned(&self, reports: Vec<AppliedReport>, upkeep: Upkeep);

    /// Answers an event.
    fn reply(&self, answer: Request);

    /// Reports an installed checkpoint.
    fn installed(&self, answer: Request, report: AppliedReport);

    /// Proposes a command of the node's own.
    fn propose(&self, body: Bytes, timeout: Duration, reply: WriteReply);
}

impl<P: Driven> StatePort for Mailbox<CoreInput<P>> {
    fn applied(&self, report: AppliedReport) {
        self.bring(CoreInput::Applied(report), Runner::Sender);
    }

    fn returned(&self, reports: Vec<AppliedReport>, upkeep: Upkeep) {
        let reports = reports.into_iter().map(CoreInput::Applied);
        self.bring_all(reports.chain([CoreInput::Returned(upkeep)]), 0, Runner::Sender);
    }

    fn reply(&self, answer: Request) {
        self.post(CoreInput::Reply(answer));
    }

    fn installed(&self, answer: Request, report: AppliedReport) {
        self.post_all([CoreInput::Reply(answer), CoreInput::Applied(report)]);
    }

    fn propose(&self, body: Bytes, timeout: Duration, reply: WriteReply) {
        self.post(CoreInput::Client(ClientInput::Write { body, timeout, reply }));
    }
}

/// Where a node's threads find their work.
pub(crate) struct Mailboxes<P: Consensus> {
    pub(crate) core: Arc<Mailbox<CoreInput<P>>>,
    pub(crate) disk: Arc<Mailbox<DiskInput<P>>>,
    pub(crate) loan: Arc<Loan>,
}

impl<P: Consensus> Clone for Mailboxes<P> {
    fn clone(&self) -> Self {
        Mailboxes { core: self.core.clone(), disk: self.disk.clone(), loan: self.loan.clone() }
    }
}
