//! What replicas say to each other, and what of it can be checked without knowing anything else.

use bytes::Bytes;
use types::{NodeId, Reader, Slot, Wire, WireError};

use crate::statement::has_enough_signers;
use crate::{
    Certificate, Config, Digest, Manifest, Named, NewView, Request, Signature, Signed, Stable, Statement,
    ViewChange,
};

/// One message. Whether it has been checked is not part of what travels.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// What it says.
    pub body: Body,
    checked: bool,
}

/// What a message says.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Order this.
    Requests(Vec<Request>),
    /// The primary's proposal for a slot: the only message with the batch itself.
    PrePrepare {
        /// Its view.
        view: u64,
        /// The slot.
        slot: Slot,
        /// The batch.
        proposal: Named,
        /// The primary's, under [`Statement::Prepare`].
        signature: Signature,
    },
    /// What the sender has to say about slots: PREPARE, COMMIT and CHECKPOINT of the paper.
    Votes(Vec<(Statement, Signature)>),
    /// The sender leaves its view.
    ViewChange(Box<ViewChange>),
    /// A view begins.
    NewView(Box<NewView>),
    /// Where the sender stands. Whoever is ahead tells it what it lacks.
    Status(Status),
    /// Proof of a stable checkpoint.
    Stable(Stable),
    /// Proofs of what is ordered in some slots.
    Committed(Vec<Certificate>),
    /// Asks for a batch by its name.
    Fetch {
        /// A slot that it was proposed for.
        slot: Slot,
        /// Of the batch.
        digest: Digest,
    },
    /// Answers [`Body::Fetch`].
    Fetched {
        /// The slot.
        slot: Slot,
        /// The batch.
        named: Named,
    },
    /// The sender's log does not reach back far enough for the receiver; here is what a whole state consists of.
    State {
        /// The state.
        manifest: Manifest,
        /// Who found the same, under [`Statement::State`].
        votes: Vec<Signed>,
    },
    /// Asks for a part of a state.
    FetchChunk {
        /// Where the state stands.
        slot: Slot,
        /// Which part, from 0.
        index: u64,
    },
    /// Answers [`Body::FetchChunk`].
    Chunk {
        /// Where the state stands.
        slot: Slot,
        /// Which part.
        index: u64,
        /// Its bytes.
        chunk: Bytes,
    },
}

/// Where a replica stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Status {
    /// Its view.
    pub view: u64,
    /// Whether that has begun.
    pub active: bool,
    /// Its stable checkpoint.
    pub stable: Slot,
    /// The last slot that it can execute.
    pub executed: Slot,
}

impl Message {
    /// A message that nobody has checked.
    pub fn new(body: Body) -> Message {
        Message { body, checked: false }
    }

    /// The message, if all signatures in it are what they claim to be. Depends on nothing but its arguments.
    pub(crate) fn checked(self, config: &Config, from: NodeId) -> Option<Message> {
        let is_good =
            self.checked || suffers!(config, SkipsSignatureCheck) || self.body.is_authentic(config, from);
        is_good.then_some(Message { checked: true, ..self })
    }
}

impl Body {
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
