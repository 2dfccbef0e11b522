//! The shared keys, and the form of a datagram.
//!
//! ```text
//!   u8 version (1) │ 12-byte random nonce │ the packet, encrypted │ 16-byte tag over it and the version
//! ```
//!
//! The cipher is AES-256-GCM-SIV. All members draw nonces at random under one long-lived key, and a large group sends more
//! datagrams in a few weeks than plain GCM allows for that.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

const VERSION: u8 = 1;
const KEY_BYTES: usize = 32;
/// Each key costs a decryption of every foreign datagram.
const KEYS_MAX: usize = 8;

/// One or more keys. The first encrypts and all decrypt, so that a key can be replaced one machine at a time.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring(Vec<[u8; KEY_BYTES]>);

/// Why a text is not a keyring. No message quotes the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// It is not a key file.
    #[error(transparent)]
    File(#[from] encryption::KeyringError),
    /// There are too many keys.
    #[error("it has more than the limit of {KEYS_MAX} keys")]
    TooMany,
}

/// A keyring that is ready for use.
pub(crate) struct Cipher(Vec<LessSafeKey>);

impl Keyring {
    /// A key that everybody knows, for a group on loopback. It protects nothing.
    pub fn public() -> Keyring {
        Keyring(vec![[0; KEY_BYTES]])
    }
}

impl FromStr for Keyring {
    type Err = KeyringError;

    fn from_str(text: &str) -> Result<Keyring, KeyringError> {
        let keys = encryption::parse_key_file(text)?;
        if keys.len() <= KEYS_MAX { Ok(Keyring(keys)) } else { Err(KeyringError::TooMany) }
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} keys)", self.0.len())
    }
}

impl Cipher {
    pub fn new(keyring: &Keyring) -> Cipher {
        let key =
            |bytes: &[u8; KEY_BYTES]| UnboundKey::new(&AES_256_GCM_SIV, bytes).expect("the length is right");
        Cipher(keyring.0.iter().map(key).map(LessSafeKey::new).collect())
    }

    pub fn seal(&self, packet: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut sealed = packet.to_vec();
        self.0[0]
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from([VERSION]), &mut sealed)
            .expect("a packet is far below the cipher's limit");
        [&[VERSION][..], &nonce, &sealed].concat()
    }

    /// Returns the packet, or `None` if the datagram was not sealed with one of the keys.
    pub fn open(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = datagram.strip_prefix(&[VERSION])?.split_first_chunk::<NONCE_LEN>()?;
        self.0.iter().find_map(|key| {
            let mut packet = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let length = key.open_in_place(nonce, Aad::from([VERSION]), &mut packet).ok()?.len();
            packet.truncate(length);
            Some(packet)
        })
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use encryption::KeyringError::{Empty, Malformed};

    use super::*;

    fn key(byte: u8) -> String {
        STANDARD.encode([byte; KEY_BYTES])
    }

    fn cipher(text: &str) -> Cipher {
        Cipher::new(&text.parse().unwrap())
    }

    #[test]
    fn any_changed_or_missing_byte_is_noticed() {
        let cipher = cipher(&key(1));
        let datagram = cipher.seal(b"a secret packet");
        assert_eq!(cipher.open(&datagram).unwrap(), b"a secret packet");
        assert!(!datagram.windows(6).any(|window| window == b"secret"));
        for position in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[position] ^= 1;
            assert_eq!((cipher.open(&changed), cipher.open(&datagram[..position])), (None, None));
        }
    }

    #[test]
    fn the_first_key_encrypts_and_all_decrypt() {
        let (old, new, both) = (cipher(&key(1)), cipher(&key(2)), cipher(&format!("{}\n{}", key(1), key(2))));
        assert!(both.open(&new.seal(b"x")).is_some() && old.open(&both.seal(b"x")).is_some());
        assert!(new.open(&both.seal(b"x")).is_none());
    }

    #[test]
    fn a_key_file_is_read_or_refused_with_the_line() {
        assert_eq!(format!("# new\r\n\r\n {} \r\n", key(1)).parse::<Keyring>(), key(1).parse());
        assert_eq!(format!("{}\nc2hvcnQ=", key(1)).parse::<Keyring>(), Err(Malformed(2).into()));
        assert_eq!("\n".parse::<Keyring>(), Err(Empty.into()));
        assert_eq!(format!("{}\n", key(1)).repeat(9).parse::<Keyring>(), Err(KeyringError::TooMany));
    }
}
