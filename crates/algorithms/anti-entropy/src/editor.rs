//! What each update does to a record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{WallTime, planted};

use crate::config::{RECORD_BYTES_MAX, SIBLINGS_MAX};
use crate::context::Context;
use crate::counter::{Sum, Total};
use crate::entry::{Entry, Item, Kind};
use crate::expiry::Expired;
use crate::name_clocks::{Name, NameClocks};
use crate::planted::Bugs;
use crate::record::Record;
use crate::row::Tally;
use crate::update::{Field, Update, UpdateError};
use crate::value::{parse_integer, resolve};
use crate::version::ReplicaId;

/// A deadline travels with every delta, so it has only as many totals as fit this size.
const DEADLINE_TOTALS_BYTES_MAX: usize = 1 << 10;

/// Who makes an update, and when.
#[derive(Clone, Copy, Default)]
pub(crate) struct Writer {
    pub replica: ReplicaId,
    pub wall: WallTime,
    /// A time that has certainly passed.
    pub passed: WallTime,
    /// The latest that the time can be, if that is known.
    pub latest: Option<WallTime>,
    pub bugs: Bugs,
}

/// Applies one update to a copy of a record, under one replica id.
pub(crate) struct Editor {
    record: Record,
    /// The members or fields that were not loaded. They have the type that the update is for.
    unloaded: Tally,
    writer: Writer,
    timestamp: WallTime,
    /// The timestamp of a deadline that the update sets.
    extended_since: WallTime,
    has_removed: bool,
    /// The counts that the update has removed.
    totals: Vec<Total>,
}

impl Editor {
    /// `record` must have seen every write that was made under the writer's replica id.
    pub fn new(record: Record, unloaded: Tally, mut writer: Writer) -> Editor {
        writer.passed = record.time_passed(writer.passed);
        let timestamp = writer.wall.max(writer.passed);
        Editor {
            record,
            unloaded,
            writer,
            timestamp,
            extended_since: writer.passed,
            has_removed: false,
            totals: Vec::new(),
        }
    }

    /// Returns the new record, and how many keys, members or fields were created or removed.
    ///
    /// `context` is the update's own, verified.
    pub fn apply(mut self, update: &Update, context: Option<&Context>) -> Result<(Record, u64), UpdateError> {
        let bytes_before = self.data_bytes();
        let counter_before = self.record.clock.counter(self.writer.replica);
        if !matches!(update, Update::Merge { .. }) {
            self.expire();
            self.place_in_time(update, context)?;
        }
        let was_deleted = self.is_deleted();
        let changed = match update {
            Update::Put { value, .. } => self.put(value, context, None)?,
            Update::PutUntil { value, at, .. } => self.put(value, context, Some(*at))?,
            Update::Delete { .. } => self.delete(context),
            Update::Set { value } => self.set(value, None),
            Update::SetUntil { value, at } => self.set(value, Some(*at)),
            Update::SetKeepingDeadline { value } => self.set(value, self.record.deadline()),
            Update::Expire { at } => self.change_deadline(*at),
            Update::Increment { field, by } => self.increment(field.as_ref(), *by)?,
            Update::AddMembers { members } => self.add_members(members)?,
            Update::RemoveMembers { members } => self.remove_names(Kind::Set, &members.iter().collect())?,
            Update::SetFields { fields } => self.set_fields(fields)?,
            Update::RemoveFields { names } => self.remove_names(Kind::Hash, &names.iter().collect())?,
            Update::Merge { record } => {
                self.record.merge(record, self.writer.bugs);
                return Ok((self.record, 0));
            }
        };
        let bytes = self.data_bytes();
        if bytes > bytes_before && bytes + self.record.clock.size() + 4 > RECORD_BYTES_MAX {
            return Err(UpdateError::RecordTooLarge);
        }
        self.record_resets();
        if was_deleted {
            self.start_anew();
        }
        // So that a replica which has missed the removal can tell from its version vector.
        if self.has_removed && self.record.clock.counter(self.writer.replica) == counter_before {
            self.record.clock.advance(self.writer.replica);
        }
        self.record.entries.sort_by_key(|entry| entry.dot);
        Ok((self.record, changed as u64))
    }

    fn expire(&mut self) {
        if let Some(Expired { until, mut entries }) = self.record.take_expired(self.writer.passed) {
            match entries.iter().position(|entry| entry.is_lapsed() && entry.timestamp == until) {
                Some(index) => self.record.entries.push(entries.remove(index)),
                None => self.add_at(until, Item::Lapsed),
            }
            self.note_removed(&entries);
        }
        if !self.exists() {
            self.remove(Entry::is_timed_deadline);
        }
    }

