//! The [`Protocol`] trait with its inputs and outputs. It knows nothing of commands, leaders or reads, so gossip and atomic
//! commitment can use the same drivers, simulator and traces as consensus.

use types::{BrokenInvariant, Fingerprinter, NodeId, Now, Slot, SlotState, Time, Wire};

/// A protocol core. It takes inputs through [`step`](Protocol::step), and asks its driver for I/O through [`Out`].
///
/// A core is a plain value, so the model checker can clone it to explore each possible next step.
pub trait Protocol: Sized + Clone + std::fmt::Debug {
    /// A replica's settings: its id, its peers, its timeouts and its windows.
    type Config: Clone + std::fmt::Debug;
    /// The messages between replicas.
    type Message: Wire + Clone + std::fmt::Debug;
    /// The durable state besides the log, such as Raft's term and vote, or a promised ballot.
    type Meta: Wire + Clone + std::fmt::Debug;
    /// The durable state of one slot, such as Raft's term and entry, or an accepted ballot and value.
    type Record: Wire + Clone + std::fmt::Debug;
    /// The driver's requests, on behalf of clients and the state machine.
    type Request: Clone + std::fmt::Debug;
    /// The core's notifications to the driver.
    type Event: Clone + std::fmt::Debug;
    /// The members, as the state machine stores them and hands them back at recovery.
    type Membership: Clone + std::fmt::Debug;

    /// Builds a replica from the contents of its disk. A new replica recovers from an empty store.
    ///
    /// `seed` is the replica's only source of randomness.
    fn recover(config: Self::Config, seed: u64, disk: Recovered<Self>, now: Now, out: &mut Out<Self>)
    -> Self;

    /// Runs the checks of a message that need no replica state, such as signatures, and marks the message as verified. Returns `None`
    /// if it must be dropped.
    ///
    /// A driver may call this on any thread before [`step`](Protocol::step), to take work off the core's thread. It is optional: a
    /// core verifies every message that arrives unmarked.
    fn verify(config: &Self::Config, from: NodeId, message: Self::Message) -> Option<Self::Message> {
        let _ = (config, from);
        Some(message)
    }

    /// Takes one input. Called for a whole batch of inputs before [`flush`](Protocol::flush).
    fn step(&mut self, now: Now, input: Input<Self>, out: &mut Out<Self>);

    /// Ends a batch: emits coalesced messages and at most one [`Action::Persist`].
    fn flush(&mut self, now: Now, out: &mut Out<Self>);

    /// When [`Input::Timer`] must be delivered next; `None` while nothing depends on time.
    fn deadline(&self) -> Option<Time>;

    /// Hashes all state that affects this replica's behaviour, and as little else as possible. The model checker uses the digest to
    /// recognise states that it has already visited.
    fn digest(&self, into: &mut Fingerprinter);

    /// A stable digest of the whole state, for replay checks.
    fn fingerprint(&self) -> u128 {
        let mut fingerprinter = Fingerprinter::default();
        self.digest(&mut fingerprinter);
        fingerprinter.finish128()
    }

    /// Checks the invariants whose cost does not grow with the log or with the requests in flight. The server calls this after
    /// each [`flush`](Protocol::flush), before any output leaves. It must not allocate unless it fails.
    ///
    /// # Errors
    /// The invariant that is broken. Only our own bug can cause this.
    fn check_invariants(&self) -> Result<(), BrokenInvariant>;

    /// Checks those of [`check_invariants`](Protocol::check_invariants), and also the ones that scan the replica's state.
    /// Simulators and tests call this after every step.
    ///
    /// # Errors
    /// The invariant that is broken. Only our own bug can cause this.
    fn check_all_invariants(&self) -> Result<(), BrokenInvariant> {
        self.check_invariants()
    }
}

/// An input of a core.
#[derive(Clone, Debug)]
pub enum Input<P: Protocol> {
    /// A message arrived.
    Recv {
        /// The sender, as the transport identified it.
        from: NodeId,
        /// The message. It may be stale, duplicated, reordered or invalid.
        message: P::Message,
    },
    /// [`Protocol::deadline`] has passed. Early or repeated timers are harmless.
    Timer,
    /// Every write up to and including `upto` is on stable storage. Cumulative; may skip numbers.
    Durable {
        /// The last durable write.
        upto: WriteSeq,
    },
    /// Answers [`Action::ReadLog`] with as many records as fit. It is empty if the range has been compacted in the meantime.
    LogRead {
        /// The first slot of the range that was read.
        first: Slot,
        /// The records of consecutive slots.
        records: Vec<P::Record>,
    },
    /// The transport lost its connection to `peer`. A hint: nothing may depend on it for safety.
    Unreachable {
        /// The peer that cannot be reached at the moment.
        peer: NodeId,
    },
    /// A request of the driver.
    Request(P::Request),
}

