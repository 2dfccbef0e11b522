//! Every file of a timeline is a sequence of frames. Each is compressed, and then encrypted or checksummed, by itself.
//!
//! ```text
//!   frame := length:u32  format:u8  key id:8  body          the key id is zero without encryption
//! ```
//!
//! The tag or checksum also covers the frame's place, so a frame or file that was moved or renamed is refused.

use std::path::Path;

use bytes::Bytes;
use encryption::{Cipher, Key, KeyId, Keyring};
use xxhash_rust::xxh3::Xxh3Default;

use crate::Error;

/// The version of the archive's format.
const FORMAT: u8 = 1;

pub(crate) const LENGTH_BYTES: usize = 4;
const NO_KEY: [u8; 8] = [0; 8];
const CONTEXT: &[u8] = b"archive";

/// Several times the largest log entry.
const PAYLOAD_BYTES_MAX: usize = 256 << 20;

/// Seals and opens the frames of one file.
#[derive(Clone)]
pub(crate) struct Frames {
    /// The file's path from the timeline's name on.
    pub(crate) place: String,
    /// What messages call the file.
    pub(crate) location: String,
    pub(crate) keys: Option<Keyring>,
}

impl Frames {
    /// Frame `number` of the file.
    pub(crate) fn seal(&self, number: u64, payload: &[u8]) -> Vec<u8> {
        let compressed =
            snap::raw::Encoder::new().compress_vec(payload).expect("a payload is far below 4 GiB");
        let (key, place) = (self.keys.as_ref().map(Keyring::current), self.place_of(number));
        let mut frame = vec![0, 0, 0, 0, FORMAT];
        frame.extend(key.map_or(NO_KEY, |key| key.id().to_bytes()));
        match key {
            Some(key) => Cipher::new(key, CONTEXT).seal_into(&place, &compressed, &mut frame),
            None => {
                frame.extend_from_slice(&compressed);
                frame.extend_from_slice(&checksum(&place, &compressed));
            }
        }
        let length = (frame.len() - LENGTH_BYTES) as u32;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        frame
    }

    /// The size of the frame that `start` begins; `None` if `start` is too short to tell.
    pub(crate) fn size(&self, start: &[u8]) -> Result<Option<usize>, Error> {
        match start.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
            Some(length) if length > 2 * PAYLOAD_BYTES_MAX => {
                Err(self.damaged("a frame's length is out of range"))
            }
            length => Ok(length.map(|length| LENGTH_BYTES + length)),
        }
    }

    /// The payload of frame `number`, which must be all of `frame`.
    pub(crate) fn open(&self, number: u64, frame: &[u8]) -> Result<Bytes, Error> {
        let whole = frame
            .get(LENGTH_BYTES..)
            .filter(|_| matches!(self.size(frame), Ok(Some(size)) if size == frame.len()));
        let Some(([format, key @ ..], body)) = whole.and_then(<[u8]>::split_first_chunk::<9>) else {
            return Err(self.truncated());
        };
        if *format != FORMAT {
            return Err(
                self.damaged(format_args!("it has format {format}, and this program reads format {FORMAT}"))
            );
        }
        let place = self.place_of(number);
        let compressed = if *key == NO_KEY {
            let checked =
                body.split_last_chunk().filter(|(compressed, sum)| **sum == checksum(&place, compressed));
            checked.map(|(compressed, _)| Bytes::copy_from_slice(compressed))
        } else {
            let key = Key::find(self.keys.as_ref(), KeyId::from_bytes(*key), Path::new(&self.location));
            Cipher::new(&key?, CONTEXT).open(&place, body.to_vec()).ok()
        };
        let compressed =
            compressed.ok_or_else(|| self.damaged(format_args!("frame {number} fails its checksum")))?;
        let fits = snap::raw::decompress_len(&compressed).is_ok_and(|length| length <= PAYLOAD_BYTES_MAX);
        let payload = fits.then(|| snap::raw::Decoder::new().decompress_vec(&compressed).ok()).flatten();
        payload
            .map(Bytes::from)
            .ok_or_else(|| self.damaged(format_args!("frame {number} cannot be decompressed")))
    }

    pub(crate) fn damaged(&self, why: impl std::fmt::Display) -> Error {
        Error::Damaged { place: self.location.clone(), why: why.to_string() }
    }

    pub(crate) fn truncated(&self) -> Error {
        self.damaged("it is cut short, or a length in it is wrong")
    }

    fn place_of(&self, number: u64) -> Vec<u8> {
        [self.place.as_bytes(), &number.to_le_bytes()].concat()
    }
}

/// Without a key anybody could forge any checksum, so a cryptographic one would only be slower.
fn checksum(place: &[u8], compressed: &[u8]) -> [u8; 16] {
    let mut hasher = Xxh3Default::new();
    hasher.update(place);
    hasher.update(compressed);
    hasher.digest128().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(place: &str, key: Option<char>) -> Frames {
        let keys = key.map(|letter| format!("{}A=", letter.to_string().repeat(42)).parse().unwrap());
        Frames { place: place.to_owned(), location: place.to_owned(), keys }
    }

    #[test]
    fn a_frame_opens_only_whole_and_in_its_place() {
        for key in [None, Some('a')] {
            let (file, payload) = (frames("t/log/1", key), b"a value, a value, a value, a value");
            let frame = file.seal(3, payload);
            assert_eq!(file.open(3, &frame).unwrap(), payload[..]);
            assert!(file.open(2, &frame).is_err() && frames("t/log/2", key).open(3, &frame).is_err());
            for at in 0..frame.len() {
                let mut altered = frame.clone();
                altered[at] ^= 1;
                assert!(file.open(3, &altered).is_err() && file.open(3, &frame[..at]).is_err(), "byte {at}");
            }
        }
    }

    #[test]
    fn a_wrong_key_is_not_taken_for_damage() {
        let frame = frames("t/log/1", Some('a')).seal(0, b"secret");
        for key in [None, Some('b')] {
            assert!(matches!(frames("t/log/1", key).open(0, &frame), Err(Error::Key(_))));
        }
    }

    /// The checksum was computed with the reference implementation of XXH3, from `docs/internals/archive-format.md`.
    #[test]
    fn a_frame_has_the_specified_bytes() {
        let hex: String =
            frames("t/log/1", None).seal(2, b"abc").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "1e000000010000000000000000\
                         0308616263\
                         55c0c6075eeb7469fe6540e0ea98d9f2"
        );
    }
}
