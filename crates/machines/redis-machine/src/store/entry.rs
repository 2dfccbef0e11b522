//! What a database holds for one key.

use std::num::NonZeroI64;

use super::blob::{heap_size, heap_slack};
use super::size::Size;
use super::value::Value;
use crate::legacy;

/// A slot with its share of the key tree.
const KEY_SIZE: u64 = 56;
const DEADLINE_SIZE: u64 = 16;

/// A key of this length has an allocation of its own, and takes so much more for that.
const LONG_KEY_BYTES: usize = 255;
const LONG_KEY_SIZE: u64 = 40;

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    expires_ms: Option<NonZeroI64>,
    /// How recently or how often the key was used, depending on the eviction policy.
    pub(crate) usage: u32,
    /// Set by the key tree. It is here because it fits into the padding.
    pub(super) key_hash: u32,
}

/// What a database sums up or indexes of an entry whose value can be edited.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Measure {
    pub(crate) size: Size,
    pub(super) field_deadline_ms: Option<i64>,
    pub(super) has_stale_index: bool,
}

impl Entry {
    pub(crate) fn new(value: Value, expires_ms: Option<i64>, usage: u32) -> Entry {
        let mut entry = Entry { value, expires_ms: None, usage, key_hash: 0 };
        entry.set_expiry(expires_ms);
        entry
    }

    /// The last millisecond in which the key exists.
    pub(crate) fn expires_ms(&self) -> Option<i64> {
        self.expires_ms.map(NonZeroI64::get)
    }

    pub(crate) fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms().is_some_and(|ms| ms < now_ms)
    }

    pub(crate) fn has_expired_field(&self, now_ms: i64) -> bool {
        self.field_deadline_ms().is_some_and(|ms| ms < now_ms)
    }

    /// How many fields have expired and were not yet removed.
    pub(crate) fn expired_fields(&self, now_ms: i64) -> usize {
        if let Value::Hash(hash) = &self.value { hash.count_expired(now_ms) } else { 0 }
    }

    pub(crate) fn has_only_expired_fields(&self, now_ms: i64) -> bool {
        matches!(&self.value, Value::Hash(hash) if self.has_expired_field(now_ms) && hash.count_expired(now_ms) == hash.len())
    }

    /// Its [unpacked](Size::unpacked) size.
    pub(crate) fn size(&self, key: &[u8]) -> u64 {
        self.measure(key).size.unpacked
    }

    pub(crate) fn measure(&self, key: &[u8]) -> Measure {
        let expires = u64::from(self.expires_ms.is_some());
        let earlier = legacy::KEY_SIZE + heap_size(key) + expires * legacy::DEADLINE_SIZE;
        let own = Size {
            packed: KEY_SIZE + key.len() as u64 + expires * DEADLINE_SIZE,
            slack: if key.len() < LONG_KEY_BYTES { 0 } else { LONG_KEY_SIZE + heap_slack(key) },
            ..Size::uniform(earlier)
        };
        Measure {
            size: own + self.value.size(),
            field_deadline_ms: self.field_deadline_ms(),
            has_stale_index: matches!(&self.value, Value::SortedSet(set) if set.has_stale_index()),
        }
    }

    /// Only for an entry that is in no database.
    pub(crate) fn set_expiry(&mut self, expires_ms: Option<i64>) {
        self.expires_ms = expires_ms.and_then(|ms| NonZeroI64::new(ms.max(1)));
    }

    fn field_deadline_ms(&self) -> Option<i64> {
        if let Value::Hash(hash) = &self.value { hash.first_deadline().map(|(ms, _)| *ms) } else { None }
    }
}
