//! The updates that clients can make, and what each does to a record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{WallTime, planted, wire_fields};

use crate::config::{RECORD_BYTES_MAX, SENT_RECORD_BYTES_MAX, SIBLINGS_MAX, VALUE_BYTES_MAX};
use crate::planted::Bugs;
use crate::record::{ENTRY_OVERHEAD_BYTES, Entry, Item, Kind, Record};
use crate::value::{parse_integer, resolve};
use crate::version::{Dot, ReplicaId, VersionVector};
use crate::wire::wire_enum;

/// A change to one key. All but `Put`, `Merge`, and `Delete` with a context read R replicas first and act on what those hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// Adds a value, and removes the values that the context has seen. Others stay as siblings.
    Put {
        /// The new value.
        value: Bytes,
        /// From an earlier response for this key.
        context: Option<Bytes>,
    },
    /// Removes what the context has seen; without one, all that R replicas hold.
    Delete {
        /// From an earlier response for this key.
        context: Option<Bytes>,
    },
    /// Replaces the key, whatever its type, by a string. Of concurrent ones, the latest is read.
    Set {
        /// The new value.
        value: Bytes,
    },
    /// Adds to a counter. Concurrent increments all count.
    Increment {
        /// The field of a hash, or `None` for the key itself.
        field: Option<Bytes>,
        /// May be negative.
        by: i64,
    },
    /// Adds members to a set.
    AddMembers {
        /// May repeat.
        members: Vec<Bytes>,
    },
    /// Removes members from a set.
    RemoveMembers {
        /// May repeat.
        members: Vec<Bytes>,
    },
    /// Sets fields of a hash.
    SetFields {
        /// Of a repeated name, the last counts.
        fields: Vec<Field>,
    },
    /// Removes fields from a hash.
    RemoveFields {
        /// May repeat.
        names: Vec<Bytes>,
    },
    /// Merges a whole record, to restore a backup. Its version vector is trusted: offer this to administrators only.
    Merge {
        /// From [`local_records`](crate::local_records).
        record: Record,
    },
}

/// A field of a hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub name: Bytes,
    /// Its value.
    pub value: Bytes,
}

/// Why an update does not apply to what the key holds. It has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// The update is for another type.
    #[error("the key holds a value of another type")]
    WrongType,
    /// An increment met a string that is no 64-bit integer.
    #[error("the value is not an integer or is out of range")]
    NotAnInteger,
    /// An increment would leave the range of 64-bit integers.
    #[error("the increment would overflow")]
    Overflow,
    /// See [`SIBLINGS_MAX`].
    #[error("the key has {SIBLINGS_MAX} siblings: read it, and write with the context")]
    TooManySiblings,
    /// See [`RECORD_BYTES_MAX`].
    #[error("the key would hold more than {RECORD_BYTES_MAX} bytes")]
    RecordTooLarge,
    /// The context's signature is wrong.
    #[error("the context is damaged, or belongs to another key or keyspace")]
    BadContext,
}

impl Update {
    pub(crate) fn context(&self) -> Option<&Bytes> {
        match self {
            Update::Put { context, .. } | Update::Delete { context } => context.as_ref(),
            _ => None,
        }
    }

    /// Whether its effect depends on what the key holds, and not on a context.
    pub(crate) fn reads_first(&self) -> bool {
        !matches!(self, Update::Put { .. } | Update::Delete { context: Some(_) } | Update::Merge { .. })
    }

    /// The limit of [`Update::size`].
    pub(crate) fn size_max(&self) -> usize {
        if matches!(self, Update::Merge { .. }) { SENT_RECORD_BYTES_MAX } else { VALUE_BYTES_MAX }
    }

    /// The bytes of its values, members and fields. Each element of a collection counts with its overhead.
    pub(crate) fn size(&self) -> usize {
        match self {
            Update::Put { value, .. } | Update::Set { value } => value.len(),
            Update::Delete { .. } => 0,
            Update::Merge { record } => record.size(),
            Update::Increment { field, .. } => field.as_ref().map_or(0, Bytes::len),
            Update::AddMembers { members: names }
            | Update::RemoveMembers { members: names }
            | Update::RemoveFields { names } => {
                names.iter().map(|name| ENTRY_OVERHEAD_BYTES + name.len()).sum()
            }
            Update::SetFields { fields } => {
                fields.iter().map(|field| ENTRY_OVERHEAD_BYTES + field.name.len() + field.value.len()).sum()
            }
        }
    }
}

/// Applies one update to a copy of a record, under one replica id.
pub(crate) struct Editor {
    record: Record,
    replica: ReplicaId,
    timestamp: WallTime,
    bugs: Bugs,
}

impl Editor {
    /// `record` must have seen every write that was made under `replica`.
    pub fn new(record: Record, replica: ReplicaId, wall: WallTime, bugs: Bugs) -> Editor {
        let after_seen = record.entries.iter().map(|entry| WallTime(entry.timestamp.0.saturating_add(1)));
        let timestamp = after_seen.fold(wall, WallTime::max);
        Editor { record, replica, timestamp, bugs }
    }

    /// Returns the new record, and how many keys, members or fields were created or removed.
    ///
    /// `context` is the update's own, verified.
    pub fn apply(
        mut self,
        update: &Update,
        context: Option<&VersionVector>,
    ) -> Result<(Record, u64), UpdateError> {
        let size_before = self.record.size();
        let changed = match update {
            Update::Put { value, .. } => self.put(value, context)?,
            Update::Delete { .. } => self.delete(context),
            Update::Set { value } => self.set(value),
            Update::Increment { field, by } => self.increment(field.as_ref(), *by)?,
            Update::AddMembers { members } => self.add_members(members)?,
            Update::RemoveMembers { members } => self.remove(Kind::Set, &members.iter().collect())?,
            Update::SetFields { fields } => self.set_fields(fields)?,
            Update::RemoveFields { names } => self.remove(Kind::Hash, &names.iter().collect())?,
            Update::Merge { record } => {
                self.record.merge(record, self.bugs);
                return Ok((self.record, 0));
            }
        };
        if self.record.size() > RECORD_BYTES_MAX.max(size_before) && !self.record.is_empty() {
            return Err(UpdateError::RecordTooLarge);
        }
        self.record.entries.sort_by_key(|entry| entry.dot);
        Ok((self.record, changed as u64))
    }

