//! The stored form of a record.
//!
//! A small record is one row. A large set or hash is *split*: its row has the version vector and the key's own entries, and each
//! member or field is in a *bucket*, found by the hash of its name. A write then changes the row and one bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use types::{Fingerprinter, Reader, WallTime, Wire, WireError, wire_fields};

use crate::entry::{Entry, Kind};
use crate::record::Record;
use crate::tree::Summary;
use crate::version::Dot;

/// A split row is searched for finished resets only after at least this many have been added.
const RESETS_PER_SWEEP_MIN: u64 = 64;

/// The entries of members and fields, by the hash of their names.
pub(crate) type Buckets = BTreeMap<u64, Vec<Entry>>;

/// The value of a row.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    /// First, so that listing versions decodes nothing else.
    pub digest: u64,
    /// The bytes of the key and the whole record.
    pub size: u64,
    /// The last dot that this node issued for the key. Never sent.
    pub own: Option<Dot>,
    /// Without the entries that are in buckets.
    pub record: Record,
    pub split: Option<Split>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Split {
    /// Begins the keys of its buckets. It is the number of the write that split the row.
    pub id: u64,
    pub tally: Tally,
    /// How many resets the last search for finished ones has left.
    resets_kept: u64,
}

/// Sums over entries of members and fields, which can be updated without reading the other entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// The XOR of the hashes of their dots.
    hash: u64,
    members: u64,
    fields: u64,
    resets: u64,
    pub data_bytes: u64,
    reset_bytes: u64,
}

wire_fields! {
    Split { id, tally, resets_kept }
    Tally { hash, members, fields, resets, data_bytes, reset_bytes }
}

/// A row as it was read, which is needed to replace it. The default stands for no row.
#[derive(Default)]
pub(crate) struct Loaded {
    pub summary: Summary,
    pub own: Option<Dot>,
    pub due: Option<WallTime>,
    pub end_of_key: Option<WallTime>,
    pub split: Option<Split>,
    pub buckets: Buckets,
    /// Of the buckets that were not read.
    pub unloaded: Tally,
    /// An update has seen all of the row, and so has dropped the resets that it could.
    pub is_swept: bool,
}

impl Stored {
    pub fn summary(&self) -> Summary {
        Summary { hash: self.digest, rows: 1, tombstones: self.is_tombstone().into(), bytes: self.size }
    }

    /// An empty key with a deadline is none yet. If it were removed on some replicas only, its deadline could pass to a new key.
    pub fn is_tombstone(&self) -> bool {
        self.record.is_empty()
            && self.split.is_none_or(|it| it.tally.data_count() == 0)
            && self.record.sweep_time().is_none()
    }

    /// The record with the entries of these buckets.
    pub fn into_record(self, entries: impl IntoIterator<Item = Entry>) -> Record {
        let mut record = self.record;
        record.entries.extend(entries);
        record.entries.sort_by_key(|entry| entry.dot);
        record
    }
}

impl Loaded {
    pub fn new(stored: Stored, buckets: Buckets) -> (Loaded, Record) {
        let tally = stored.split.map(|split| split.tally).unwrap_or_default();
        let unloaded = tally.minus(Tally::of(buckets.values().flatten()));
        let Stored { own, split, .. } = stored;
        let loaded = Loaded {
            summary: stored.summary(),
            own,
            due: stored.record.sweep_time(),
            end_of_key: stored.record.end_of_key(),
            split,
            buckets,
            unloaded,
            is_swept: false,
        };
        let record = stored.into_record(loaded.buckets.values().flatten().cloned());
        (loaded, record)
    }

    pub fn is_whole(&self) -> bool {
        self.unloaded == Tally::default()
    }

    /// Whether `record`, with the entries that were not read, has any type but `kind`. For `None`, whether it has several.
    pub fn has_other_kind(&self, record: &Record, kind: Option<Kind>) -> bool {
        let mut kinds: BTreeSet<Kind> = record.entries.iter().filter_map(Entry::kind).chain(kind).collect();
        kinds.extend((self.unloaded.members > 0).then_some(Kind::Set));
        kinds.extend((self.unloaded.fields > 0).then_some(Kind::Hash));
        kinds.len() > 1
    }

