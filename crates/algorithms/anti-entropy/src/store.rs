//! Rows, Merkle leaves, hints and the indexes of tombstones and deadlines, kept consistent by changing them in one batch.
//!
//! | space | key | value |
//! |---|---|---|
//! | `ROWS` | position (big-endian), key | [`Stored`] |
//! | `LEAVES` | range | summary |
//! | `HINTS` | member (big-endian), key | empty: the row is what gets delivered |
//! | `TOMBSTONES` | as in `ROWS` | digest |
//! | `BUCKETS` | id of a split row, hash of a name (both big-endian) | entries |
//! | `DEADLINES` | time (big-endian, sign bit flipped), key | empty |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use protocol::WriteSeq;
use storage::{Engine, Scan, Space, View, WriteBatch};
use types::{NodeId, Reader, WallTime, Wire};

use crate::config::{PAGE_BYTES, PAGE_ROWS};
use crate::count::names_among;
use crate::entry::Entry;
use crate::heavy::HeavyKeys;
use crate::journal::{Journal, StoreError};
use crate::message::Version;
use crate::record::Record;
use crate::ring::position_of;
use crate::row::{Buckets, Loaded, Stored, bucket_of};
use crate::tree::{Range, Summary, Tree};
use crate::version::Dot;

const ROWS: Space = Space(2);
const LEAVES: Space = Space(3);
const HINTS: Space = Space(4);
const TOMBSTONES: Space = Space(5);
const BUCKETS: Space = Space(6);
const DEADLINES: Space = Space(7);

/// The most expired keys that one tick counts, which holds up requests for some milliseconds.
const COUNTED_ROWS_MAX: usize = 16 * PAGE_ROWS;
const COUNTED_BYTES_MAX: u64 = 64 * PAGE_BYTES as u64;

/// The most split rows whose number of names is remembered.
const NAME_COUNTS_MAX: usize = 16_384;

/// What one member holds for a key, without asking others. It may have expired.
///
/// # Errors
/// [`StoreError`] if the row cannot be read.
pub fn local_record(view: &impl View, key: &[u8]) -> Result<Option<Record>, StoreError> {
    view.get(ROWS, &row_key(key))?.map(|row| whole_record(view, row)).transpose()
}

/// All that one member holds, with tombstones, from a [position](position_of) on, ordered by position and then by key.
pub fn local_records<'a, V: View>(
    view: &'a V,
    from: u64,
) -> impl Iterator<Item = Result<(Bytes, Record), StoreError>> + use<'a, V> {
    let low = Bound::Included(prefixed(from, &[]));
    view.scan(Scan { space: ROWS, low, high: Bound::Unbounded, descending: false }).map(move |row| {
        let (key, value) = row?;
        Ok((without_prefix(key)?, whole_record(view, value)?))
    })
}

fn whole_record(view: &impl View, row: Bytes) -> Result<Record, StoreError> {
    let stored = Stored::from_bytes(row)?;
    let mut entries = Vec::new();
    if let Some(split) = stored.split {
        let low = Bound::Included(prefixed(split.id, &[]));
        for bucket in view.scan(Scan { space: BUCKETS, low, high: end_of(split.id), descending: false }) {
            entries.extend(Vec::<Entry>::from_bytes(bucket?.1)?);
        }
    }
    Ok(stored.into_record(entries))
}

pub(crate) struct Store {
    pub journal: Journal,
    pub tree: Tree,
    pub heavy: HeavyKeys,
    /// The last write of this process that changed a row.
    pub last_row_write: WriteSeq,
    /// The size above which a set or a hash is split.
    pub split_above: u64,
    /// No row is due earlier. A scan that begins here passes over few removed keys.
    first_due: Option<WallTime>,
    /// Where the search for heavy keys goes on; `None` once it has seen all rows.
    survey: Option<Bound<Bytes>>,
    /// The size of the rows that no client can see, as far as they have been counted: tombstones up to `survey`, and expired keys up to
    /// `expired_upto`. They are removed only while all members are up.
    pub hidden_bytes: u64,
    expired_upto: Option<(WallTime, Bytes)>,
    /// For each member with hints, how many.
    hints: BTreeMap<NodeId, u64>,
    /// For each member, the hints that are on their way to it and have not been renewed since.
    hints_sent: BTreeMap<NodeId, BTreeSet<Bytes>>,
    /// For each key whose row is not durable yet, the write that changed it last.
    unsynced: BTreeMap<Bytes, WriteSeq>,
    /// How many members or fields the split rows have that were counted, by their ids. A row stores only how many entries it has.
    name_counts: BTreeMap<u64, u64>,
}

