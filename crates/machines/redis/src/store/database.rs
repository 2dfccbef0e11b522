//! One numbered database: keys, their values and their expiry times.

use std::ops::Range;

use super::blob::{Name, SLOT_SHIFT, hash_of_key};
use super::entry::{Entry, Measure};
use super::key_tree::{KeyTree, PREFETCH_MAX};
use super::size::Size;
use super::tree::Tree;
use crate::reshard::SlotRange;

/// Fewer keys mostly stay in the processor's cache, and prefetching them costs more than it saves.
const PREFETCH_KEYS_MIN: usize = 1 << 14;

#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    entries: KeyTree,
    deadlines: Tree<(i64, Name), ()>,
    /// The hashes with fields that expire, each by its first.
    field_deadlines: Tree<(i64, Name), ()>,
    size: Size,
}

impl Database {
    /// All keys, including those that have expired but were not yet removed.
    pub(crate) fn entries(&self) -> &KeyTree {
        &self.entries
    }

    /// The keys that expire, soonest first.
    pub(crate) fn deadlines(&self) -> &Tree<(i64, Name), ()> {
        &self.deadlines
    }

    /// Its [unpacked](Size::unpacked) size.
    pub(crate) fn size(&self) -> u64 {
        self.size.unpacked
    }

    pub(crate) fn resident_size(&self) -> u64 {
        self.size.resident
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.get(hash_of_key(key), key)
    }

    /// Makes the next lookups of the first [`PREFETCH_MAX`] of `keys` faster.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]> + Clone) {
        if self.entries.len() >= PREFETCH_KEYS_MIN && keys.clone().nth(2).is_some() {
            let (mut hashes, mut count) = ([0; PREFETCH_MAX], 0);
            for (hash, key) in hashes.iter_mut().zip(keys) {
                (*hash, count) = (hash_of_key(key), count + 1);
            }
            self.entries.prefetch(&hashes[..count]);
        }
    }

    /// Changing the value through this must be followed by [`resized`](Self::resized).
    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.entries.get_mut(hash_of_key(key), key)
    }

    pub(crate) fn resized(&mut self, key: &[u8], old: Measure, new: Measure) {
        self.size.unpacked = self.size.unpacked + new.size.unpacked - old.size.unpacked;
        self.size.resident = self.size.resident + new.size.resident - old.size.resident;
        if old.field_deadline_ms != new.field_deadline_ms {
            if let Some(ms) = old.field_deadline_ms {
                self.field_deadlines.remove(&(ms, Name::new(key)));
            }
            if let Some(ms) = new.field_deadline_ms {
                self.field_deadlines.insert((ms, Name::new(key)), ());
            }
        }
    }

    /// Stores `entry`, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, key: &[u8], entry: Entry) -> Option<Entry> {
        let (hash, expires_ms, measure) = (hash_of_key(key), entry.expires_ms(), entry.measure(key));
        let old = self.entries.insert(hash, key, entry);
        if let Some(old) = &old {
            self.forget(key, old);
        }
        self.resized(key, Measure::default(), measure);
        if let Some(ms) = expires_ms {
            self.deadlines.insert((ms, Name::with_hash(key, hash)), ());
        }
        old
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let entry = self.entries.remove(hash_of_key(key), key)?;
        self.forget(key, &entry);
        Some(entry)
    }

    /// The ranks of the keys in `slots`.
    pub(crate) fn ranks_of(&self, slots: SlotRange) -> Range<usize> {
        let first_of = |slot: u16| self.entries.count_below(u64::from(slot) << SLOT_SHIFT);
        first_of(slots.start)..first_of(slots.end)
    }

    pub(crate) fn remove_slots(&mut self, slots: SlotRange) {
        for rank in self.ranks_of(slots).rev() {
            if let Some(key) = self.entries.at(rank).map(|(key, _)| key.clone()) {
                self.remove(&key);
            }
        }
    }

    pub(crate) fn set_expiry(&mut self, key: &[u8], expires_ms: Option<i64>) {
        if let Some(entry) = self.get(key) {
            self.insert(key, Entry::new(entry.value.clone(), expires_ms, entry.usage));
        }
    }

    /// The next time at which a key or a field expires, and its key.
    pub(crate) fn first_deadline(&self) -> Option<&(i64, Name)> {
        self.deadlines
            .at(0)
            .into_iter()
            .chain(self.field_deadlines.at(0))
            .map(|(deadline, ())| deadline)
            .min()
    }

    /// The key that has been expired, or has had an expired field, for longest.
    #[inline]
    pub(crate) fn first_expired(&self, now_ms: i64) -> Option<&Name> {
        if self.deadlines.is_empty() && self.field_deadlines.is_empty() {
            return None;
        }
        self.first_deadline().filter(|(ms, _)| *ms < now_ms).map(|(_, key)| key)
    }

    pub(crate) fn count_expired(&self, now_ms: i64) -> usize {
        self.deadlines.partition_point(|(ms, _)| *ms < now_ms)
    }

    fn forget(&mut self, key: &[u8], entry: &Entry) {
        self.resized(key, entry.measure(key), Measure::default());
        if let Some(ms) = entry.expires_ms() {
            self.deadlines.remove(&(ms, Name::with_hash(key, entry.key_hash)));
        }
    }
}
