//! What a replica holds for one key, and how two such records merge.
//!
//! Siblings, strings, counters, sets and hashes are all entries tagged with dots under one version vector, so one merge
//! serves them all. They differ in which entries an update replaces (`editor`) and in how entries are read (`value`).
//! A delta is a record too (`part`).

use std::hash::{Hash, Hasher};

use types::{Fingerprinter, Reader, Wire, WireError, planted};

use crate::entry::{Entry, Kind};
use crate::name_clocks::NameClocks;
use crate::planted::Bugs;
use crate::version::{Dot, VersionVector};

/// Begins the wire form of a record that has `name_clocks`. No version vector begins with it.
const HAS_NAME_CLOCKS: u32 = u32::MAX - 1;

/// The state of one key. The default is that of a key that was never written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Covers every entry, and every write that has been replaced or deleted.
    pub(crate) clock: VersionVector,
    /// They hold no dot that `clock` covers.
    pub(crate) name_clocks: NameClocks,
    /// Sorted by dot.
    pub(crate) entries: Vec<Entry>,
}

impl Record {
    /// Whether the key has no value: it was deleted or never written. See also [`Record::expire`].
    pub fn is_empty(&self) -> bool {
        !self.entries.iter().any(Entry::is_data)
    }

    /// The version vector: each replica id that has written the key, with the number of its writes that this record has seen.
    pub fn version_vector(&self) -> impl Iterator<Item = (u64, u64)> {
        self.clock.counts()
    }

    /// How much work it is to load, send and merge the record: one for each entry, and one for each KiB.
    pub fn read_cost(&self) -> usize {
        self.entries.len() + self.size() / 1024
    }

    /// The record that deletes this one's values, and no later ones.
    #[must_use]
    pub fn tombstone(&self) -> Record {
        Record { clock: self.clock.clone(), name_clocks: self.name_clocks.clone(), entries: Vec::new() }
    }

    /// Takes in another replica's record, or a delta. Commutative, associative and idempotent.
    ///
    /// An entry stays if both sides have it, or if the side that lacks it has not seen it.
    pub fn join(&mut self, other: &Record) {
        self.merge(other, Bugs::default());
    }

    /// [`Record::join`] on a node that may have a planted bug.
    pub(crate) fn merge(&mut self, other: &Record, bugs: Bugs) {
        let mut unseen: Vec<Entry> = {
            let has_seen = self.has_seen();
            other.entries.iter().filter(|entry| !has_seen(entry)).cloned().collect()
        };
        let other_has_seen = other.has_seen();
        self.entries.retain(|entry| !other_has_seen(entry) || other.has(entry.dot));
        planted!(TiesByArrival in bugs =>
            unseen.retain(|new| self.entries.iter().all(|old| old.timestamp != new.timestamp)));
        self.entries.append(&mut unseen);
        self.entries.sort_by_key(|entry| entry.dot);
        self.add_seen(&other.clock, &other.name_clocks);
    }

    /// Adds to what it has seen, and leaves the entries as they are.
    pub(crate) fn add_seen(&mut self, clock: &VersionVector, name_clocks: &NameClocks) {
        self.clock.merge(clock);
        if !self.name_clocks.is_empty() || !name_clocks.is_empty() {
            self.name_clocks = self.name_clocks.union_beyond(name_clocks, &self.clock);
        }
    }

    /// The type of the key. Where concurrent writes disagree, the latest decides, and hides entries of other types.
    pub(crate) fn kind(&self) -> Option<Kind> {
        self.entries.iter().filter(|entry| entry.is_data()).max_by_key(|entry| entry.rank())?.kind()
    }

    /// Whether it could do harm if it arrived after the key's tombstone was removed. A reset could not: its run has ended.
    pub(crate) fn has_values(&self) -> bool {
        !self.entries.iter().all(Entry::is_reset)
    }

    /// A hash of the key and the version. A dot stands for its entry, so values are not hashed.
    pub(crate) fn digest(&self, key: &[u8]) -> u64 {
        self.digest_of(key, self.entries.iter())
    }

    /// As [`Record::digest`], if the record had only these entries.
    pub(crate) fn digest_of<'a>(&self, key: &[u8], entries: impl Iterator<Item = &'a Entry>) -> u64 {
        let mut hasher = Fingerprinter::default();
        hasher.write_usize(key.len());
        hasher.write(key);
        self.clock.hash(&mut hasher);
        if !self.name_clocks.is_empty() {
            self.name_clocks.hash(&mut hasher);
        }
        entries.for_each(|entry| entry.dot.hash(&mut hasher));
        hasher.finish()
    }

    /// An upper bound of the length of the wire form.
    pub(crate) fn size(&self) -> usize {
        self.clock.size() + self.name_clocks.size() + 4 + self.entries.iter().map(Entry::size).sum::<usize>()
    }

    pub(crate) fn has(&self, dot: Dot) -> bool {
        self.entries.binary_search_by_key(&dot, |entry| entry.dot).is_ok()
    }

    /// Tells whether this record holds an entry, or knows that it was removed.
    fn has_seen(&self) -> impl Fn(&Entry) -> bool {
        let by_name = self.name_clocks.by_name();
        move |entry| {
            self.clock.covers(entry.dot) || by_name.get(&entry.name()).is_some_and(|it| it.covers(entry.dot))
        }
    }
}

impl Wire for Record {
    fn encode(&self, out: &mut Vec<u8>) {
        if !self.name_clocks.is_empty() {
            HAS_NAME_CLOCKS.encode(out);
            self.name_clocks.encode(out);
        }
        self.clock.encode(out);
        self.entries.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let (name_clocks, clock) = match u32::decode(input)? {
            HAS_NAME_CLOCKS => (NameClocks::decode(input)?, VersionVector::decode(input)?),
            length => (NameClocks::default(), VersionVector::decode_after(length, input)?),
        };
        let entries = Vec::<Entry>::decode(input)?;
        if !entries.is_sorted_by(|a, b| a.dot < b.dot) || !entries.iter().all(|it| clock.covers(it.dot)) {
            return Err(WireError::Range { what: "dot of an entry" });
        }
        Ok(Record { clock, name_clocks, entries })
    }
}