    /// Whether resets have piled up so far that reading the whole row, to drop the finished ones, costs little for each.
    pub fn is_sweep_due(&self) -> bool {
        self.split.is_some_and(|Split { tally, resets_kept, .. }| {
            tally.resets >= 2 * resets_kept + tally.data_count() / 4 + RESETS_PER_SWEEP_MIN
        })
    }

    /// The row that holds `record` in place of what was read, and its buckets in place of those that were read.
    ///
    /// `id` must be new.
    pub fn replaced_by(
        &self,
        key: &[u8],
        mut record: Record,
        own: Option<Dot>,
        split_above: u64,
        id: u64,
    ) -> (Stored, Buckets) {
        let is_whole = self.is_whole();
        let tally = self.unloaded.plus(Tally::of(record.entries.iter().filter(|it| it.name().is_some())));
        let size = (key.len() + record.size()) as u64 + self.unloaded.bytes();
        let digest = if tally.bytes() > 0 {
            let own_entries = record.entries.iter().filter(|entry| entry.name().is_none());
            hash_of((record.digest_of(key, own_entries), tally.hash))
        } else {
            record.digest(key)
        };
        let mut buckets = Buckets::new();
        if is_whole && tally.bytes() <= split_above {
            return (Stored { digest, size, own, record, split: None }, buckets);
        }
        for entry in std::mem::take(&mut record.entries) {
            match entry.name() {
                Some(name) => buckets.entry(bucket_of(name)).or_default().push(entry),
                None => record.entries.push(entry),
            }
        }
        let kept_before = self.split.map_or(0, |split| split.resets_kept);
        let resets_kept = if self.is_swept { tally.resets } else { kept_before.min(tally.resets) };
        let split = Split { id: self.split.map_or(id, |split| split.id), tally, resets_kept };
        (Stored { digest, size, own, record, split: Some(split) }, buckets)
    }
}

impl Tally {
    pub fn data_count(&self) -> u64 {
        self.members + self.fields
    }

    fn of<'a>(entries: impl Iterator<Item = &'a Entry>) -> Tally {
        let mut tally = Tally::default();
        for entry in entries {
            tally.hash ^= hash_of(entry.dot);
            let (count, bytes) = match entry.kind() {
                Some(Kind::Set) => (&mut tally.members, &mut tally.data_bytes),
                Some(_) => (&mut tally.fields, &mut tally.data_bytes),
                None => (&mut tally.resets, &mut tally.reset_bytes),
            };
            *count += 1;
            *bytes += entry.size() as u64;
        }
        tally
    }

    fn bytes(&self) -> u64 {
        self.data_bytes + self.reset_bytes
    }

    fn plus(self, other: Tally) -> Tally {
        self.combined(other, |a, b| a + b)
    }

    fn minus(self, other: Tally) -> Tally {
        self.combined(other, |a, b| a - b)
    }

    fn combined(self, other: Tally, combine: fn(u64, u64) -> u64) -> Tally {
        Tally {
            hash: self.hash ^ other.hash,
            members: combine(self.members, other.members),
            fields: combine(self.fields, other.fields),
            resets: combine(self.resets, other.resets),
            data_bytes: combine(self.data_bytes, other.data_bytes),
            reset_bytes: combine(self.reset_bytes, other.reset_bytes),
        }
    }
}

/// Stored keys depend on it, so it must never change.
pub(crate) fn bucket_of(name: &[u8]) -> u64 {
    crate::ring::position_of(name)
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = Fingerprinter::default();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A row that is not split has the form of release 0.7.0.
impl Wire for Stored {
    fn encode(&self, out: &mut Vec<u8>) {
        self.digest.encode(out);
        self.size.encode(out);
        self.own.encode(out);
        self.record.encode(out);
        self.split.iter().for_each(|split| split.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Stored {
            digest: Wire::decode(input)?,
            size: Wire::decode(input)?,
            own: Wire::decode(input)?,
            record: Wire::decode(input)?,
            split: (input.remaining() > 0).then(|| Wire::decode(input)).transpose()?,
        })
    }
}
