//! Signatures of replicas that do not believe each other: real ones, and cheap ones for the simulator.
//!
//! A replica holds its own secret and everybody's public key. Signing is deterministic, so that a core that signs is
//! still a pure function of its inputs.
//!
//! The same signature arrives many times: in the proofs of every peer that helps a replica back, and a replica's own in
//! batches and proofs. It is checked once; that changes what it costs, and no answer.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use quick_cache::sync::Cache;
use sha2::{Digest, Sha256};
use types::{Fingerprinter, NodeId, Reader, Wire, WireError};

/// A signature, as long as Ed25519's.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Signature(pub [u8; 64]);

/// What one replica signs with, and what it checks the signatures of others with.
#[derive(Clone)]
pub struct Keys(Arc<Kind>);

enum Kind {
    /// Nobody in a simulation computes the signature of another, although anybody could.
    Simulated { own: NodeId },
    Ed25519 {
        own: Box<SigningKey>,
        replicas: BTreeMap<NodeId, VerifyingKey>,
        /// Signatures that are known to be good.
        known: Cache<SignatureName, ()>,
    },
}

/// SHA-256 of a public key, a signature, and what is signed.
type SignatureName = [u8; 32];

/// Signatures that are remembered: more than a replica is told of at a time, in 2 MiB.
const KNOWN_MAX: usize = 32_768;

/// A public key that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the public key of member {0} is no Ed25519 key, or a weak one")]
pub struct KeyError(pub NodeId);

impl Keys {
    /// Signatures that protect nothing but a simulation: whoever knows how they are made can forge them.
    pub fn simulated(own: NodeId) -> Keys {
        Keys(Arc::new(Kind::Simulated { own }))
    }

    /// Ed25519 (RFC 8032): this replica's secret, and the public key of every replica, its own too.
    ///
    /// # Errors
    /// [`KeyError`] names whose key cannot be used.
    pub fn ed25519(
        secret: [u8; 32],
        replicas: impl IntoIterator<Item = (NodeId, [u8; 32])>,
    ) -> Result<Keys, KeyError> {
        let sound = |(node, bytes): (NodeId, [u8; 32])| {
            let key = VerifyingKey::from_bytes(&bytes).ok().filter(|key| !key.is_weak());
            Ok((node, key.ok_or(KeyError(node))?))
        };
        let replicas = replicas.into_iter().map(sound).collect::<Result<_, _>>()?;
        let own = Box::new(SigningKey::from_bytes(&secret));
        Ok(Keys(Arc::new(Kind::Ed25519 { own, replicas, known: Cache::new(KNOWN_MAX) })))
    }

    /// The public key that belongs to a secret.
    pub fn public(secret: [u8; 32]) -> [u8; 32] {
        SigningKey::from_bytes(&secret).verifying_key().to_bytes()
    }

    /// Signs as this replica.
    pub fn sign(&self, bytes: &[u8]) -> Signature {
        match &*self.0 {
            Kind::Simulated { own } => simulated(*own, bytes),
            Kind::Ed25519 { own, known, .. } => {
                let signature = Signature(own.sign(bytes).to_bytes());
                known.insert(name(&own.verifying_key(), bytes, &signature), ());
                signature
            }
        }
    }

    /// Whether `by` has signed `bytes`.
    pub fn verify(&self, by: NodeId, bytes: &[u8], signature: &Signature) -> bool {
        match &*self.0 {
            Kind::Simulated { .. } => simulated(by, bytes) == *signature,
            Kind::Ed25519 { replicas, known, .. } => replicas.get(&by).is_some_and(|key| {
                let name = name(key, bytes, signature);
                if known.get(&name).is_some() {
                    return true;
                }
                let signature = ed25519_dalek::Signature::from_bytes(&signature.0);
                let is_good = key.verify_strict(bytes, &signature).is_ok();
                if is_good {
                    known.insert(name, ());
                }
                is_good
            }),
        }
    }
}

fn name(key: &VerifyingKey, bytes: &[u8], signature: &Signature) -> SignatureName {
    Sha256::new().chain_update(key.as_bytes()).chain_update(signature.0).chain_update(bytes).finalize().into()
}

fn simulated(by: NodeId, bytes: &[u8]) -> Signature {
    let mut fingerprinter = Fingerprinter::default();
    (by, bytes).hash(&mut fingerprinter);
    let mut signature = [0; 64];
    signature[..16].copy_from_slice(&fingerprinter.finish128().to_le_bytes());
    Signature(signature)
}

/// Adds nothing: a replica's keys never change, and its secret stays where it is.
impl Hash for Keys {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &*self.0 {
            Kind::Simulated { .. } => "Keys(simulated)",
            Kind::Ed25519 { .. } => "Keys(Ed25519)",
        })
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "~{:02x}{:02x}", self.0[0], self.0[1])
    }
}

impl Wire for Signature {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Signature(input.array()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn real(own: u8) -> Keys {
        let public = |node: u8| (NodeId(node.into()), Keys::public([node; 32]));
        Keys::ed25519([own; 32], [public(1), public(2)]).expect("sound keys")
    }

    #[test]
    fn a_signature_is_of_one_replica_and_one_text() {
        for (one, two) in [(Keys::simulated(NodeId(1)), Keys::simulated(NodeId(2))), (real(1), real(2))] {
            let signature = one.sign(b"text");
            assert_eq!(signature, one.sign(b"text"), "nothing random");
            assert!(two.verify(NodeId(1), b"text", &signature));
            assert!(!two.verify(NodeId(2), b"text", &signature));
            assert!(!two.verify(NodeId(1), b"another", &signature));
        }
        assert!(!real(1).verify(NodeId(3), b"text", &real(1).sign(b"text")), "of whom no key is known");
    }

    #[test]
    fn a_good_signature_is_checked_once_and_a_bad_one_each_time() {
        let (one, two) = (real(1), real(2));
        let known = |keys: &Keys| match &*keys.0 {
            Kind::Ed25519 { known, .. } => known.len(),
            Kind::Simulated { .. } => 0,
        };
        let signature = one.sign(b"text");
        assert_eq!((known(&one), known(&two)), (1, 0), "its own is good");
        let bad = Signature([7; 64]);
        for _ in 0..2 {
            assert!(two.verify(NodeId(1), b"text", &signature));
            assert!(!two.verify(NodeId(1), b"text", &bad));
            assert!(!two.verify(NodeId(1), b"another", &signature));
            assert!(!two.verify(NodeId(2), b"text", &signature));
            assert_eq!(known(&two), 1);
        }
    }

    #[test]
    fn a_weak_key_is_refused() {
        let mut neutral = [0; 32];
        neutral[0] = 1;
        let refused = Keys::ed25519([1; 32], [(NodeId(7), neutral)]);
        assert_eq!(refused.err(), Some(KeyError(NodeId(7))), "a key of small order");
    }
}