    /// Decides whether the write comes before the key's deadline. If that is unknown, it may only replace the whole key.
    fn place_in_time(&mut self, update: &Update, context: Option<&Context>) -> Result<(), UpdateError> {
        // A clock that is ahead must not make an extension look too late, and neither must a further extension.
        let earlier = self.record.entries.iter().filter(|entry| entry.is_deadline() || entry.is_sibling());
        self.extended_since = earlier.map(|entry| entry.timestamp).fold(self.writer.passed, WallTime::min);

        let Some(due) = self.record.due() else { return Ok(()) };
        let is_in_time = self.writer.latest.is_some_and(|latest| latest.max(self.writer.passed) < due);
        planted!(WritesWithUncheckedClock in self.writer.bugs => let is_in_time = true);
        if is_in_time {
            // It must not outlive the deadline, whatever this node's clock says.
            self.timestamp = self.timestamp.min(WallTime(due.0.saturating_sub(1)));
            return Ok(());
        }
        match update {
            Update::Set { .. } | Update::SetUntil { .. } | Update::Delete { .. } => Ok(()),
            _ if context.is_some_and(|it| it.clock.covers_all(&self.record.clock)) => Ok(()),
            _ => Err(UpdateError::UncheckedClock),
        }
    }

    /// Whether the key has had values, and all of them are known to be gone.
    fn is_deleted(&self) -> bool {
        let Record { clock, name_clocks, .. } = &self.record;
        !self.exists() && !clock.is_empty() && !clock.has_gaps() && name_clocks.is_empty()
    }

    /// Keeps a concurrent deadline of the deleted key from ending the new one. A string's value does that by itself.
    fn start_anew(&mut self) {
        if self.exists() && !self.record.entries.iter().any(|entry| entry.is_deadline() || entry.is_sibling())
        {
            self.add_deadline(None);
        }
    }

    fn put(
        &mut self,
        value: &Bytes,
        context: Option<&Context>,
        at: Option<WallTime>,
    ) -> Result<usize, UpdateError> {
        let is_new = !self.exists();
        if let Some(context) = context {
            self.remove_seen(context);
        }
        if self.record.kind().is_some_and(|kind| kind != Kind::String) {
            return Err(UpdateError::WrongType);
        }
        if self.record.siblings().len() >= SIBLINGS_MAX {
            return Err(UpdateError::TooManySiblings);
        }
        // It is the latest of the siblings that it has seen, whatever the clocks say.
        let siblings = self.record.entries.iter().filter(|entry| entry.is_data());
        let after_siblings = siblings.map(|entry| WallTime(entry.timestamp.0.saturating_add(1)));
        self.timestamp = after_siblings.fold(self.timestamp, WallTime::max);
        self.remove(Entry::is_deadline);
        self.add_sibling(value, at);
        Ok(is_new.into())
    }

    fn delete(&mut self, context: Option<&Context>) -> usize {
        let existed = self.exists();
        match context {
            Some(context) => self.remove_seen(context),
            None => drop(self.remove(|_| true)),
        }
        (existed && !self.exists()).into()
    }

    fn set(&mut self, value: &Bytes, at: Option<WallTime>) -> usize {
        let is_new = !self.exists();
        self.remove(|_| true);
        self.add_sibling(value, at);
        is_new.into()
    }

    /// Removing a deadline leaves an entry too, which outranks concurrent deadlines.
    fn change_deadline(&mut self, at: Option<WallTime>) -> usize {
        if !self.exists() || (at.is_none() && self.record.due().is_none()) {
            return 0;
        }
        self.remove(Entry::is_deadline);
        self.add_deadline(at);
        1
    }

    fn increment(&mut self, field: Option<&Bytes>, by: i64) -> Result<usize, UpdateError> {
        self.require(if field.is_some() { Kind::Hash } else { Kind::String })?;
        let counter: Vec<&Entry> = self.record.entries.iter().filter(|entry| entry.name() == field).collect();
        let is_new = !counter.iter().any(|entry| entry.is_data());
        let current = if is_new { Some(0) } else { parse_integer(&resolve(&counter)) };
        current.ok_or(UpdateError::NotAnInteger)?.checked_add(by).ok_or(UpdateError::Overflow)?;

        let replica = self.writer.replica;
        let own =
            counter.iter().find(|it| it.dot.replica == replica && matches!(it.item, Item::Count { .. }));
        let by = Sum(by.into());
        let (total, since) = match own.and_then(|own| Total::of(own)) {
            Some(run) => {
                self.record.entries.retain(|entry| entry.dot != run.upto);
                (Sum(run.sum.0.wrapping_add(by.0)), run.since)
            }
            None => (by, self.record.clock.counter(replica).saturating_add(1)),
        };
        self.add(Item::Count { field: field.cloned(), total, since });
        Ok(is_new.into())
    }

    /// A member that is there already gets a new dot, so that it survives a concurrent removal.
    fn add_members(&mut self, members: &[Bytes]) -> Result<usize, UpdateError> {
        let names: BTreeSet<&Bytes> = members.iter().collect();
        let existing = self.remove_names(Kind::Set, &names)?;
        names.iter().for_each(|&name| self.add(Item::Member { name: name.clone() }));
        Ok(names.len() - existing)
    }