/// An output of a core: work for the driver.
#[derive(Clone, Debug)]
pub enum Action<P: Protocol> {
    /// Apply `ops` in order as one atomic unit, make them durable, then report [`Input::Durable`]. The driver may merge consecutive
    /// `Persist`s into one disk write. If the write fails, it stops the replica (`WriteFailureIsCrash`).
    Persist {
        /// This write's place in the FIFO.
        seq: WriteSeq,
        /// What to write.
        ops: Vec<StoreOp<P>>,
    },
    /// Send `message` to every node of `to`, but not before write `after` is durable. The driver encodes
    /// it once, and releases it from the disk completion without asking the core again.
    Send {
        /// The recipients.
        to: Dest,
        /// The message.
        message: P::Message,
        /// The gate; [`WriteSeq::NONE`] lets it leave now.
        after: WriteSeq,
        /// The queue that it travels in.
        lane: Lane,
    },
    /// Read old records for a lagging peer; answered by [`Input::LogRead`], never inline.
    ReadLog {
        /// First slot wanted.
        first: Slot,
        /// Last slot wanted.
        last: Slot,
        /// Stop after this many bytes, but return at least one record.
        bytes_max: u64,
    },
    /// Deliver `event` to the driver, but not before write `after` is durable.
    Event {
        /// The event.
        event: P::Event,
        /// The gate; [`WriteSeq::NONE`] lets it through now.
        after: WriteSeq,
    },
}

/// One change to the durable store.
#[derive(Clone, Debug)]
pub enum StoreOp<P: Protocol> {
    /// Replace the meta record.
    SetMeta(P::Meta),
    /// Write the record of a slot. This appends, or overwrites a slot that was accepted before.
    Put(Slot, P::Record),
    /// Delete this slot and all above it.
    TruncateFrom(Slot),
    /// Delete this slot and all below it. A durable checkpoint must cover them.
    CompactTo(Slot),
    /// Delete the whole log and continue after `at`. A checkpoint from a peer has replaced the state machine.
    ResetTo {
        /// The checkpoint's slot.
        at: Slot,
    },
}

/// Position in a replica's single FIFO of durable writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteSeq(pub u64);

impl WriteSeq {
    /// The gate that is always open.
    pub const NONE: WriteSeq = WriteSeq(0);

    /// The write after this one.
    #[must_use]
    pub fn next(self) -> WriteSeq {
        WriteSeq(self.0 + 1)
    }
}

/// The recipients of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dest {
    /// One node.
    Node(NodeId),
    /// Several nodes. The message is encoded once for all of them.
    Nodes(Vec<NodeId>),
}

impl Dest {
    /// The nodes, in order.
    pub fn nodes(&self) -> &[NodeId] {
        match self {
            Dest::Node(node) => std::slice::from_ref(node),
            Dest::Nodes(nodes) => nodes,
        }
    }
}

/// The queue that a message travels in. Control messages never wait behind bulk ones (`ControlBeforeBulk`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Elections, heartbeats, acknowledgements, read rounds: small, and never behind bulk.
    Control,
    /// Entries, forwarded commands, checkpoint chunks.
    Bulk,
}

/// Collects the actions of one batch, in order.
#[derive(Debug)]
pub struct Out<P: Protocol> {
    /// In the order in which the core emitted them; the driver keeps that order per gate, lane and peer.
    pub actions: Vec<Action<P>>,
}

impl<P: Protocol> Default for Out<P> {
    fn default() -> Self {
        Out { actions: Vec::new() }
    }
}

/// What recovery found on this replica's disk.
#[derive(Clone, Debug)]
pub struct Recovered<P: Protocol> {
    /// The meta record. `Damaged` if the latest version may be unreadable, even if an older one can be read.
    pub meta: SlotState<P::Meta>,
    /// The slot of the first element of `log`: one above what has been compacted or reset.
    pub first: Slot,
    /// Every slot from `first` to the last that was ever written, as far as the disk can tell.
    pub log: Vec<SlotState<P::Record>>,
    /// Whether slots above `log` may have been written, acknowledged and lost to damage.
    pub tail_damaged: bool,
    /// The last slot that the state machine has applied, and its epoch. The log need not contain that slot.
    pub applied: (Slot, types::Epoch),
    /// The membership at the applied slot, from the state machine. Empty if no membership entry has been applied.
    pub membership: P::Membership,
}