    fn put(&mut self, value: &Bytes, context: Option<&VersionVector>) -> Result<usize, UpdateError> {
        let is_new = self.record.is_empty();
        if let Some(context) = context {
            self.remove_seen(context);
        }
        if self.record.kind().is_some_and(|kind| kind != Kind::String) {
            return Err(UpdateError::WrongType);
        }
        if self.record.siblings().len() >= SIBLINGS_MAX {
            return Err(UpdateError::TooManySiblings);
        }
        self.add(Item::Value { field: None, bytes: value.clone() });
        Ok(is_new.into())
    }

    fn delete(&mut self, context: Option<&VersionVector>) -> usize {
        let existed = !self.record.is_empty();
        match context {
            Some(context) => self.remove_seen(context),
            None => self.record.entries.clear(),
        }
        (existed && self.record.is_empty()).into()
    }

    fn set(&mut self, value: &Bytes) -> usize {
        let is_new = self.record.is_empty();
        self.record.entries.clear();
        self.add(Item::Value { field: None, bytes: value.clone() });
        is_new.into()
    }

    fn increment(&mut self, field: Option<&Bytes>, by: i64) -> Result<usize, UpdateError> {
        self.require(if field.is_some() { Kind::Hash } else { Kind::String })?;
        let of_counter = || self.record.entries.iter().filter(|entry| entry.item.name() == field);
        let is_new = of_counter().next().is_none();
        let current = if is_new { Some(0) } else { parse_integer(&resolve(of_counter())) };
        current.ok_or(UpdateError::NotAnInteger)?.checked_add(by).ok_or(UpdateError::Overflow)?;

        let own = of_counter().find_map(|entry| match entry.item {
            Item::Count { total, .. } if entry.dot.replica == self.replica => Some((entry.dot, total)),
            _ => None,
        });
        let total = own.map_or(0, |(_, total)| total).checked_add(by).ok_or(UpdateError::Overflow)?;
        self.record.entries.retain(|entry| own.is_none_or(|(dot, _)| dot != entry.dot));
        self.add(Item::Count { field: field.cloned(), total });
        Ok(is_new.into())
    }

    /// A member that is there already gets a new dot, so that it survives a concurrent removal.
    fn add_members(&mut self, members: &[Bytes]) -> Result<usize, UpdateError> {
        let names: BTreeSet<&Bytes> = members.iter().collect();
        let existing = self.remove(Kind::Set, &names)?;
        names.iter().for_each(|&name| self.add(Item::Member { name: name.clone() }));
        Ok(names.len() - existing)
    }

    fn set_fields(&mut self, fields: &[Field]) -> Result<usize, UpdateError> {
        let values: BTreeMap<&Bytes, &Bytes> =
            fields.iter().map(|field| (&field.name, &field.value)).collect();
        let existing = self.remove(Kind::Hash, &values.keys().copied().collect())?;
        for (&name, &value) in &values {
            self.add(Item::Value { field: Some(name.clone()), bytes: value.clone() });
        }
        Ok(values.len() - existing)
    }

    /// Removes members or fields, and returns how many of them existed.
    fn remove(&mut self, kind: Kind, names: &BTreeSet<&Bytes>) -> Result<usize, UpdateError> {
        self.require(kind)?;
        let is_named = |entry: &mut Entry| entry.item.name().is_some_and(|name| names.contains(name));
        let removed = self.record.entries.extract_if(.., is_named);
        Ok(removed.filter_map(|entry| entry.item.name().cloned()).collect::<BTreeSet<Bytes>>().len())
    }

    /// Checks the key's type, and drops hidden entries of other types so that they cannot surface later.
    fn require(&mut self, kind: Kind) -> Result<(), UpdateError> {
        if self.record.kind().is_some_and(|current| current != kind) {
            return Err(UpdateError::WrongType);
        }
        self.record.entries.retain(|entry| entry.item.kind() == kind);
        Ok(())
    }

    fn remove_seen(&mut self, context: &VersionVector) {
        planted!(VectorsWithoutDots in self.bugs => if !context.covers_all(&self.record.clock) {
            return self.record.clock.merge(context);
        });
        self.record.entries.retain(|entry| !context.covers(entry.dot));
        self.record.clock.merge(context);
    }

    fn add(&mut self, item: Item) {
        let counter = self.record.clock.counter(self.replica).saturating_add(1);
        let dot = Dot { replica: self.replica, counter };
        self.record.clock.add(dot);
        self.record.entries.push(Entry { dot, timestamp: self.timestamp, item });
    }
}

wire_fields! { Field { name, value } }

wire_enum!(Update {
    0 => Put { value, context },
    1 => Delete { context },
    2 => Set { value },
    3 => Increment { field, by },
    4 => AddMembers { members },
    5 => RemoveMembers { members },
    6 => SetFields { fields },
    7 => RemoveFields { names },
    8 => Merge { record },
});

wire_enum!(UpdateError {
    0 => WrongType {},
    1 => NotAnInteger {},
    2 => Overflow {},
    3 => TooManySiblings {},
    4 => RecordTooLarge {},
    5 => BadContext {},
});