    fn set_fields(&mut self, fields: &[Field]) -> Result<usize, UpdateError> {
        let values: BTreeMap<&Bytes, &Bytes> =
            fields.iter().map(|field| (&field.name, &field.value)).collect();
        let existing = self.remove_names(Kind::Hash, &values.keys().copied().collect())?;
        for (&name, &value) in &values {
            self.add(Item::Value { field: Some(name.clone()), bytes: value.clone() });
        }
        Ok(values.len() - existing)
    }

    /// Removes members or fields, and returns how many of them existed.
    fn remove_names(&mut self, kind: Kind, names: &BTreeSet<&Bytes>) -> Result<usize, UpdateError> {
        self.require(kind)?;
        let removed = self.remove(|entry| entry.name().is_some_and(|name| names.contains(name)));
        Ok(removed.iter().filter_map(Entry::name).collect::<BTreeSet<_>>().len())
    }

    /// Checks the key's type, and drops hidden entries of other types so that they cannot surface later.
    fn require(&mut self, kind: Kind) -> Result<(), UpdateError> {
        if self.record.kind().is_some_and(|current| current != kind) {
            return Err(UpdateError::WrongType);
        }
        self.remove(|entry| entry.kind().is_some_and(|other| other != kind));
        Ok(())
    }

    fn remove_seen(&mut self, context: &Context) {
        planted!(VectorsWithoutDots in self.writer.bugs => if !context.clock.covers_all(&self.record.clock) {
            return self.record.clock.merge(&context.clock);
        });
        self.remove(|entry| context.clock.covers(entry.dot));
        self.totals.extend_from_slice(&context.totals);
        self.record.add_seen(&context.clock, &NameClocks::default());
    }

    /// Resets and lapsed deadlines stay, whatever `is_removed` says.
    fn remove(&mut self, is_removed: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let removed: Vec<Entry> = self
            .record
            .entries
            .extract_if(.., |it| !it.is_reset() && !it.is_lapsed() && is_removed(it))
            .collect();
        self.note_removed(&removed);
        removed
    }

    fn note_removed(&mut self, removed: &[Entry]) {
        self.has_removed |= !removed.is_empty();
        self.totals.extend(removed.iter().filter_map(Total::of));
    }

    /// Leaves one reset for each counter and replica id, and none for a run of this writer that has ended.
    fn record_resets(&mut self) {
        planted!(ResetForgetsTotals in self.writer.bugs => return);
        let replica = self.writer.replica;
        let own_counts = self.record.entries.iter().filter(|it| it.dot.replica == replica && it.is_data());
        let own_runs: BTreeSet<(Name, u64)> =
            own_counts.filter_map(Total::of).map(|it| (it.field, it.since)).collect();
        let has_ended = |total: &Total| {
            total.upto.replica == replica && !own_runs.contains(&(total.field.clone(), total.since))
        };

        let mut totals = std::mem::take(&mut self.totals);
        totals.sort_by_key(|total| total.upto);
        let place = |total: &Total| (total.field.clone(), total.upto.replica);
        let mut latest: BTreeMap<_, Total> = totals.into_iter().map(|total| (place(&total), total)).collect();
        let count_before = self.record.entries.len();
        self.record.entries.retain(|entry| {
            let Item::Reset { total } = &entry.item else { return true };
            let is_outdated = latest.get(&place(total)).is_some_and(|new| new.upto > total.upto);
            if !is_outdated {
                latest.remove(&place(total));
            }
            !is_outdated && !has_ended(total)
        });
        self.has_removed |= self.record.entries.len() < count_before;
        latest
            .into_values()
            .filter(|total| !has_ended(total))
            .for_each(|total| self.add(Item::Reset { total }));
    }

    fn add_sibling(&mut self, value: &Bytes, at: Option<WallTime>) {
        self.add(Item::Value { field: None, bytes: value.clone() });
        if at.is_some() {
            self.add_deadline(at);
        }
    }

    fn add_deadline(&mut self, at: Option<WallTime>) {
        let mut seen = self.record.clock.clone();
        if let Some(seen_by_others) = self.record.name_clocks.by_name().get(&None) {
            seen.merge(seen_by_others);
        }
        let counts =
            self.record.entries.iter().filter(|it| at.is_some() && it.is_data()).filter_map(Total::of);
        let mut bytes = 0;
        let has_room = |total: &Total| {
            bytes += total.size();
            bytes <= DEADLINE_TOTALS_BYTES_MAX
        };
        let totals = counts.take_while(has_room).collect();
        self.add_at(self.extended_since, Item::Deadline { at, seen, totals });
    }

    fn add(&mut self, item: Item) {
        self.add_at(self.timestamp, item);
    }

    fn add_at(&mut self, timestamp: WallTime, item: Item) {
        let dot = self.record.clock.advance(self.writer.replica);
        self.record.entries.push(Entry { dot, timestamp, item });
    }

    fn exists(&self) -> bool {
        !self.record.is_empty() || self.unloaded.data_count() > 0
    }

    /// Resets and deadlines do not count, so that a full key can always be emptied or given a deadline.
    fn data_bytes(&self) -> usize {
        let loaded: usize = self.record.entries.iter().filter(|it| it.is_data()).map(Entry::size).sum();
        loaded + self.unloaded.data_bytes as usize
    }
}
