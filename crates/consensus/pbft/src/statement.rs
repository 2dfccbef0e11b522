//! What replicas sign, and collections of signatures that prove something to anybody.

use consensus::CheckpointMeta;
use types::{NodeId, Reader, Slot, Wire, WireError};

use crate::{Config, Digest, Keys, Signature};

/// Everything that a replica ever signs. One form for all, so that a signature on one can never pass for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Statement {
    /// "I accepted this as the proposal of `view` for `slot`, and no other." The primary says it by proposing.
    Prepare {
        /// In which view.
        view: u64,
        /// For which slot.
        slot: Slot,
        /// Of the batch.
        digest: Digest,
    },
    /// "A quorum has prepared this, and I keep the proof."
    Commit {
        /// In which view.
        view: u64,
        /// For which slot.
        slot: Slot,
        /// Of the batch.
        digest: Digest,
    },
    /// "I have executed everything up to `slot`."
    Executed {
        /// The last slot.
        slot: Slot,
    },
    /// "After `slot` my state has this digest."
    State {
        /// The last slot whose effect it holds.
        slot: Slot,
        /// Of the [`Manifest`].
        digest: Digest,
    },
    /// "Order this."
    Request {
        /// Of the request.
        digest: Digest,
    },
    /// "I take part in nothing before `view` any more."
    ViewChange {
        /// The view that shall begin.
        view: u64,
        /// Of all that the message proves.
        digest: Digest,
    },
    /// "`view` begins like this."
    NewView {
        /// The view that begins.
        view: u64,
        /// Of all that the message proves.
        digest: Digest,
    },
}

/// Begins everything that is signed, so that a key used elsewhere too signs nothing for us.
const DOMAIN: &[u8] = b"althing pbft 1\n";
/// Whatever is signed is no longer than this.
const TEXT_BYTES: usize = 96;

impl Statement {
    /// Signs it.
    pub fn sign(&self, keys: &Keys) -> Signature {
        keys.sign(&self.text())
    }

    /// Whether `by` has signed it.
    pub fn is_signed(&self, keys: &Keys, by: NodeId, signature: &Signature) -> bool {
        keys.verify(by, &self.text(), signature)
    }

    fn text(&self) -> Vec<u8> {
        let mut text = Vec::with_capacity(TEXT_BYTES);
        text.extend_from_slice(DOMAIN);
        self.encode(&mut text);
        text
    }
}

/// One replica's signature under a statement that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Signed {
    /// Who signed.
    pub by: NodeId,
    /// The signature.
    pub signature: Signature,
}

/// Proof that a quorum said the same of a slot in one view.
///
/// Of [`Statement::Prepare`]: no other batch can be committed there in that view. Of [`Statement::Commit`]: this is what the
/// slot holds, in every view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Certificate {
    /// The view.
    pub view: u64,
    /// The slot.
    pub slot: Slot,
    /// Of the batch.
    pub digest: Digest,
    /// Who signed, by id.
    pub votes: Vec<Signed>,
}

/// How far one replica has executed, by its own word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Reached {
    /// Who.
    pub by: NodeId,
    /// Of its [`Statement::Executed`].
    pub slot: Slot,
    /// Under it.
    pub signature: Signature,
}

/// Proof that a quorum has executed everything up to a slot: a stable checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stable {
    /// The slot.
    pub slot: Slot,
    /// Who has reached it, or a later one; by id.
    pub votes: Vec<Reached>,
}

/// What a state consists of. Its digest names the whole state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Manifest {
    /// Where the state stands.
    pub meta: CheckpointMeta,
    /// Of each chunk, in order.
    pub chunks: Vec<Digest>,
}

impl Manifest {
    /// Names the state.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.to_bytes())
    }
}

impl Certificate {
    /// Whether a quorum accepted this batch.
    pub fn is_prepared(&self, config: &Config) -> bool {
        let Certificate { view, slot, digest, .. } = *self;
        self.has_quorum_for(Statement::Prepare { view, slot, digest }, config)
    }

    /// Whether a quorum committed to this batch.
    pub fn is_committed(&self, config: &Config) -> bool {
        let Certificate { view, slot, digest, .. } = *self;
        self.has_quorum_for(Statement::Commit { view, slot, digest }, config)
    }

    fn has_quorum_for(&self, statement: Statement, config: &Config) -> bool {
        let signers = self.votes.iter().map(|vote| vote.by);
        has_enough_signers(config, signers, config.quorum())
            && self.votes.iter().all(|it| statement.is_signed(&config.common.keys, it.by, &it.signature))
    }
}

impl Stable {
    /// Whether it proves what it says.
    pub fn is_valid(&self, config: &Config) -> bool {
        let is_vote = |it: &Reached| {
            it.slot >= self.slot
                && Statement::Executed { slot: it.slot }.is_signed(&config.common.keys, it.by, &it.signature)
        };
        has_enough_signers(config, self.votes.iter().map(|vote| vote.by), config.quorum())
            && self.votes.iter().all(is_vote)
    }
}

/// Whether these are replicas, each once, in order, and at least so many.
pub(crate) fn has_enough_signers(
    config: &Config,
    nodes: impl Iterator<Item = NodeId> + Clone,
    threshold: usize,
) -> bool {
    nodes.clone().count() >= threshold
        && nodes.clone().is_sorted_by(|a, b| a < b)
        && nodes.into_iter().all(|node| config.is_replica(node))
}

wire! {
    Signed { by, signature }
    Certificate { view, slot, digest, votes }
    Reached { by, slot, signature }
    Stable { slot, votes }
    Manifest { meta, chunks }
}

impl Wire for Statement {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |tag: u8, number: Option<u64>, slot: Option<Slot>, digest: Option<&Digest>| {
            out.push(tag);
            number.iter().for_each(|it| it.encode(out));
            slot.iter().for_each(|it| it.encode(out));
            digest.iter().for_each(|it| it.encode(out));
        };
        match self {
            Statement::Prepare { view, slot, digest } => put(1, Some(*view), Some(*slot), Some(digest)),
            Statement::Commit { view, slot, digest } => put(2, Some(*view), Some(*slot), Some(digest)),
            Statement::Executed { slot } => put(3, None, Some(*slot), None),
            Statement::State { slot, digest } => put(4, None, Some(*slot), Some(digest)),
            Statement::Request { digest } => put(5, None, None, Some(digest)),
            Statement::ViewChange { view, digest } => put(6, Some(*view), None, Some(digest)),
            Statement::NewView { view, digest } => put(7, Some(*view), None, Some(digest)),
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(match u8::decode(input)? {
            1 => Statement::Prepare {
                view: u64::decode(input)?,
                slot: Slot::decode(input)?,
                digest: Digest::decode(input)?,
            },
            2 => Statement::Commit {
                view: u64::decode(input)?,
                slot: Slot::decode(input)?,
                digest: Digest::decode(input)?,
            },
            3 => Statement::Executed { slot: Slot::decode(input)? },
            4 => Statement::State { slot: Slot::decode(input)?, digest: Digest::decode(input)? },
            5 => Statement::Request { digest: Digest::decode(input)? },
            6 => Statement::ViewChange { view: u64::decode(input)?, digest: Digest::decode(input)? },
            7 => Statement::NewView { view: u64::decode(input)?, digest: Digest::decode(input)? },
            tag => return Err(WireError::Tag { what: "statement", tag }),
        })
    }
}
