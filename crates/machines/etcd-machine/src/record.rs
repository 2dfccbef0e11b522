//! The values in the engine: pairs, replaced pairs, and what a revision did.
//!
//! A pair is encoded into exactly as much memory as it needs: `Bytes` takes that over without another allocation. The others are
//! history, which shares its memory (`arena.rs`).

use bytes::Bytes;
use storage::EngineError;
use types::{Reader, WireError};

use crate::layout::undecodable;
use crate::varint::{put_signed, put_unsigned, signed, signed_len, unsigned, unsigned_len};
use crate::{EventKind, KeyValue, LeaseId, Revision};

/// The value in `LATEST`: a pair without its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: i64,
    pub lease: LeaseId,
    pub value: Value,
}

/// Where a pair's value is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// In the pair's own row.
    Inline(Bytes),
    /// In `VALUES` (`values.rs`).
    Separate { len: usize },
}

/// Begins a pair whose value is separate. Every other pair begins with its `create_revision`, which is at least 1.
const SEPARATE: i64 = 0;

impl Value {
    pub(crate) fn len(&self) -> usize {
        match self {
            Value::Inline(value) => value.len(),
            Value::Separate { len } => *len,
        }
    }

    /// The bytes that it takes in the pair's own row, about.
    pub(crate) fn inline_len(&self) -> usize {
        if self.is_separate() { 0 } else { self.len() }
    }

    pub(crate) fn is_separate(&self) -> bool {
        matches!(self, Value::Separate { .. })
    }
}

/// The value in `VERSIONS`: a pair, and the revision that replaced or deleted it. It is what its key holds
/// at every revision from `pair.mod_revision` up to, not including, `superseded`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OldPair {
    pub superseded: Revision,
    pub pair: Pair,
}

/// The value in `REVISIONS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub kind: EventKind,
    /// `mod_revision` of the pair that was replaced or deleted; 0 if there was none.
    pub previous: Revision,
    pub key: Bytes,
}

impl Pair {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_to(&mut out);
        Bytes::from(out)
    }

    fn encoded_len(&self) -> usize {
        let numbers = [self.create_revision, self.mod_revision, self.version, self.lease];
        let value_len = match &self.value {
            Value::Inline(value) => value.len(),
            Value::Separate { len } => signed_len(SEPARATE) + unsigned_len(*len as u64),
        };
        numbers.map(signed_len).iter().sum::<usize>() + value_len
    }

    fn encode_to(&self, out: &mut Vec<u8>) {
        if self.value.is_separate() {
            put_signed(out, SEPARATE);
        }
        put_signed(out, self.create_revision);
        put_signed(out, self.mod_revision);
        put_signed(out, self.version);
        put_signed(out, self.lease);
        match &self.value {
            Value::Inline(value) => out.extend_from_slice(value),
            Value::Separate { len } => put_unsigned(out, *len as u64),
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Pair, EngineError> {
        Self::read(&mut Reader::new(bytes)).map_err(|_| undecodable("pair"))
    }

    fn read(input: &mut Reader) -> Result<Pair, WireError> {
        let first = signed(input)?;
        let pair = Pair {
            create_revision: if first == SEPARATE { signed(input)? } else { first },
            mod_revision: signed(input)?,
            version: signed(input)?,
            lease: signed(input)?,
            value: match first {
                SEPARATE => Value::Separate { len: unsigned(input)? as usize },
                _ => Value::Inline(input.take(input.remaining())?),
            },
        };
        if input.remaining() == 0 { Ok(pair) } else { Err(WireError::Range { what: "pair" }) }
    }

    /// The pair as clients see it, with `value` in the place of its own.
    pub(crate) fn to_key_value(&self, key: Bytes, value: Bytes) -> KeyValue {
        KeyValue {
            key,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            value,
            lease: self.lease,
        }
    }
}

impl OldPair {
    pub(crate) fn encode_to(&self, out: &mut Vec<u8>) {
        put_signed(out, self.superseded);
        self.pair.encode_to(out);
    }

    /// The same of an encoded pair, without looking at the rest.
    pub(crate) fn superseded(bytes: Bytes) -> Result<Revision, EngineError> {
        signed(&mut Reader::new(bytes)).map_err(|_| undecodable("replaced pair"))
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<OldPair, EngineError> {
        let mut input = Reader::new(bytes);
        let read = |input: &mut Reader| -> Result<OldPair, WireError> {
            Ok(OldPair { superseded: signed(input)?, pair: Pair::read(input)? })
        };
        read(&mut input).map_err(|_| undecodable("replaced pair"))
    }
}

impl Change {
    /// Of its parts, because nobody who writes one has a key to give away.
    pub(crate) fn encode_to(kind: EventKind, previous: Revision, key: &[u8], out: &mut Vec<u8>) {
        let head = (previous as u64) << 1 | u64::from(kind == EventKind::Delete);
        put_unsigned(out, head);
        out.extend_from_slice(key);
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Change, EngineError> {
        let mut input = Reader::new(bytes);
        let read = |input: &mut Reader| -> Result<Change, WireError> {
            let head = unsigned(input)?;
            let kind = if head & 1 == 1 { EventKind::Delete } else { EventKind::Put };
            Ok(Change { kind, previous: (head >> 1) as Revision, key: input.take(input.remaining())? })
        };
        read(&mut input).map_err(|_| undecodable("change"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_read_back() {
        let pair = Pair {
            create_revision: 2,
            mod_revision: Revision::MAX,
            version: 300,
            lease: -9,
            value: Value::Inline(Bytes::from_static(b"value")),
        };
        for pair in [pair.clone(), Pair { value: Value::Separate { len: 300 }, ..pair.clone() }] {
            assert_eq!(Pair::decode(pair.encode()).unwrap(), pair);
            assert_eq!(pair.encode().len(), pair.encoded_len());
        }
        let old = OldPair { superseded: 1 << 40, pair };
        let encoded = |encode: &dyn Fn(&mut Vec<u8>)| {
            let mut out = Vec::new();
            encode(&mut out);
            Bytes::from(out)
        };
        assert_eq!(OldPair::decode(encoded(&|out| old.encode_to(out))).unwrap(), old);
        let change = Change { kind: EventKind::Delete, previous: 9, key: Bytes::from_static(b"k") };
        let bytes = encoded(&|out| Change::encode_to(change.kind, change.previous, &change.key, out));
        assert_eq!(Change::decode(bytes).unwrap(), change);
        assert!(Pair::decode(Bytes::from_static(b"\x01")).is_err());
    }
}
