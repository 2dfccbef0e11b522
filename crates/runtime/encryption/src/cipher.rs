//! AES-256-GCM with nonces that cannot repeat.
//!
//! ```text
//!   │ salt, 16 │ counter, 4 │ ciphertext │ tag, 16 │        key: HKDF(key, salt, context)     nonce: the counter
//! ```
//!
//! Each [`Cipher`] draws its salt at random and counts in memory. Nothing on the disk feeds into a nonce, so a crash, a truncation, a
//! restored copy or another member with the same key file cannot make one repeat. A nonce made from a slot or an offset could.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Mutex, RwLock};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use rand::TryRng;
use rand::rngs::SysRng;
use types::sync::{IgnorePoison, lock};

use crate::keyring::Key;

type Salt = [u8; 16];
type Counter = [u8; 4];

const HEADER_LEN: usize = size_of::<Salt>() + size_of::<Counter>();
const TAG_LEN: usize = 16;

/// What one salt encrypts before the next is drawn. Both are below the limits that TLS 1.3 sets for this cipher (RFC 8446, 5.5).
const MESSAGES_PER_SALT: u32 = 1 << 24;
const BYTES_PER_SALT: u64 = 1 << 36;

/// Encrypts and decrypts the messages of one use of a key.
pub struct Cipher {
    key: Key,
    context: Vec<u8>,
    sealer: Mutex<Sealer>,
    /// The keys of salts that have opened a message: about one for each process that wrote some.
    openers: RwLock<HashMap<Salt, LessSafeKey>>,
}

struct Sealer {
    salt: Salt,
    key: LessSafeKey,
    messages: u32,
    bytes: u64,
}

/// A message was changed, or was written for another place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its authentication tag does not match")]
pub struct Unauthentic;

impl Cipher {
    /// Bytes that sealing adds to a message.
    pub const OVERHEAD: usize = HEADER_LEN + TAG_LEN;

    /// A message opens only under the `context` that it was sealed under.
    pub fn new(key: &Key, context: &[u8]) -> Cipher {
        let sealer = Mutex::new(Sealer::new(key, context));
        Cipher { key: key.clone(), context: context.to_vec(), sealer, openers: RwLock::default() }
    }

    /// Encrypts a message, and binds it to `place`, which is not stored.
    pub fn seal(&self, place: &[u8], message: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::with_capacity(message.len() + Cipher::OVERHEAD);
        self.seal_into(place, message, &mut sealed);
        sealed
    }

    /// As [`seal`](Cipher::seal), but appends to `out`.
    pub fn seal_into(&self, place: &[u8], message: &[u8], out: &mut Vec<u8>) {
        let mut sealer = lock(&self.sealer);
        if sealer.messages >= MESSAGES_PER_SALT || sealer.bytes >= BYTES_PER_SALT {
            *sealer = Sealer::new(&self.key, &self.context);
        }
        let counter = sealer.messages.to_le_bytes();
        sealer.messages += 1;
        sealer.bytes += message.len() as u64;

        out.extend_from_slice(&sealer.salt);
        out.extend_from_slice(&counter);
        let start = out.len();
        out.extend_from_slice(message);
        let tag = sealer.key.seal_in_place_separate_tag(nonce(counter), Aad::from(place), &mut out[start..]);
        out.extend_from_slice(tag.expect("a message is far below the cipher's limit of 64 GiB").as_ref());
    }

