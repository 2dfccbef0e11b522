//! What an import sends through the log.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

/// What an administrator adds to a keyspace. Sending it twice does no harm if it has whole values only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The code of function libraries.
    pub libraries: Vec<Bytes>,
    /// Values, or parts of them.
    pub parts: Parts,
    /// Applied last.
    pub settings: Vec<Setting>,
}

/// The arguments of a `CONFIG SET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its name.
    pub name: Bytes,
    /// Its value.
    pub value: Bytes,
}

/// A stretch of a `DUMP` payload. The stretches of a large one are collected in its key, as a string, until the last has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part<B = Bytes> {
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: B,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<i64>,
    /// Where `bytes` are in the payload.
    pub offset: u64,
    /// Whether the payload ends with them.
    pub is_last: bool,
    /// The stretch.
    pub bytes: B,
}

/// A list of [`Part`]s, which stays encoded. An import is decoded several times on its way, and it has thousands of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parts {
    count: u32,
    encoded: Bytes,
}

/// Builds [`Parts`].
#[derive(Clone, Debug, Default)]
pub struct PartsWriter {
    count: u32,
    encoded: Vec<u8>,
}

/// A key as `DUMP` and `PEXPIRETIME` give it.
#[derive(Debug)]
pub struct DumpedKey {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub name: Bytes,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<i64>,
    /// Its value.
    pub payload: Bytes,
}

types::wire_fields! {
    DumpedKey { db, name, expires_ms, payload }
    Import { libraries, parts, settings }
    Setting { name, value }
}

impl Parts {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The parts, in order.
    pub fn iter(&self) -> impl Iterator<Item = Part<&[u8]>> + Clone {
        let mut rest = &self.encoded[..];
        std::iter::from_fn(move || take_part(&mut rest))
    }
}

impl<B: AsRef<[u8]>> FromIterator<Part<B>> for Parts {
    fn from_iter<I: IntoIterator<Item = Part<B>>>(parts: I) -> Parts {
        let mut writer = PartsWriter::default();
        parts.into_iter().for_each(|part| writer.push(&part));
        writer.finish()
    }
}

/// The same as that of a `Vec` of structs with the fields of a [`Part`].
impl Wire for Parts {
    fn encode(&self, out: &mut Vec<u8>) {
        self.count.encode(out);
        out.extend_from_slice(&self.encoded);
    }

    fn decode(input: &mut Reader) -> Result<Parts, WireError> {
        let count = u32::decode(input)?;
        let all = input.clone().take(input.remaining())?;
        let mut rest = &all[..];
        for _ in 0..count {
            take_part(&mut rest).ok_or(WireError::Range { what: "part of an import" })?;
        }
        Ok(Parts { count, encoded: input.take(all.len() - rest.len())? })
    }
}

impl PartsWriter {
    /// Appends a part.
    pub fn push(&mut self, part: &Part<impl AsRef<[u8]>>) {
        let out = &mut self.encoded;
        part.db.encode(out);
        put_bytes(part.key.as_ref(), out);
        part.expires_ms.encode(out);
        part.offset.encode(out);
        part.is_last.encode(out);
        put_bytes(part.bytes.as_ref(), out);
        self.count += 1;
    }

    /// What was appended.
    pub fn finish(self) -> Parts {
        Parts { count: self.count, encoded: self.encoded.into() }
    }
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    u32::try_from(bytes.len()).expect("a part fits into an entry").encode(out);
    out.extend_from_slice(bytes);
}

/// `None` at the end, and for what is not a part.
#[inline]
fn take_part<'a>(input: &mut &'a [u8]) -> Option<Part<&'a [u8]>> {
    let [db] = take_array(input)?;
    let key = take_bytes(input)?;
    let expires_ms = if take_flag(input)? { Some(i64::from_le_bytes(take_array(input)?)) } else { None };
    let offset = u64::from_le_bytes(take_array(input)?);
    let is_last = take_flag(input)?;
    Some(Part { db, key, expires_ms, offset, is_last, bytes: take_bytes(input)? })
}

#[inline]
fn take_array<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

#[inline]
fn take_flag(input: &mut &[u8]) -> Option<bool> {
    input.split_off_first().filter(|byte| **byte <= 1).map(|byte| *byte == 1)
}

#[inline]
fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u32::from_le_bytes(take_array(input)?);
    input.split_off(..len as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A part as earlier releases encode it.
    #[derive(Debug)]
    struct Fields {
        db: u8,
        key: Bytes,
        expires_ms: Option<i64>,
        offset: u64,
        is_last: bool,
        bytes: Bytes,
    }

    types::wire_fields! { Fields { db, key, expires_ms, offset, is_last, bytes } }

    #[test]
    fn parts_are_decoded_like_a_list_of_their_fields_whatever_byte_is_changed() {
        let part = |Fields { db, key, expires_ms, offset, is_last, bytes }| Part {
            db,
            key,
            expires_ms,
            offset,
            is_last,
            bytes,
        };
        let list = vec![
            Fields {
                db: 3,
                key: "k".into(),
                expires_ms: Some(-5),
                offset: 7,
                is_last: false,
                bytes: "ab".into(),
            },
            Fields { db: 0, key: "".into(), expires_ms: None, offset: 0, is_last: true, bytes: "c".into() },
        ];
        let original = list.to_bytes();
        assert_eq!(Parts::from_iter(list.into_iter().map(part)).to_bytes(), original);
        for at in 0..original.len() {
            let changed = [0, 1, 2, 255].map(|byte| [&original[..at], &[byte], &original[at + 1..]].concat());
            for bytes in changed.into_iter().map(Bytes::from).chain([original.slice(..at)]) {
                let expected = Vec::<Fields>::from_bytes(bytes.clone()).ok();
                let expected = expected.map(|list| Parts::from_iter(list.into_iter().map(part)));
                let found = Parts::from_bytes(bytes).ok();
                assert_eq!(found, expected, "byte {at}");
                assert_eq!(found.map(|parts| Parts::from_iter(parts.iter())), expected, "byte {at}");
            }
        }
    }
}
