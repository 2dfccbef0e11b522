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

wire! {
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

impl Wire for Body {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Body::Requests(requests) => {
                out.push(1);
                requests.encode(out);
            }
            Body::PrePrepare { view, slot, proposal, signature } => {
                out.push(2);
                view.encode(out);
                slot.encode(out);
                proposal.encode(out);
                signature.encode(out);
            }
            Body::Votes(votes) => {
                out.push(3);
                (votes.len() as u32).encode(out);
                votes.iter().for_each(|(statement, signature)| {
                    statement.encode(out);
                    signature.encode(out);
                });
            }
            Body::ViewChange(change) => {
                out.push(4);
                change.encode(out);
            }
            Body::NewView(new_view) => {
                out.push(5);
                new_view.encode(out);
            }
            Body::Status(status) => {
                out.push(6);
                status.encode(out);
            }
            Body::Stable(stable) => {
                out.push(7);
                stable.encode(out);
            }
            Body::Committed(proofs) => {
                out.push(8);
                proofs.encode(out);
            }
            Body::Fetch { slot, digest } => {
                out.push(9);
                slot.encode(out);
                digest.encode(out);
            }
            Body::Fetched { slot, named } => {
                out.push(10);
                slot.encode(out);
                named.encode(out);
            }
            Body::State { manifest, votes } => {
                out.push(11);
                manifest.encode(out);
                votes.encode(out);
            }
            Body::FetchChunk { slot, index } => {
                out.push(12);
                slot.encode(out);
                index.encode(out);
            }
            Body::Chunk { slot, index, chunk } => {
                out.push(13);
                slot.encode(out);
                index.encode(out);
                chunk.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(match u8::decode(input)? {
            1 => Body::Requests(Vec::decode(input)?),
            2 => Body::PrePrepare {
                view: u64::decode(input)?,
                slot: Slot::decode(input)?,
                proposal: Named::decode(input)?,
                signature: Signature::decode(input)?,
            },
            3 => {
                let mut votes = Vec::new();
                for _ in 0..u32::decode(input)? {
                    votes.push((Statement::decode(input)?, Signature::decode(input)?));
                }
                Body::Votes(votes)
            }
            4 => Body::ViewChange(Box::new(ViewChange::decode(input)?)),
            5 => Body::NewView(Box::new(NewView::decode(input)?)),
            6 => Body::Status(Status::decode(input)?),
            7 => Body::Stable(Stable::decode(input)?),
            8 => Body::Committed(Vec::decode(input)?),
            9 => Body::Fetch { slot: Slot::decode(input)?, digest: Digest::decode(input)? },
            10 => Body::Fetched { slot: Slot::decode(input)?, named: Named::decode(input)? },
            11 => Body::State { manifest: Manifest::decode(input)?, votes: Vec::decode(input)? },
            12 => Body::FetchChunk { slot: Slot::decode(input)?, index: u64::decode(input)? },
            13 => Body::Chunk {
                slot: Slot::decode(input)?,
                index: u64::decode(input)?,
                chunk: Bytes::decode(input)?,
            },
            tag => return Err(WireError::Tag { what: "message", tag }),
        })
    }
}
