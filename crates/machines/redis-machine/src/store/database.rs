//! One numbered database: keys, their values and their expiry times.

use std::ops::Range;

use state_machine::Version;

use super::blob::{Blob, Name, hash_of_key};
use super::entry::{Entry, Measure};
use super::key_tree::{KeyTree, PREFETCH_MAX};
use super::relocation::{Resume, Walk};
use super::size::Size;
use super::tree::Tree;
use super::value::Value;
use crate::reshard::SlotRange;
use crate::slot::SLOT_SHIFT;

/// Fewer keys mostly stay in the processor's cache, and prefetching them costs more than it saves.
const PREFETCH_KEYS_MIN: usize = 1 << 14;

#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    entries: KeyTree,
    /// Keys with one time and one hash have equal items.
    deadlines: Tree<Deadline, ()>,
    /// The hashes with fields that expire, each by its first.
    field_deadlines: Tree<(i64, Name), ()>,
    /// The sorted sets whose index still has removed members. It is not part of the replicated state.
    stale_indexes: Tree<Name, ()>,
    size: Size,
}

/// When a key expires, and its hash, which finds it in the key tree. The time is in two halves, so that there is no padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    high: u32,
    low: u32,
    key_hash: u32,
}

impl Deadline {
    /// `ms` must be positive, as an entry's time is.
    fn new(ms: i64, key_hash: u32) -> Deadline {
        Deadline { high: (ms >> 32) as u32, low: ms as u32, key_hash }
    }

    fn ms(self) -> i64 {
        i64::from(self.high) << 32 | i64::from(self.low)
    }
}

impl Database {
    /// All keys, including those that have expired but were not yet removed.
    pub(crate) fn entries(&self) -> &KeyTree {
        &self.entries
    }

    /// How many keys expire.
    pub(crate) fn expiring_len(&self) -> usize {
        self.deadlines.len()
    }

    /// Whether any field of a hash expires.
    pub(crate) fn has_expiring_fields(&self) -> bool {
        !self.field_deadlines.is_empty()
    }

    /// One of the keys that expire, soonest first, and then in the order of the key tree.
    pub(crate) fn expiring_at(&self, rank: usize) -> Option<(&[u8], &Entry)> {
        let (deadline, ()) = self.deadlines.at(rank)?;
        let equal_before = rank - self.deadlines.partition_point(|other| other < deadline);
        self.entries
            .with_hash(deadline.key_hash)
            .filter(|(_, entry)| entry.expires_ms() == Some(deadline.ms()))
            .nth(equal_before)
    }

    /// Its [unpacked](Size::unpacked) size.
    pub(crate) fn size(&self) -> u64 {
        self.size.unpacked
    }

    /// Its memory, as `version` estimates it.
    pub(crate) fn memory(&self, version: Version) -> u64 {
        self.size.in_version(version)
    }

    #[inline]
    pub(crate) fn sizes(&self) -> Size {
        self.size
    }

    /// Looks up at most [`PREFETCH_MAX`] keys, with their cache misses overlapping.
    pub(crate) fn get_many<'a>(&'a self, keys: &[&[u8]], entries: &mut [Option<&'a Entry>]) {
        let mut hashes = [0; PREFETCH_MAX];
        hashes.iter_mut().zip(keys).for_each(|(hash, key)| *hash = hash_of_key(key));
        let likely = self.entries.prefetch(&hashes[..keys.len()]);
        for (((entry, key), hash), (slot, likely_key)) in entries.iter_mut().zip(keys).zip(hashes).zip(likely)
        {
            let is_found = !key.is_empty() && likely_key == *key;
            *entry = if is_found { slot.as_ref() } else { self.entries.get(hash, key) };
        }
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
        self.size = self.size + new.size - old.size;
        if old.field_deadline_ms != new.field_deadline_ms {
            if let Some(ms) = old.field_deadline_ms {
                self.field_deadlines.remove(&(ms, Name::new(key)));
            }
            if let Some(ms) = new.field_deadline_ms {
                self.field_deadlines.insert((ms, Name::new(key)), ());
            }
        }
        match (old.has_stale_index, new.has_stale_index) {
            (false, true) => drop(self.stale_indexes.insert(Name::new(key), ())),
            (true, false) => drop(self.stale_indexes.remove(&Name::new(key))),
            _ => {}
        }
    }

    #[inline]
    pub(crate) fn has_stale_indexes(&self) -> bool {
        !self.stale_indexes.is_empty()
    }

    /// Removes up to `rows_max` removed members from the indexes of sorted sets. No command can tell.
    pub(crate) fn prune_indexes(&mut self, mut rows_max: usize) {
        while rows_max > 0
            && let Some((key, ())) = self.stale_indexes.at(0).cloned()
        {
            let Some(Entry { value: Value::SortedSet(set), .. }) = self.get_mut(&key) else {
                unreachable!("`resized` has seen every change of the key")
            };
            rows_max -= set.prune_index(rows_max);
            if !set.has_stale_index() {
                self.stale_indexes.remove(&key);
            }
        }
    }

