//! How an item is stored in a string.
//!
//! ```text
//!   version (1) │ marks (1) │ flags (4) │ CAS (8) │ last access, Unix seconds (4) │ value       numbers are little-endian
//! ```

use bytes::Bytes;

use super::operation::{Get, Item};
use crate::store::{Entry, Value};

const VERSION: u8 = 1;
const HEADER_LEN: usize = 18;

/// A smaller value is cheaper to copy.
const SHARED_BYTES_MIN: usize = 16 << 10;

const STALE: u8 = 1;
const CLAIMED: u8 = 2;
const FETCHED: u8 = 4;

/// The client's bytes in a stored item, or in the start of one; `None` if it is no item.
pub fn item_value(stored: &[u8]) -> Option<&[u8]> {
    stored.get(HEADER_LEN..).filter(|_| stored[0] == VERSION)
}

/// Whether memcached's clients see this key.
pub(crate) fn is_item(entry: &Entry) -> bool {
    Stored::of(entry).is_some()
}

/// The client's bytes in a large item, without a copy.
pub(super) fn shared_value(entry: &Entry) -> Option<Bytes> {
    match &entry.value {
        Value::String(stored) if stored.len() >= SHARED_BYTES_MIN => {
            Some(Bytes::from_owner(stored.clone()).slice(HEADER_LEN..))
        }
        _ => None,
    }
}

/// An item, with the value that it has or is about to get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored<'v> {
    pub value: &'v [u8],
    pub flags: u32,
    pub cas: u64,
    pub expires_ms: Option<i64>,
    pub accessed_seconds: u32,
    pub is_stale: bool,
    /// Some client has been told to refill it.
    pub is_claimed: bool,
    pub was_fetched: bool,
}

impl<'v> Stored<'v> {
    /// `None` for a key that a Redis client wrote.
    pub fn of(entry: &'v Entry) -> Option<Stored<'v>> {
        let Value::String(bytes) = &entry.value else { return None };
        let (&[VERSION, marks], rest) = bytes.split_first_chunk()? else { return None };
        let (flags, rest) = rest.split_first_chunk()?;
        let (cas, rest) = rest.split_first_chunk()?;
        let (accessed, value) = rest.split_first_chunk()?;
        Some(Stored {
            value,
            flags: u32::from_le_bytes(*flags),
            cas: u64::from_le_bytes(*cas),
            expires_ms: entry.expires_ms(),
            accessed_seconds: u32::from_le_bytes(*accessed),
            is_stale: marks & STALE != 0,
            is_claimed: marks & CLAIMED != 0,
            was_fetched: marks & FETCHED != 0,
        })
    }

    pub fn encode(&self) -> Value {
        let marks = u8::from(self.is_stale) * STALE
            + u8::from(self.is_claimed) * CLAIMED
            + u8::from(self.was_fetched) * FETCHED;
        let mut bytes = Vec::with_capacity(HEADER_LEN + self.value.len());
        bytes.extend([VERSION, marks]);
        bytes.extend(self.flags.to_le_bytes());
        bytes.extend(self.cas.to_le_bytes());
        bytes.extend(self.accessed_seconds.to_le_bytes());
        bytes.extend_from_slice(self.value);
        Value::string(&bytes)
    }

    /// Whether `get` wins the right to refill it.
    pub fn is_won_by(&self, get: &Get, now_ms: i64) -> bool {
        let recache_before = get.recache.and_then(|expiry| expiry.deadline_ms(now_ms));
        let ends_soon = self.expires_ms.zip(recache_before).is_some_and(|(end, limit)| end < limit);
        !self.is_claimed && (ends_soon || (self.is_stale && get.may_win))
    }

    pub fn describe(&self, with_value: bool, now_ms: i64) -> Item {
        Item {
            value: if with_value { Bytes::copy_from_slice(self.value) } else { Bytes::new() },
            size: self.value.len(),
            flags: self.flags,
            cas: self.cas,
            ttl_seconds: self
                .expires_ms
                .map(|end| (end - now_ms).max(0).unsigned_abs().div_ceil(1000).cast_signed()),
            idle_seconds: (now_ms / 1000 - i64::from(self.accessed_seconds)).max(0),
            was_fetched: self.was_fetched,
            is_stale: self.is_stale,
            has_won: false,
            is_claimed: self.is_claimed,
        }
    }
}
