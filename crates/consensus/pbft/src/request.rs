//! What is ordered: requests of replicas on behalf of their clients, and batches of them.
//!
//! ```text
//!   commands ──a replica signs──▶ Request ──the primary collects──▶ Batch ──digest──▶ votes
//! ```

use bytes::Bytes;
use consensus::{Entry, EntryKind, Membership};
use types::{Command, NodeId, Slot, WallTime, Wire};

use crate::{Config, Digest, Signature, Statement};

/// Commands that one replica wants ordered; none if it only wants to know where the log ends (P7).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The replica.
    pub origin: NodeId,
    /// Counts the requests of one run of that replica, from a random start.
    pub number: u64,
    /// What it had executed when it asked; an old request is not taken again.
    pub at: Slot,
    /// In this order. Their sessions are the origin's own.
    pub commands: Vec<Command>,
    /// The origin's, under [`Statement::Request`].
    pub signature: Signature,
}

/// What one slot orders.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// The view in which it was first proposed.
    pub view: u64,
    /// The clock of that view's primary.
    pub wall: WallTime,
    /// In this order.
    pub requests: Vec<Request>,
}

/// A batch and its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Named {
    /// Of the batch.
    pub digest: Digest,
    /// The batch.
    pub batch: Batch,
}

/// Bytes that a request is taken to cost besides its commands.
const REQUEST_OVERHEAD_BYTES: u64 = 128;

impl Request {
    /// A request of this replica, signed.
    pub(crate) fn signed(config: &Config, number: u64, at: Slot, commands: Vec<Command>) -> Request {
        let signature = Signature([0; 64]);
        let mut request = Request { origin: config.common.id, number, at, commands, signature };
        request.signature = Statement::Request { digest: request.digest() }.sign(&config.common.keys);
        request
    }

    /// Names everything but the signature.
    pub fn digest(&self) -> Digest {
        let mut bytes = Vec::with_capacity(usize::try_from(self.cost_bytes()).unwrap_or(0));
        self.origin.encode(&mut bytes);
        self.number.encode(&mut bytes);
        self.at.encode(&mut bytes);
        self.commands.encode(&mut bytes);
        Digest::of(&bytes)
    }

    /// What it counts in quotas and batches.
    pub(crate) fn cost_bytes(&self) -> u64 {
        let commands: u64 = self.commands.iter().map(|command| command.encoded_len() as u64).sum();
        commands + REQUEST_OVERHEAD_BYTES
    }

    /// Whether its origin wants it, and speaks only for its own clients: else a liar could use up the numbers of
    /// another's session.
    pub(crate) fn is_authentic(&self, config: &Config) -> bool {
        let is_own = |command: &Command| command.session.owner() == self.origin;
        let statement = Statement::Request { digest: self.digest() };
        config.is_replica(self.origin)
            && self.commands.iter().all(is_own)
            && statement.is_signed(&config.common.keys, self.origin, &self.signature)
    }
}

impl Batch {
    /// Names the batch: requests count by their digests.
    pub fn digest(&self) -> Digest {
        let mut bytes = Vec::new();
        self.view.encode(&mut bytes);
        self.wall.encode(&mut bytes);
        self.requests.iter().for_each(|request| request.digest().encode(&mut bytes));
        Digest::of(&bytes)
    }

    /// What it counts in quotas.
    pub(crate) fn cost_bytes(&self) -> u64 {
        self.requests.iter().map(Request::cost_bytes).sum()
    }

    /// What the state machine gets: the same at every replica, whatever view it was committed in.
    pub(crate) fn entry(&self) -> Entry {
        let commands: Vec<Command> =
            self.requests.iter().flat_map(|request| request.commands.iter().cloned()).collect();
        match commands.is_empty() {
            true => null_entry(),
            false => Entry {
                kind: EntryKind::Commands,
                payload: types::Batch { wall: self.wall, commands }.to_bytes(),
            },
        }
    }
}

impl Named {
    pub(crate) fn new(batch: Batch) -> Named {
        Named { digest: batch.digest(), batch }
    }

    /// Whether the name is right, and everybody in it wants it.
    pub(crate) fn is_authentic(&self, config: &Config) -> bool {
        self.digest == self.batch.digest() && self.batch.requests.iter().all(|it| it.is_authentic(config))
    }
}

/// What the state machine gets for a slot with the null request.
pub(crate) fn null_entry() -> Entry {
    Entry { kind: EntryKind::Noop, payload: Bytes::new() }
}

/// What the state machine gets for the first slot, whatever is agreed on there: who takes part.
pub(crate) fn membership_entry(membership: &Membership) -> Entry {
    Entry { kind: EntryKind::Membership, payload: membership.to_bytes() }
}

wire! {
    Request { origin, number, at, commands, signature }
    Batch { view, wall, requests }
    Named { digest, batch }
}