impl Store {
    /// Reads the leaves and counts the hints. Reads no row.
    pub fn open(engine: impl Engine) -> Result<Store, StoreError> {
        let journal = Journal::open(engine)?;
        let mut tree = Tree::default();
        journal.scan(LEAVES, Bound::Unbounded, Bound::Unbounded, &mut |leaf, summary| {
            tree.replace(Range::from_bytes(leaf)?, Summary::default(), Summary::from_bytes(summary)?);
            Ok(ControlFlow::Continue(()))
        })?;
        let mut hints = BTreeMap::new();
        journal.scan(HINTS, Bound::Unbounded, Bound::Unbounded, &mut |hint, _| {
            *hints.entry(NodeId(prefix_of(hint)?)).or_default() += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Store {
            journal,
            tree,
            heavy: HeavyKeys::default(),
            last_row_write: WriteSeq::NONE,
            split_above: crate::config::SPLIT_BYTES,
            first_due: Some(WallTime(i64::MIN)),
            survey: Some(Bound::Unbounded),
            hidden_bytes: 0,
            expired_upto: None,
            hints,
            hints_sent: BTreeMap::new(),
            unsynced: BTreeMap::new(),
            name_counts: BTreeMap::new(),
        })
    }

    pub fn total(&self) -> Summary {
        self.tree.summary(Range::ROOT)
    }

    /// A key's row, without its buckets.
    pub fn get(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.journal.get(ROWS, &row_key(key))
    }

    /// A key's record with at least these members or fields, or with all for `None`.
    pub fn load(&self, key: &[u8], names: Option<&BTreeSet<Bytes>>) -> Result<(Loaded, Record), StoreError> {
        let Some(stored) = self.get(key)? else { return Ok(Default::default()) };
        let mut buckets = Buckets::new();
        match (stored.split, names) {
            (None, _) => {}
            (Some(split), Some(names)) => {
                for hash in names.iter().map(|name| bucket_of(name)) {
                    let entries = self.journal.get(BUCKETS, &bucket_key(split.id, hash))?;
                    buckets.extend(entries.map(|entries| (hash, entries)));
                }
            }
            (Some(split), None) => self.scan_buckets(split.id, &mut |hash, entries| {
                buckets.insert(hash, entries);
                ControlFlow::Continue(())
            })?,
        }
        Ok(Loaded::new(stored, buckets))
    }

    /// One member or field of a key. Replicas that hold the same name the same.
    pub fn sample(&self, loaded: &Loaded, record: &Record) -> Result<Option<Bytes>, StoreError> {
        let first_of = |entries: &[Entry]| {
            let names = entries.iter().filter(|entry| entry.is_data()).filter_map(Entry::name);
            names.min_by_key(|name| (bucket_of(name), *name)).cloned()
        };
        let Some(split) = loaded.split else { return Ok(first_of(&record.entries)) };
        let mut sample = None;
        self.scan_buckets(split.id, &mut |_, entries| {
            sample = first_of(&entries);
            continue_if(sample.is_none())
        })?;
        Ok(sample)
    }

    /// How many members or fields the split row `id` has. The first call reads all its buckets, and writes then keep the count.
    pub fn names_in_buckets(&mut self, id: u64) -> Result<u64, StoreError> {
        if let Some(count) = self.name_counts.get(&id) {
            return Ok(*count);
        }
        let mut count = 0;
        self.scan_buckets(id, &mut |_, entries| {
            count += names_among(&entries);
            ControlFlow::Continue(())
        })?;
        if self.name_counts.len() >= NAME_COUNTS_MAX {
            self.name_counts.pop_first();
        }
        self.name_counts.insert(id, count);
        Ok(count)
    }

    /// Stores `record` in place of what was loaded, and says whether that changed the row.
    pub fn save(
        &mut self,
        key: &Bytes,
        old: &Loaded,
        record: Record,
        own: Option<Dot>,
    ) -> Result<bool, StoreError> {
        if record == Record::default() {
            return Ok(false);
        }
        let (new, buckets) =
            old.replaced_by(key, record, own, self.split_above, self.journal.last().next().0);
        let is_changed = new.summary() != old.summary;
        if is_changed {
            self.replace(key, old, Some(&new), &buckets)?;
        }
        Ok(is_changed)
    }

    /// Removes a row if it still has this version, and says whether it did.
    pub fn remove(&mut self, version: &Version) -> Result<bool, StoreError> {
        if self.get(&version.key)?.is_none_or(|stored| stored.digest != version.digest) {
            return Ok(false);
        }
        let (old, _) = self.load(&version.key, None)?;
        self.replace(&version.key, &old, None, &Buckets::new())?;
        Ok(true)
    }

    fn replace(
        &mut self,
        key: &Bytes,
        old: &Loaded,
        new: Option<&Stored>,
        buckets: &Buckets,
    ) -> Result<(), StoreError> {
        let row = row_key(key);
        self.hidden_bytes -= self.hidden_part(key, &row, old.summary, old.end_of_key);
        if let Some(new) = new {
            self.hidden_bytes += self.hidden_part(key, &row, new.summary(), new.record.end_of_key());
        }

        let mut batch = WriteBatch::default();
        match new {
            Some(new) if new.is_tombstone() => batch.put(TOMBSTONES, row.clone(), encoded(&new.digest)),
            _ if old.summary.tombstones > 0 => batch.remove(TOMBSTONES, row.clone()),
            _ => {}
        }
        batch.changes.push((ROWS, row, new.map(encoded)));

        if let Some(split) = old.split.or(new.and_then(|new| new.split)) {
            for hash in old.buckets.keys().filter(|hash| !buckets.contains_key(hash)) {
                batch.remove(BUCKETS, bucket_key(split.id, *hash));
            }
            for (hash, entries) in buckets.iter().filter(|(hash, new)| old.buckets.get(hash) != Some(new)) {
                batch.put(BUCKETS, bucket_key(split.id, *hash), encoded(entries));
            }
            if new.is_none_or(|new| new.split.is_none()) {
                self.name_counts.remove(&split.id);
            } else if let Some(count) = self.name_counts.get_mut(&split.id) {
                let names_in = |buckets: &Buckets| buckets.values().map(|it| names_among(it)).sum::<u64>();
                *count = *count + names_in(buckets) - names_in(&old.buckets);
            }
        }

        let due = new.and_then(|new| new.record.sweep_time());
        if due != old.due {
            batch.changes.extend(old.due.map(|due| (DEADLINES, deadline_key(due, key), None)));
            batch.changes.extend(due.map(|due| (DEADLINES, deadline_key(due, key), Some(Bytes::new()))));
            self.first_due = self.first_due.into_iter().chain(due).min();
        }

        let leaf = Range::leaf_at(position_of(key));
        self.tree.replace(leaf, old.summary, new.map(Stored::summary).unwrap_or_default());
        let summary = self.tree.summary(leaf);
        batch.changes.push((LEAVES, encoded(&leaf), (summary.rows > 0).then(|| encoded(&summary))));

        self.journal.write(batch)?;
        self.heavy.note(key, new);
        self.last_row_write = self.journal.last();
        self.unsynced.insert(key.clone(), self.journal.last());
        Ok(())
    }

    /// What a row adds to `hidden_bytes`.
    fn hidden_part(&self, key: &Bytes, row: &Bytes, summary: Summary, end_of_key: Option<WallTime>) -> u64 {
        let is_counted = match (end_of_key, &self.survey) {
            (Some(end), _) => {
                self.expired_upto.as_ref().is_some_and(|(due, last)| (end, key) <= (*due, last))
            }
            (None, _) if summary.tombstones == 0 => false,
            (None, Some(Bound::Excluded(last))) => row <= last,
            (None, survey) => survey.is_none(),
        };
        if is_counted { summary.bytes } else { 0 }
    }

    /// Counts the next keys that had expired by `passed` as hidden.
    pub fn count_expired(&mut self, passed: WallTime) -> Result<(), StoreError> {
        // From `first_due` on, the scan passes over fewer removed keys.
        let after = self.expired_upto.clone().filter(|(due, _)| Some(*due) >= self.first_due);
        let mut bytes = 0;
        for (due, key) in self.due_keys(passed, after.as_ref(), COUNTED_ROWS_MAX)? {
            if let Some(row) = self.get(&key)? {
                bytes += row.size;
                if row.record.end_of_key().is_some() {
                    self.hidden_bytes += row.size;
                }
            }
            self.expired_upto = Some((due, key));
            if bytes >= COUNTED_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn scan_buckets(
        &self,
        id: u64,
        visit: &mut dyn FnMut(u64, Vec<Entry>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.journal.scan(BUCKETS, Bound::Included(prefixed(id, &[])), end_of(id), &mut |key, entries| {
            Ok(visit(prefix_of(without_prefix(key)?)?, Wire::from_bytes(entries)?))
        })
    }

    /// At most `limit` keys that are due by `passed`, with their deadlines, from the one after `after`.
    pub fn due_keys(
        &mut self,
        passed: WallTime,
        after: Option<&(WallTime, Bytes)>,
        limit: usize,
    ) -> Result<Vec<(WallTime, Bytes)>, StoreError> {
        let Some(first_due) = self.first_due.filter(|due| *due <= passed) else { return Ok(Vec::new()) };
        let low = match after {
            Some((due, key)) => Bound::Excluded(deadline_key(*due, key)),
            None => Bound::Included(deadline_key(first_due, &[])),
        };
        let mut keys = Vec::new();
        self.journal.scan(DEADLINES, low, Bound::Unbounded, &mut |key, _| {
            let due = WallTime(prefix_of(key.clone())?.cast_signed() ^ i64::MIN);
            keys.push((due, without_prefix(key)?));
            Ok(continue_if(due <= passed && keys.len() < limit))
        })?;
        if after.is_none() {
            self.first_due = keys.first().map(|(due, _)| *due);
        }
        keys.retain(|(due, _)| *due <= passed);
        Ok(keys)
    }

    /// Looks for heavy keys and tombstones in the next few rows. One pass after the start finds those that are not written again.
    pub fn survey(&mut self) -> Result<(), StoreError> {
        let Some(low) = self.survey.take() else { return Ok(()) };
        let mut rows = 0;
        let mut bytes = 0;
        self.journal.scan(ROWS, low, Bound::Unbounded, &mut |key, row| {
            rows += 1;
            bytes += row.len();
            let stored = Stored::from_bytes(row)?;
            self.heavy.note(&without_prefix(key.clone())?, Some(&stored));
            if stored.is_tombstone() {
                self.hidden_bytes += stored.size;
            }
            let has_room = rows < 4 * PAGE_ROWS && bytes < 4 * PAGE_BYTES;
            self.survey = (!has_room).then_some(Bound::Excluded(key));
            Ok(continue_if(has_room))
        })
    }

    /// The write that must be durable before this key's row may be shown.
    pub fn last_write_of(&self, key: &[u8]) -> WriteSeq {
        self.unsynced.get(key).copied().unwrap_or(WriteSeq::NONE)
    }

    pub fn mark_durable(&mut self, upto: WriteSeq) {
        self.unsynced.retain(|_, write| *write > upto);
    }

    /// At most `limit` versions in a range, from the key after `after`.
    pub fn versions(
        &self,
        range: Range,
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Version>, StoreError> {
        self.list(ROWS, range, after, limit)
    }

    /// Like [`Store::versions`], but only tombstones.
    pub fn tombstones(
        &self,
        range: Range,
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Version>, StoreError> {
        self.list(TOMBSTONES, range, after, limit)
    }

    pub fn hint_count(&self) -> u64 {
        self.hints.values().sum()
    }

    pub fn members_with_hints(&self) -> Vec<NodeId> {
        self.hints.keys().copied().collect()
    }

    pub fn add_hint(&mut self, member: NodeId, key: &[u8]) -> Result<(), StoreError> {
        if let Some(sent) = self.hints_sent.get_mut(&member) {
            sent.remove(key);
        }
        let hint = prefixed(member.0, key);
        if self.journal.contains(HINTS, &hint)? {
            return Ok(());
        }
        *self.hints.entry(member).or_default() += 1;
        self.journal.write(WriteBatch { changes: vec![(HINTS, hint, Some(Bytes::new()))] })
    }

    /// Notes that the rows of these hints are on their way.
    pub fn mark_hints_sent(&mut self, member: NodeId, keys: BTreeSet<Bytes>) {
        self.hints_sent.insert(member, keys);
    }

    /// The hints that were last sent, but for those whose replica has missed another write meanwhile.
    pub fn take_hints_sent(&mut self, member: NodeId) -> Vec<Bytes> {
        self.hints_sent.remove(&member).into_iter().flatten().collect()
    }

    /// Removes hints, which must exist and be distinct.
    pub fn remove_hints(&mut self, member: NodeId, keys: &[Bytes]) -> Result<(), StoreError> {
        if let Some(count) = self.hints.get_mut(&member) {
            *count -= keys.len() as u64;
        }
        self.hints.retain(|_, count| *count > 0);
        let changes = keys.iter().map(|key| (HINTS, prefixed(member.0, key), None)).collect();
        self.journal.write(WriteBatch { changes })
    }

    /// The first `limit` keys that have a hint for this member.
    pub fn hinted_keys(&self, member: NodeId, limit: usize) -> Result<Vec<Bytes>, StoreError> {
        let mut keys = Vec::new();
        self.journal.scan(
            HINTS,
            Bound::Included(prefixed(member.0, &[])),
            end_of(member.0),
            &mut |hint, _| {
                keys.push(without_prefix(hint)?);
                Ok(continue_if(keys.len() < limit))
            },
        )?;
        Ok(keys)
    }

    fn list(
        &self,
        space: Space,
        range: Range,
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Version>, StoreError> {
        let (first, last) = range.positions();
        let low = match after {
            Some(key) if position_of(key) >= first => Bound::Excluded(row_key(key)),
            _ => Bound::Included(prefixed(first, &[])),
        };
        let mut versions = Vec::new();
        self.journal.scan(space, low, end_of(last), &mut |key, value| {
            versions
                .push(Version { key: without_prefix(key)?, digest: u64::decode(&mut Reader::new(value))? });
            Ok(continue_if(versions.len() < limit))
        })?;
        Ok(versions)
    }
}

fn row_key(key: &[u8]) -> Bytes {
    prefixed(position_of(key), key)
}

fn bucket_key(id: u64, hash: u64) -> Bytes {
    prefixed(id, &hash.to_be_bytes())
}

fn deadline_key(due: WallTime, key: &[u8]) -> Bytes {
    prefixed((due.0 ^ i64::MIN).cast_unsigned(), key)
}

fn prefix_of(key: Bytes) -> Result<u64, StoreError> {
    Ok(u64::from_be_bytes(Reader::new(key).array()?))
}

fn prefixed(prefix: u64, key: &[u8]) -> Bytes {
    [&prefix.to_be_bytes(), key].concat().into()
}

fn without_prefix(key: Bytes) -> Result<Bytes, StoreError> {
    let mut reader = Reader::new(key);
    reader.array::<8>()?;
    Ok(reader.take(reader.remaining())?)
}

/// The bound after all keys with this prefix.
fn end_of(prefix: u64) -> Bound<Bytes> {
    prefix.checked_add(1).map_or(Bound::Unbounded, |next| Bound::Excluded(prefixed(next, &[])))
}

/// The wire form without spare capacity, which an engine in memory would keep.
fn encoded(value: &impl Wire) -> Bytes {
    let mut bytes = Vec::with_capacity(128);
    value.encode(&mut bytes);
    bytes.into_boxed_slice().into()
}

fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}
