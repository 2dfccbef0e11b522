//! The backup of a keyspace of any model, as a member sends and takes it, and as a file holds it.
//!
//! ```text
//!   backup := "ALTHKSP1"  length:u8  model  data  sha256 of all before
//! ```
//!
//! Only the model understands `data`. The member computes the checksum, so it covers the download too.

pub mod archive;
pub mod manifest;
pub mod repair;
pub mod status;

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use sha2::{Digest, Sha256};

/// Followed by a keyspace's name.
pub const PATH: &str = "/althing/v1/backup/";
/// What a backup starts with.
pub const MAGIC: [u8; 8] = *b"ALTHKSP1";
/// What the file of an eventual keyspace starts with.
pub const EVENTUAL_MAGIC: [u8; 8] = *b"ALTHEVT1";

const CHECKSUM_BYTES: usize = 32;

/// Computes the checksum of a backup that is being written.
pub struct Encoder(Sha256);

/// Takes a backup apart as it arrives.
#[derive(Default)]
pub struct Decoder {
    pending: BytesMut,
    model: Option<String>,
    digest: Sha256,
}

impl Encoder {
    /// Returns the header too, which goes before the data.
    ///
    /// # Errors
    /// The model's name is longer than 255 bytes.
    pub fn start(model: &str) -> io::Result<(Encoder, Bytes)> {
        let length =
            u8::try_from(model.len()).map_err(|_| io::Error::other("the model's name is too long"))?;
        let header = [&MAGIC[..], &[length], model.as_bytes()].concat();
        Ok((Encoder(Sha256::new_with_prefix(&header)), header.into()))
    }

    /// Adds the next bytes of the data.
    pub fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    /// What goes after the data.
    pub fn finish(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.finalize())
    }
}

impl Decoder {
    /// Adds the next bytes of the backup.
    ///
    /// # Errors
    /// It does not start like one.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.pending.extend_from_slice(bytes);
        let (None, Some((magic, [length, rest @ ..]))) = (&self.model, self.pending.split_first_chunk())
        else {
            return Ok(());
        };
        if *magic != MAGIC {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not the backup of a keyspace"));
        }
        if let Some(model) = rest.get(..usize::from(*length)) {
            let header_bytes = MAGIC.len() + 1 + model.len();
            self.model = Some(str::from_utf8(model).map_err(|_| damaged())?.to_owned());
            self.digest.update(&self.pending[..header_bytes]);
            self.pending.advance(header_bytes);
        }
        Ok(())
    }

    /// `None` until the header has arrived.
    pub fn model(&self) -> Option<&str> {
        self.model.as_deref()
    }

    /// The data that has arrived since the last call. It is not verified before [`finish`](Decoder::finish).
    pub fn take_data(&mut self) -> Bytes {
        let length = self.model.as_ref().map_or(0, |_| self.pending.len().saturating_sub(CHECKSUM_BYTES));
        let data = self.pending.split_to(length).freeze();
        self.digest.update(&data);
        data
    }

    /// Compares the checksum, after all data has been taken. Returns the model.
    ///
    /// # Errors
    /// The backup is damaged or truncated.
    pub fn finish(self) -> io::Result<String> {
        self.model.filter(|_| self.pending[..] == self.digest.finalize()[..]).ok_or_else(damaged)
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is damaged or truncated")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(data: &[u8]) -> Vec<u8> {
        let (mut encoder, header) = Encoder::start("toy").unwrap();
        encoder.update(data);
        [&header[..], data, &encoder.finish()].concat()
    }

    fn decode(backup: &[u8], chunk_bytes: usize) -> io::Result<(String, Vec<u8>)> {
        let (mut decoder, mut data) = (Decoder::default(), Vec::new());
        for chunk in backup.chunks(chunk_bytes) {
            decoder.push(chunk)?;
            data.extend(decoder.take_data());
        }
        Ok((decoder.finish()?, data))
    }

    #[test]
    fn a_backup_decodes_however_it_is_split() {
        for data in [Vec::new(), (0..100).collect()] {
            let backup = encode(&data);
            for chunk_bytes in 1..=backup.len() {
                assert_eq!(decode(&backup, chunk_bytes).unwrap(), ("toy".to_owned(), data.clone()));
            }
        }
    }

    #[test]
    fn any_truncation_or_changed_byte_is_refused() {
        let backup = encode(b"the data of a model");
        for index in 0..backup.len() {
            let mut changed = backup.clone();
            changed[index] ^= 1;
            assert!(decode(&changed, 7).is_err(), "byte {index} changed");
            assert!(decode(&backup[..index], 7).is_err(), "cut at {index}");
        }
        assert!(decode(&[&backup[..], b"x"].concat(), 7).is_err());
    }
}
