//! The primitives of the format: lengths, and strings that may be integers or compressed.

use std::borrow::Cow;

use crate::limits::STRING_BYTES_MAX;

/// Why RDB data cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RdbError {
    /// It ends too early.
    #[error("the data is cut short")]
    Truncated,
    /// Something in it is not well-formed.
    #[error("{0} is malformed")]
    Malformed(&'static str),
    /// It holds a type that a keyspace does not have.
    #[error("type {0} ({name}) is not supported", name = kind::describe(*.0))]
    UnsupportedType(u8),
    /// The value of a key in a file cannot be read.
    #[error("key \"{key}\" in database {db}: {reason}")]
    InKey {
        /// The start of its name.
        key: String,
        /// Its database.
        db: u8,
        /// What is wrong.
        reason: Box<RdbError>,
    },
    /// A file's checksum is wrong.
    #[error("its checksum does not match: it is damaged or cut short")]
    Checksum,
    /// Something in a file is beyond what a keyspace takes.
    #[error("{0}")]
    OverLimit(&'static str),
    /// Its compressed strings are larger than the memory that is left.
    #[error("there is no room to decompress it")]
    NoRoom,
}

pub(super) type Result<T> = std::result::Result<T, RdbError>;

/// The first bytes of records.
pub(super) mod kind {
    pub(in crate::rdb) const STRING: u8 = 0;
    pub(in crate::rdb) const LIST: u8 = 1;
    pub(in crate::rdb) const SET: u8 = 2;
    pub(in crate::rdb) const SORTED_SET_TEXT: u8 = 3;
    pub(in crate::rdb) const HASH: u8 = 4;
    pub(in crate::rdb) const SORTED_SET: u8 = 5;
    pub(in crate::rdb) const LIST_ZIPLIST: u8 = 10;
    pub(in crate::rdb) const SET_INTSET: u8 = 11;
    pub(in crate::rdb) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(in crate::rdb) const HASH_ZIPLIST: u8 = 13;
    pub(in crate::rdb) const LIST_ZIPLISTS: u8 = 14;
    pub(in crate::rdb) const STREAM_1: u8 = 15;
    pub(in crate::rdb) const HASH_LISTPACK: u8 = 16;
    pub(in crate::rdb) const SORTED_SET_LISTPACK: u8 = 17;
    pub(in crate::rdb) const LIST_LISTPACKS: u8 = 18;
    pub(in crate::rdb) const STREAM_2: u8 = 19;
    pub(in crate::rdb) const SET_LISTPACK: u8 = 20;
    pub(in crate::rdb) const STREAM_3: u8 = 21;
    /// Only release candidates of Redis 7.4 gave this number another meaning.
    pub(in crate::rdb) const VALKEY_EXPIRING_HASH: u8 = 22;
    pub(in crate::rdb) const EXPIRING_HASH: u8 = 24;
    pub(in crate::rdb) const EXPIRING_HASH_LISTPACK: u8 = 25;
    pub(in crate::rdb) const STREAM_4: u8 = 26;
    pub(in crate::rdb) const STREAM_5: u8 = 27;
    pub(in crate::rdb) const LIBRARY: u8 = 245;

    pub(super) fn describe(kind: u8) -> &'static str {
        match kind {
            6 | 7 => "a module's data, such as JSON, a Bloom filter or a vector set",
            28 => "an array",
            _ => "unknown",
        }
    }
}

/// The first bytes of a file's records that hold no key.
pub(super) mod opcode {
    /// Lower bytes are kinds of value.
    pub(in crate::rdb) const FIRST: u8 = 240;
    pub(in crate::rdb) const SLOT_SIZES: u8 = 244;
    pub(in crate::rdb) const MODULE: u8 = 247;
    pub(in crate::rdb) const IDLE_TIME: u8 = 248;
    pub(in crate::rdb) const FREQUENCY: u8 = 249;
    pub(in crate::rdb) const METADATA: u8 = 250;
    pub(in crate::rdb) const SIZES: u8 = 251;
    pub(in crate::rdb) const EXPIRY_MS: u8 = 252;
    pub(in crate::rdb) const EXPIRY_SECONDS: u8 = 253;
    pub(in crate::rdb) const DATABASE: u8 = 254;
    pub(in crate::rdb) const END: u8 = 255;
}

/// Compression lets a small payload stand for much. One value may expand to this, counting each element's overhead.
const EXPANDED_BYTES_MAX: usize = 2 * STRING_BYTES_MAX;
const EXPANSION_MAX: usize = 128;

pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
    allowance: usize,
    pub(super) decompressed_bytes_left: u64,
}

