//! The messages between replicas, their wire form, and the verification of their signatures.
//!
//! Simulator traces show the `Debug` form of a message, so the names of its types and fields are part of the trace format.
//!
//! A *slot* is a sequence number, and "the paper" is Castro and Liskov, "Practical Byzantine Fault Tolerance" (OSDI 1999). A
//! *certificate* is a quorum's signatures on one statement. A *stable checkpoint* is a slot that a quorum has executed. `planted!`
//! injects a known bug, only in tests.

use bytes::Bytes;
use types::{NodeId, Reader, Slot, Wire, WireError, planted};

use crate::statement::has_enough_signers;
use crate::{
    Certificate, Config, Digest, Manifest, Named, NewView, Request, Signature, Signed, Stable, Statement,
    ViewChange,
};

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The content.
    pub body: Body,
    /// Whether the signatures have been verified. It is never encoded, so a peer cannot set it.
    checked: bool,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Signed requests for the primary to order. Backups keep them too, to notice a primary that leaves them out.
    Requests(Vec<Request>),
    /// PRE-PREPARE: the primary's proposal for a slot. It carries the batch of requests itself; votes carry only the digest.
    PrePrepare {
        /// Its view.
        view: u64,
        /// The slot.
        slot: Slot,
        /// The batch.
        proposal: Named,
        /// The primary's signature on [`Statement::Prepare`]. The proposal thus also counts as the primary's PREPARE.
        signature: Signature,
    },
    /// The sender's own signed statements: the paper's PREPARE, COMMIT and CHECKPOINT messages, batched.
    Votes(Vec<(Statement, Signature)>),
    /// VIEW-CHANGE: a replica has stopped voting in earlier views, and asks for a new one.
    ViewChange(Box<ViewChange>),
    /// NEW-VIEW: the new primary starts its view.
    NewView(Box<NewView>),
    /// The sender's progress. A peer that is ahead answers with what the sender lacks.
    Status(Status),
    /// Proof of a stable checkpoint.
    Stable(Stable),
    /// Commit certificates, for a replica that lags.
    Committed(Vec<Certificate>),
    /// Asks for a batch by its digest.
    Fetch {
        /// A slot that it was proposed for.
        slot: Slot,
        /// The batch's digest.
        digest: Digest,
    },
    /// Answers [`Body::Fetch`].
    Fetched {
        /// The slot.
        slot: Slot,
        /// The batch.
        named: Named,
    },
    /// Offers a snapshot, because the sender has compacted slots that the receiver needs.
    State {
        /// The snapshot's position and chunk digests.
        manifest: Manifest,
        /// At least `f + 1` signatures on the manifest's [`Statement::State`].
        votes: Vec<Signed>,
    },
    /// Asks for one chunk of a snapshot.
    FetchChunk {
        /// The last slot that the snapshot includes.
        slot: Slot,
        /// The chunk's number, from 0.
        index: u64,
    },
    /// Answers [`Body::FetchChunk`].
    Chunk {
        /// The last slot that the snapshot includes.
        slot: Slot,
        /// The chunk's number.
        index: u64,
        /// Its bytes.
        chunk: Bytes,
    },
}

/// A replica's progress. It is not signed, so the receiver never relies on it for safety.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Status {
    /// Its view.
    pub view: u64,
    /// False while it waits for that view's NEW-VIEW.
    pub active: bool,
    /// The slot of its stable checkpoint.
    pub stable: Slot,
    /// The last slot that it has executed.
    pub executed: Slot,
}

impl Message {
    /// Wraps `body` in a message that is not verified yet.
    pub fn new(body: Body) -> Message {
        Message { body, checked: false }
    }

    /// Returns the message, marked as verified, if all its signatures and certificates are valid.
    ///
    /// This reads no replica state, so the server may call it on any thread. A marked message is not verified again.
    pub(crate) fn checked(self, config: &Config, from: NodeId) -> Option<Message> {
        let is_verified = self.checked || self.body.is_authentic(config, from);
        planted!(SkipsSignatureCheck in config => let is_verified = true);
        is_verified.then_some(Message { checked: true, ..self })
    }
}

impl Body {
    /// Verifies signatures and certificates. `from` matters only for votes, whose signer must be the sender.
    ///
    /// Unsigned messages pass. Of those only a chunk carries data, and the receiver checks it against the chunk digests in a manifest that
    /// `f + 1` replicas have signed.
    fn is_authentic(&self, config: &Config, from: NodeId) -> bool {
        match self {
            Body::Requests(requests) => requests.iter().all(|request| request.is_authentic(config)),
            Body::PrePrepare { view, slot, proposal, signature } => {
                let statement = Statement::Prepare { view: *view, slot: *slot, digest: proposal.digest };
                let primary = config.primary(*view);
                primary.is_some_and(|it| statement.is_signed(&config.common.keys, it, signature))
                    && proposal.is_authentic(config)
            }
            Body::Votes(votes) => {
                votes.iter().all(|(statement, it)| statement.is_signed(&config.common.keys, from, it))
            }
            Body::ViewChange(change) => change.is_valid(config),
            Body::NewView(new_view) => new_view.is_valid(config),
            Body::Stable(stable) => stable.is_valid(config),
            Body::Fetched { named, .. } => named.is_authentic(config),
            Body::State { manifest, votes } => {
                let statement = Statement::State { slot: manifest.meta.at, digest: manifest.digest() };
                has_enough_signers(config, votes.iter().map(|vote| vote.by), config.weak_quorum())
                    && votes.iter().all(|it| statement.is_signed(&config.common.keys, it.by, &it.signature))
            }
            Body::Committed(proofs) => proofs.iter().all(|proof| proof.is_committed(config)),
            Body::Status(_) | Body::Fetch { .. } | Body::FetchChunk { .. } | Body::Chunk { .. } => true,
        }
    }
}

types::wire_fields! {
    Status { view, active, stable, executed }
}

impl Wire for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        self.body.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Message::new(Body::decode(input)?))
    }
}

types::wire_enum!(Body as "message" {
    1 => Requests(requests),
    2 => PrePrepare { view, slot, proposal, signature },
    3 => Votes(votes),
    4 => ViewChange(change),
    5 => NewView(new_view),
    6 => Status(status),
    7 => Stable(stable),
    8 => Committed(proofs),
    9 => Fetch { slot, digest },
    10 => Fetched { slot, named },
    11 => State { manifest, votes },
    12 => FetchChunk { slot, index },
    13 => Chunk { slot, index, chunk },
});
