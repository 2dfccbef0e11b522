//! Requests and batches: the units that the protocol orders.
//!
//! ```text
//!   commands ──a replica signs──▶ Request ──the primary collects──▶ Batch ──digest──▶ votes
//! ```
//!
//! Clients hold no keys. The replica that a client talks to signs for it, and plays the client of Castro and Liskov's protocol. A *slot*
//! is a position in the agreed order. A command belongs to a *session*, in which it has a number by which the state machine recognises
//! retries. A session's id names the one replica that *owns* it and may submit its commands.

use bytes::Bytes;
use consensus::{Entry, EntryKind, Membership};
use types::{Command, NodeId, Slot, WallTime, Wire};

use crate::{Config, Digest, Signature, Statement};

/// Commands that one replica wants ordered. A request without commands serves linearizable reads: they are answered once it is executed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The replica that created and signed the request.
    pub origin: NodeId,
    /// Its sequence number at the origin. Each process starts at a random number, so that a restart does not reuse any.
    pub number: u64,
    /// The last slot that the origin had executed. A request expires a fixed number of slots later, which limits replays.
    pub at: Slot,
    /// The commands, in execution order. All belong to client sessions that the origin owns.
    pub commands: Vec<Command>,
    /// The origin's signature on [`Statement::Request`].
    pub signature: Signature,
}

/// The requests that one slot holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// The view in which it was first proposed.
    pub view: u64,
    /// The timestamp that this view's primary gave it.
    pub wall: WallTime,
    /// The requests, in execution order.
    pub requests: Vec<Request>,
}

/// A batch together with its digest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Named {
    /// The batch's digest.
    pub digest: Digest,
    /// The batch.
    pub batch: Batch,
}

/// The fixed cost of a request, so that empty requests count against quotas too.
const REQUEST_OVERHEAD_BYTES: u64 = 128;

impl Request {
    /// Creates and signs a request of this replica.
    pub(crate) fn signed(config: &Config, number: u64, at: Slot, commands: Vec<Command>) -> Request {
        // A placeholder, which the digest does not cover.
        let signature = Signature([0; 64]);
        let mut request = Request { origin: config.common.id, number, at, commands, signature };
        request.signature = Statement::Request { digest: request.digest() }.sign(&config.common.keys);
        request
    }

    /// The digest of all fields except the signature.
    pub fn digest(&self) -> Digest {
        let mut bytes = Vec::with_capacity(usize::try_from(self.cost_bytes()).unwrap_or(0));
        self.origin.encode(&mut bytes);
        self.number.encode(&mut bytes);
        self.at.encode(&mut bytes);
        self.commands.encode(&mut bytes);
        Digest::of(&bytes)
    }

    /// The request's size, as quotas and batch limits count it.
    pub(crate) fn cost_bytes(&self) -> u64 {
        let commands: u64 = self.commands.iter().map(|command| command.encoded_len() as u64).sum();
        commands + REQUEST_OVERHEAD_BYTES
    }

    /// Whether the origin signed the request and owns all its sessions. Without the second check, a Byzantine replica could use up the
    /// command numbers of another replica's session.
    pub(crate) fn is_authentic(&self, config: &Config) -> bool {
        let is_own = |command: &Command| command.session.owner() == self.origin;
        let statement = Statement::Request { digest: self.digest() };
        config.is_replica(self.origin)
            && self.commands.iter().all(is_own)
            && statement.is_signed(&config.common.keys, self.origin, &self.signature)
    }
}

impl Batch {
    /// The digest of the view, the timestamp and the requests' digests.
    pub fn digest(&self) -> Digest {
        let mut bytes = Vec::new();
        self.view.encode(&mut bytes);
        self.wall.encode(&mut bytes);
        self.requests.iter().for_each(|request| request.digest().encode(&mut bytes));
        Digest::of(&bytes)
    }

    /// The batch's size, as quotas count it.
    pub(crate) fn cost_bytes(&self) -> u64 {
        self.requests.iter().map(Request::cost_bytes).sum()
    }

    /// The entry for the state machine. It is the same at every replica, in whichever view the batch committed there.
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

    /// Whether the digest matches the batch, and every request in it is authentic.
    pub(crate) fn is_authentic(&self, config: &Config) -> bool {
        self.digest == self.batch.digest() && self.batch.requests.iter().all(|it| it.is_authentic(config))
    }
}

/// The entry for a slot without commands.
pub(crate) fn null_entry() -> Entry {
    Entry { kind: EntryKind::Noop, payload: Bytes::new() }
}

/// The entry for the first slot: the configured membership, whichever batch was committed there.
pub(crate) fn membership_entry(membership: &Membership) -> Entry {
    Entry { kind: EntryKind::Membership, payload: membership.to_bytes() }
}

types::wire_fields! {
    Request { origin, number, at, commands, signature }
    Batch { view, wall, requests }
    Named { digest, batch }
}