    /// See [`KeyTree::unshare_leaf`].
    pub(crate) fn unshare_leaf(&mut self, rank: usize) -> Option<usize> {
        self.entries.unshare_leaf(rank)
    }

    /// Takes one step of a walk over the keys and then their expiry times. Returns where to go on, unless it has reached the end.
    pub(crate) fn relocate(&mut self, from: Resume, walk: &mut Walk<'_>) -> Option<Resume> {
        let deadline = match from {
            Resume::Key { hash, equal_hashes_before, element } => {
                let rank = self.entries.count_below(hash.into()) + equal_hashes_before;
                let is_same_key = self.entries.at(rank).is_some_and(|(_, entry)| entry.key_hash == hash);
                walk.element = if is_same_key { element } else { 0 };
                if let Some(next) = self.entries.relocate(rank, walk) {
                    let hash = self.entries.at(next)?.1.key_hash;
                    let equal_hashes_before = next - self.entries.count_below(hash.into());
                    return Some(Resume::Key { hash, equal_hashes_before, element: walk.element });
                }
                0
            }
            Resume::Deadline(rank) => rank,
        };
        self.deadlines.relocate(deadline, walk, |(), _| ()).map(Resume::Deadline)
    }

    /// Stores `entry`, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, key: &[u8], entry: Entry) -> Option<Entry> {
        let (hash, expires_ms, measure) = (hash_of_key(key), entry.expires_ms(), entry.measure(key));
        let old = self.entries.insert(hash, key, entry);
        self.resized(key, old.as_ref().map(|old| old.measure(key)).unwrap_or_default(), measure);
        self.move_deadline(hash, old.as_ref().and_then(Entry::expires_ms), expires_ms);
        old
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let entry = self.entries.remove(hash_of_key(key), key)?;
        self.resized(key, entry.measure(key), Measure::default());
        self.move_deadline(entry.key_hash, entry.expires_ms(), None);
        Some(entry)
    }

    /// The ranks of the keys in `slots`.
    pub(crate) fn ranks_of(&self, slots: SlotRange) -> Range<usize> {
        let first_of = |slot: u16| self.entries.count_below(u64::from(slot) << SLOT_SHIFT);
        first_of(slots.start)..first_of(slots.end)
    }

    pub(crate) fn remove_slots(&mut self, slots: SlotRange) {
        for rank in self.ranks_of(slots).rev() {
            if let Some(key) = self.entries.at(rank).map(|(key, _)| Blob::new(key)) {
                self.remove(&key);
            }
        }
    }

    pub(crate) fn set_expiry(&mut self, key: &[u8], expires_ms: Option<i64>) {
        let Some(entry) = self.get_mut(key) else { return };
        let (before, old_ms) = (entry.measure(key), entry.expires_ms());
        entry.set_expiry(expires_ms);
        let (after, new_ms, hash) = (entry.measure(key), entry.expires_ms(), entry.key_hash);
        self.resized(key, before, after);
        self.move_deadline(hash, old_ms, new_ms);
    }

    /// The next time at which a key or a field expires.
    #[inline]
    pub(crate) fn first_deadline_ms(&self) -> Option<i64> {
        let of_field = self.field_deadlines.at(0).map(|((ms, _), ())| *ms);
        self.deadlines.at(0).map(|(deadline, ())| deadline.ms()).into_iter().chain(of_field).min()
    }

    /// Whether any key or field has expired.
    #[inline]
    pub(crate) fn has_expired(&self, now_ms: i64) -> bool {
        self.first_deadline_ms().is_some_and(|ms| ms < now_ms)
    }

    /// The key that has been expired, or has had an expired field, for longest.
    pub(crate) fn first_expired(&self, now_ms: i64) -> Option<&[u8]> {
        if !self.has_expired(now_ms) {
            return None;
        }
        let of_key =
            self.expiring_at(0).and_then(|(key, entry)| Some((entry.expires_ms()?, entry.key_hash, key)));
        let of_field = self.field_deadlines.at(0).map(|((ms, key), ())| (*ms, key.hash(), &**key));
        of_key.into_iter().chain(of_field).min().map(|(.., key)| key)
    }

    pub(crate) fn count_expired(&self, now_ms: i64) -> usize {
        self.deadlines.partition_point(|deadline| deadline.ms() < now_ms)
    }

    fn move_deadline(&mut self, key_hash: u32, old_ms: Option<i64>, new_ms: Option<i64>) {
        if let Some(ms) = old_ms {
            self.deadlines.remove(&Deadline::new(ms, key_hash));
        }
        if let Some(new) = new_ms.map(|ms| Deadline::new(ms, key_hash)) {
            self.deadlines.insert_at(self.deadlines.partition_point(|other| *other <= new), new, ());
        }
    }
}
