//! The statements that replicas sign, and the certificates: sets of signatures that any replica can verify. A *slot* is a sequence number.

use consensus::CheckpointMeta;
use types::{NodeId, Slot, Wire};

use crate::{Config, Digest, Keys, Signature};

/// Everything that a replica ever signs. Each kind is encoded with its own tag, so a signature on one cannot pass for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Statement {
    /// The signer accepted this batch for `slot` in `view`, and will accept no other. A PRE-PREPARE carries the primary's signature on this
    /// statement.
    Prepare {
        /// The view of the proposal.
        view: u64,
        /// The slot of the proposal.
        slot: Slot,
        /// The batch's digest.
        digest: Digest,
    },
    /// The signer has a durable prepared [`Certificate`] for this batch.
    Commit {
        /// The view of the proposal.
        view: u64,
        /// The slot of the proposal.
        slot: Slot,
        /// The batch's digest.
        digest: Digest,
    },
    /// The signer has executed all slots up to `slot`.
    Executed {
        /// The last slot.
        slot: Slot,
    },
    /// The signer's state after `slot` has this digest.
    State {
        /// The last slot that the state includes.
        slot: Slot,
        /// The digest of the state's [`Manifest`].
        digest: Digest,
    },
    /// The signer wants this request ordered.
    Request {
        /// The request's digest.
        digest: Digest,
    },
    /// The signer no longer votes in views before `view`.
    ViewChange {
        /// The view that it asks for.
        view: u64,
        /// The digest of the certificates that the message carries.
        digest: Digest,
    },
    /// The signer, as primary, starts `view` from these VIEW-CHANGE messages.
    NewView {
        /// The view that begins.
        view: u64,
        /// The digest of the certificates that the message carries.
        digest: Digest,
    },
}

/// A domain separator that prefixes all signed bytes, so that a signature made for another purpose is never valid here.
const DOMAIN: &[u8] = b"althing pbft 1\n";
/// An upper bound on the length of the signed bytes, for preallocation.
const TEXT_BYTES: usize = 96;

impl Statement {
    /// Signs the statement with this replica's key.
    pub fn sign(&self, keys: &Keys) -> Signature {
        keys.sign(&self.text())
    }

    /// Whether `signature` is `by`'s signature on the statement.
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

/// One replica's signature in a certificate. The certificate says which statement it signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Signed {
    /// Who signed.
    pub by: NodeId,
    /// The signature.
    pub signature: Signature,
}

/// A quorum's signatures on the same digest, slot and view.
///
/// On [`Statement::Prepare`] it is a *prepared certificate*: no other batch can commit in that slot and view. On [`Statement::Commit`]
/// it is a *commit certificate*: the slot holds this batch in every view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Certificate {
    /// The view.
    pub view: u64,
    /// The slot.
    pub slot: Slot,
    /// The batch's digest.
    pub digest: Digest,
    /// The signatures, sorted by signer.
    pub votes: Vec<Signed>,
}

/// One replica's signed report of its execution progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Reached {
    /// The replica.
    pub by: NodeId,
    /// The last slot that it has executed.
    pub slot: Slot,
    /// Its signature on [`Statement::Executed`].
    pub signature: Signature,
}

/// Proof that a quorum has executed everything up to a slot: a stable checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stable {
    /// The slot.
    pub slot: Slot,
    /// A quorum's reports of that slot or a later one, sorted by signer.
    pub votes: Vec<Reached>,
}

/// The description of a snapshot. Its digest covers every chunk, so each chunk can be verified as it arrives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Manifest {
    /// The snapshot's last slot, that slot's epoch (view, counted from 1), and the membership.
    pub meta: CheckpointMeta,
    /// The digest of each chunk, in order.
    pub chunks: Vec<Digest>,
}

impl Manifest {
    /// The digest that replicas sign in [`Statement::State`].
    pub fn digest(&self) -> Digest {
        Digest::of(&self.to_bytes())
    }
}

impl Certificate {
    /// Whether this is a valid prepared certificate.
    pub fn is_prepared(&self, config: &Config) -> bool {
        let Certificate { view, slot, digest, .. } = *self;
        self.has_quorum_for(Statement::Prepare { view, slot, digest }, config)
    }

    /// Whether this is a valid commit certificate.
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
    /// Whether a quorum of replicas signed reports of this slot or a later one.
    pub fn is_valid(&self, config: &Config) -> bool {
        let is_vote = |it: &Reached| {
            it.slot >= self.slot
                && Statement::Executed { slot: it.slot }.is_signed(&config.common.keys, it.by, &it.signature)
        };
        has_enough_signers(config, self.votes.iter().map(|vote| vote.by), config.quorum())
            && self.votes.iter().all(is_vote)
    }
}

/// Whether `nodes` are at least `threshold` replicas in strictly ascending order. The order rules out counting a signer twice.
pub(crate) fn has_enough_signers(
    config: &Config,
    nodes: impl Iterator<Item = NodeId> + Clone,
    threshold: usize,
) -> bool {
    nodes.clone().count() >= threshold
        && nodes.clone().is_sorted_by(|a, b| a < b)
        && nodes.into_iter().all(|node| config.is_replica(node))
}

types::wire_fields! {
    Signed { by, signature }
    Certificate { view, slot, digest, votes }
    Reached { by, slot, signature }
    Stable { slot, votes }
    Manifest { meta, chunks }
}

types::wire_enum!(Statement as "statement" {
    1 => Prepare { view, slot, digest },
    2 => Commit { view, slot, digest },
    3 => Executed { slot },
    4 => State { slot, digest },
    5 => Request { digest },
    6 => ViewChange { view, digest },
    7 => NewView { view, digest },
});