impl<'a> Input<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Input<'a> {
        Input {
            rest: bytes,
            allowance: EXPANDED_BYTES_MAX.max(bytes.len().saturating_mul(EXPANSION_MAX / 4)),
            decompressed_bytes_left: u64::MAX,
        }
    }

    /// Accounts for memory that is about to be taken.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<()> {
        self.allowance =
            self.allowance.checked_sub(bytes).ok_or(RdbError::Malformed("a value that expands this much"))?;
        Ok(())
    }

    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let Some(bytes) = self.rest.split_off(..len) else { return Err(RdbError::Truncated) };
        Ok(bytes)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| RdbError::Truncated)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    /// A little-endian signed integer of one to eight bytes.
    pub(super) fn signed(&mut self, len: usize) -> Result<i64> {
        let mut bytes = [0; 8];
        bytes[8 - len..].copy_from_slice(self.take(len)?);
        Ok(i64::from_le_bytes(bytes) >> (8 * (8 - len)))
    }

    pub(super) fn length(&mut self) -> Result<u64> {
        match self.byte()? {
            first @ ..0x40 => Ok(first.into()),
            first @ ..0x80 => Ok(u64::from(first & 0x3f) << 8 | u64::from(self.byte()?)),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(RdbError::Malformed("a length")),
        }
    }

    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>> {
        match self.stored_string()? {
            Stored::Plain(bytes) => Ok(bytes.into()),
            Stored::Integer(number) => Ok(number.to_string().into_bytes().into()),
            Stored::Compressed { input, len } => {
                decompress(input, len).map(Cow::Owned).ok_or(BAD_COMPRESSION)
            }
        }
    }

    /// Fails where [`string`](Self::string) would, and builds nothing.
    pub(super) fn skip_string(&mut self) -> Result<()> {
        match self.stored_string()? {
            Stored::Plain(_) | Stored::Integer(_) => Ok(()),
            Stored::Compressed { input, len } => read_runs(input, len, drop).ok_or(BAD_COMPRESSION),
        }
    }

    #[inline]
    fn stored_string(&mut self) -> Result<Stored<'a>> {
        let Some(encoding @ 0xc0..=0xc3) = self.rest.first().copied() else {
            let len = self.length()?;
            return self.take(len as usize).map(Stored::Plain);
        };
        self.byte()?;
        if encoding < 0xc3 {
            return self.signed(1 << (encoding & 3)).map(Stored::Integer);
        }
        let (compressed_len, len) = (self.length()? as usize, self.length()? as usize);
        let input = self.take(compressed_len)?;
        self.spend(len)?;
        self.decompressed_bytes_left =
            self.decompressed_bytes_left.checked_sub(len as u64).ok_or(RdbError::NoRoom)?;
        Ok(Stored::Compressed { input, len })
    }
}

/// A string as a file holds it.
enum Stored<'a> {
    Plain(&'a [u8]),
    Integer(i64),
    Compressed { input: &'a [u8], len: usize },
}

/// A stretch of a compressed string.
enum Run<'a> {
    Literal(&'a [u8]),
    /// A copy of earlier output, which may reach into the copy itself.
    Copy {
        start: usize,
        len: usize,
    },
}

const BAD_COMPRESSION: RdbError = RdbError::Malformed("a compressed string");

fn decompress(input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(len.min(input.len().saturating_mul(EXPANSION_MAX)));
    read_runs(input, len, |run| match run {
        Run::Literal(bytes) => output.extend_from_slice(bytes),
        Run::Copy { start, len } => {
            // What follows `start` repeats, so each step may copy all of it.
            let end = output.len() + len;
            while output.len() < end {
                output.extend_from_within(start..output.len().min(start + (end - output.len())));
            }
        }
    })?;
    Some(output)
}

/// LZF: a control byte starts either a literal run or a copy of earlier output. `None` unless the runs make `len` bytes.
#[inline]
fn read_runs<'a>(mut input: &'a [u8], len: usize, mut visit: impl FnMut(Run<'a>)) -> Option<()> {
    let mut done: usize = 0;
    while let Some(control) = input.split_off_first().map(|byte| usize::from(*byte)) {
        let (run, run_len) = if control < 32 {
            (Run::Literal(input.split_off(..=control)?), control + 1)
        } else {
            let extra = if control >> 5 == 7 { usize::from(*input.split_off_first()?) } else { 0 };
            let distance = ((control & 0x1f) << 8 | usize::from(*input.split_off_first()?)) + 1;
            let len = (control >> 5) + extra + 2;
            (Run::Copy { start: done.checked_sub(distance)?, len }, len)
        };
        done += run_len;
        if done > len {
            return None;
        }
        visit(run);
    }
    (done == len).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_may_overlap_itself_and_skipping_fails_where_reading_does() {
        // "abc", eight bytes from three back, and three from the start.
        let stored = [0xc3, 8, 14, 2, b'a', b'b', b'c', 6 << 5, 2, 1 << 5, 10];
        assert_eq!(*Input::new(&stored).string().unwrap(), *b"abcabcabcababc");
        for (at, byte) in (0..stored.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = stored;
            changed[at] = byte;
            let (mut read, mut skipped) = (Input::new(&changed), Input::new(&changed));
            assert_eq!(skipped.skip_string(), read.string().map(drop), "{changed:?}");
            assert_eq!(skipped.rest, read.rest);
        }
    }
}
