//! The wall clock, locks and digests.

use sha2::{Digest, Sha256};

/// The wall clock, in seconds since 1970.
#[inline]
pub fn unix_seconds() -> u64 {
    timing::unix_now().as_secs()
}

/// SHA-256 of a sequence, in hexadecimal. Stored keys depend on it.
pub fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let mut hex = Vec::new();
    push_hex(&mut hex, &hasher.finalize());
    hex.into_iter().map(char::from).collect()
}

/// Appends two lower-case digits for each byte.
#[inline]
fn push_hex(out: &mut Vec<u8>, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.extend(
        bytes.iter().flat_map(|byte| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]),
    );
}
