//! What a replica holds for one key, and how two such records merge.
//!
//! Siblings, strings, counters, sets and hashes are all entries tagged with dots under one version vector, so one merge
//! serves them all. They differ in which entries an update replaces (`update`) and in how entries are read (`value`).

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use types::{Fingerprinter, Reader, WallTime, Wire, WireError, planted, wire_fields};

use crate::planted::Bugs;
use crate::version::{Dot, VersionVector};
use crate::wire::wire_enum;

/// The state of one key. The default is that of a key that was never written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Covers every entry, and every write that has been replaced or deleted.
    pub(crate) clock: VersionVector,
    /// Sorted by dot.
    pub(crate) entries: Vec<Entry>,
}

/// What one write added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub dot: Dot,
    /// The writer's wall clock, raised above the timestamps that it had seen.
    pub timestamp: WallTime,
    pub item: Item,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Item {
    /// A value of the key, or of a field of a hash.
    Value { field: Option<Bytes>, bytes: Bytes },
    /// The sum of one replica id's increments of the key, or of a field of a hash.
    Count { field: Option<Bytes>, total: i64 },
    /// A member of a set.
    Member { name: Bytes },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    String,
    Set,
    Hash,
}

/// An upper bound of an entry's wire form without its byte strings.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 40;

impl Record {
    /// Whether the key has no value: it was deleted or never written.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The version vector: each replica id that has written the key, with the number of its writes that this record has seen.
    pub fn version_vector(&self) -> impl Iterator<Item = (u64, u64)> {
        self.clock.dots().iter().map(|dot| (dot.replica, dot.counter))
    }

    /// The record that deletes this one's values, and no later ones.
    #[must_use]
    pub fn tombstone(&self) -> Record {
        Record { clock: self.clock.clone(), entries: Vec::new() }
    }

    /// Takes in another replica's record. Commutative, associative and idempotent.
    ///
    /// An entry stays if both sides have it, or if the side that lacks it has not seen it.
    pub fn join(&mut self, other: &Record) {
        self.merge(other, Bugs::default());
    }

    /// [`Record::join`] on a node that may have a planted bug.
    pub(crate) fn merge(&mut self, other: &Record, bugs: Bugs) {
        let mut unseen: Vec<Entry> =
            other.entries.iter().filter(|entry| !self.clock.covers(entry.dot)).cloned().collect();
        self.entries.retain(|entry| !other.clock.covers(entry.dot) || other.has(entry.dot));
        planted!(TiesByArrival in bugs =>
            unseen.retain(|new| self.entries.iter().all(|old| old.timestamp != new.timestamp)));
        self.entries.append(&mut unseen);
        self.entries.sort_by_key(|entry| entry.dot);
        self.clock.merge(&other.clock);
    }

    /// The type of the key. Where concurrent writes disagree, the latest decides, and hides entries of other types.
    pub(crate) fn kind(&self) -> Option<Kind> {
        self.entries.iter().max_by_key(|entry| entry.rank()).map(|entry| entry.item.kind())
    }

    /// A hash of the key and the version. A dot stands for its entry, so values are not hashed.
    pub(crate) fn digest(&self, key: &[u8]) -> u64 {
        let mut hasher = Fingerprinter::default();
        hasher.write_usize(key.len());
        hasher.write(key);
        self.clock.hash(&mut hasher);
        self.entries.iter().for_each(|entry| entry.dot.hash(&mut hasher));
        hasher.finish()
    }

    /// An upper bound of the length of the wire form.
    pub(crate) fn size(&self) -> usize {
        let entries: usize = self.entries.iter().map(|entry| ENTRY_OVERHEAD_BYTES + entry.item.size()).sum();
        self.clock.size() + 4 + entries
    }

    fn has(&self, dot: Dot) -> bool {
        self.entries.binary_search_by_key(&dot, |entry| entry.dot).is_ok()
    }
}

impl Entry {
    /// The order of last-writer-wins. The dot breaks ties the same way on every replica.
    pub fn rank(&self) -> (WallTime, Dot) {
        (self.timestamp, self.dot)
    }
}

impl Item {
    pub fn kind(&self) -> Kind {
        match self {
            Item::Member { .. } => Kind::Set,
            _ if self.name().is_some() => Kind::Hash,
            _ => Kind::String,
        }
    }

    /// The member or field that it belongs to.
    pub fn name(&self) -> Option<&Bytes> {
        match self {
            Item::Value { field, .. } | Item::Count { field, .. } => field.as_ref(),
            Item::Member { name } => Some(name),
        }
    }

    fn size(&self) -> usize {
        let value = if let Item::Value { bytes, .. } = self { bytes.len() } else { 0 };
        value + self.name().map_or(0, Bytes::len)
    }
}

wire_fields! { Entry { dot, timestamp, item } }

wire_enum!(Item {
    0 => Value { field, bytes },
    1 => Count { field, total },
    2 => Member { name },
});

impl Wire for Record {
    fn encode(&self, out: &mut Vec<u8>) {
        self.clock.encode(out);
        self.entries.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let clock = VersionVector::decode(input)?;
        let entries = Vec::<Entry>::decode(input)?;
        let is_covered = |entry: &Entry| entry.dot.counter > 0 && clock.covers(entry.dot);
        if !entries.is_sorted_by(|a, b| a.dot < b.dot) || !entries.iter().all(is_covered) {
            return Err(WireError::Range { what: "dot of an entry" });
        }
        Ok(Record { clock, entries })
    }
}