    /// Decrypts a message.
    ///
    /// # Errors
    /// It was not sealed like this, with this key and context, for this place.
    pub fn open(&self, place: &[u8], mut sealed: Vec<u8>) -> Result<Bytes, Unauthentic> {
        let (salt, rest): (&mut Salt, _) = sealed.split_first_chunk_mut().ok_or(Unauthentic)?;
        let (counter, body): (&mut Counter, _) = rest.split_first_chunk_mut().ok_or(Unauthentic)?;
        let mut open_with =
            |key: &LessSafeKey| match key.open_in_place(nonce(*counter), Aad::from(place), body) {
                Ok(message) => Ok(message.len()),
                Err(_) => Err(Unauthentic),
            };
        let known = self.openers.read().ignore_poison().get(salt).map(&mut open_with);
        let len = match known {
            Some(opened) => opened?,
            None => {
                let key = aes_key(&self.key, salt, &self.context);
                let len = open_with(&key)?;
                self.openers.write().ignore_poison().insert(*salt, key);
                len
            }
        };
        Ok(Bytes::from(sealed).slice(HEADER_LEN..HEADER_LEN + len))
    }
}

impl Sealer {
    fn new(key: &Key, context: &[u8]) -> Sealer {
        let salt = random_id().to_le_bytes();
        Sealer { salt, key: aes_key(key, &salt, context), messages: 0, bytes: 0 }
    }
}

/// A number that is never drawn twice, for binding messages to one file.
pub fn random_id() -> u128 {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes).expect("the system has random numbers");
    u128::from_le_bytes(bytes)
}

fn aes_key(key: &Key, salt: &Salt, context: &[u8]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key.subkey(salt, context)).expect("the length is right"))
}

fn nonce(counter: Counter) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..counter.len()].copy_from_slice(&counter);
    Nonce::assume_unique_for_key(nonce)
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cipher").field("key", &self.key).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base64::Engine;

    use super::*;
    use crate::keyring::tests::keyring;

    fn cipher(key: u8, context: &str) -> Cipher {
        Cipher::new(keyring(&[key]).current(), context.as_bytes())
    }

    #[test]
    fn a_message_opens_only_unchanged_and_with_its_key_context_and_place() {
        let sealed = cipher(1, "log").seal(b"slot 1", b"secret");
        let reader = cipher(1, "log");
        assert_eq!(reader.open(b"slot 1", sealed.clone()).unwrap(), "secret");
        assert!(reader.open(b"slot 2", sealed.clone()).is_err());
        assert!(cipher(2, "log").open(b"slot 1", sealed.clone()).is_err());
        assert!(cipher(1, "state").open(b"slot 1", sealed.clone()).is_err());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(reader.open(b"slot 1", changed).is_err(), "byte {at}");
            assert!(reader.open(b"slot 1", sealed[..at].to_vec()).is_err(), "{at} bytes");
        }
    }

    /// Each new cipher is a restart, a restored copy or another member.
    #[test]
    fn the_same_message_for_the_same_place_never_gets_the_same_salt_and_counter() {
        let mut seen = BTreeSet::new();
        for _ in 0..20 {
            let cipher = cipher(1, "log");
            assert!((0..20).all(|_| seen.insert(cipher.seal(b"slot 1", b"same")[..HEADER_LEN].to_vec())));
        }
    }

    #[test]
    fn a_salt_is_replaced_at_either_limit() {
        let cipher = cipher(1, "log");
        for (messages, bytes) in [(MESSAGES_PER_SALT - 1, 0), (0, BYTES_PER_SALT - 1)] {
            let mut sealer = cipher.sealer.lock().unwrap();
            (sealer.messages, sealer.bytes) = (messages, bytes);
            drop(sealer);
            let [last, next] = [(); 2].map(|()| cipher.seal(b"", b"x"));
            assert_ne!(last[..size_of::<Salt>()], next[..size_of::<Salt>()]);
            assert!(cipher.open(b"", last).is_ok() && cipher.open(b"", next).is_ok());
        }
    }

    /// It was sealed by another implementation, from `docs/internals/storage-format.md`.
    #[test]
    fn a_message_in_the_specified_form_opens() {
        let sealed = base64::engine::general_purpose::STANDARD
            .decode("AAECAwQFBgcICQoLDA0ODwUAAACQKBEzc8c854MWZxCSMzRkdfNCUW4A");
        assert_eq!(cipher(1, "log").open(b"slot 1", sealed.unwrap()).unwrap(), "secret");
    }
}
