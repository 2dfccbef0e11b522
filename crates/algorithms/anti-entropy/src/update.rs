//! The updates that clients can make. `editor` applies them.

use bytes::Bytes;
use types::{WallTime, wire_fields};

use crate::config::{RECORD_BYTES_MAX, SENT_RECORD_BYTES_MAX, SIBLINGS_MAX, VALUE_BYTES_MAX};
use crate::entry::{ENTRY_OVERHEAD_BYTES, Kind};
use crate::part::Selection;
use crate::record::Record;

/// A change to one key. All but `Put`, `PutUntil`, `Merge`, and `Delete` with a context read R replicas first and act on what those hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// Adds a value, and removes the values that the context has seen. Others stay as siblings. The key loses its deadline.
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
    /// Replaces the key, whatever its type, by a string without a deadline. Of concurrent ones, the latest is read.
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
    /// A `Put` that gives the key a deadline.
    PutUntil {
        /// The new value.
        value: Bytes,
        /// From an earlier response for this key.
        context: Option<Bytes>,
        /// When the key expires.
        at: WallTime,
    },
    /// A `Set` that gives the key a deadline.
    SetUntil {
        /// The new value.
        value: Bytes,
        /// When the key expires.
        at: WallTime,
    },
    /// A `Set` after which the key has the deadline that it had.
    SetKeepingDeadline {
        /// The new value.
        value: Bytes,
    },
    /// Changes the deadline of a key that exists.
    Expire {
        /// When the key expires; `None` for never.
        at: Option<WallTime>,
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
    /// See [`ExpiryClock`](crate::ExpiryClock).
    #[error(
        "the writing member cannot tell whether the key has expired until a majority of the members agree on the time"
    )]
    UncheckedClock,
}

impl Update {
    pub(crate) fn context(&self) -> Option<&Bytes> {
        match self {
            Update::Put { context, .. } | Update::PutUntil { context, .. } | Update::Delete { context } => {
                context.as_ref()
            }
            _ => None,
        }
    }

    /// Whether its effect depends on what the key holds, and not on a context.
    pub(crate) fn reads_first(&self) -> bool {
        !matches!(
            self,
            Update::Put { .. }
                | Update::PutUntil { .. }
                | Update::Delete { context: Some(_) }
                | Update::Merge { .. }
        )
    }

    /// What it reads and changes, unless that is the whole key.
    pub(crate) fn selection(&self) -> Option<Selection> {
        let (kind, names) = match self {
            Update::AddMembers { members } | Update::RemoveMembers { members } => {
                (Some(Kind::Set), members.clone())
            }
            Update::SetFields { fields } => {
                (Some(Kind::Hash), fields.iter().map(|it| it.name.clone()).collect())
            }
            Update::RemoveFields { names } => (Some(Kind::Hash), names.clone()),
            Update::Increment { field: Some(field), .. } => (Some(Kind::Hash), vec![field.clone()]),
            Update::Expire { .. } => (None, Vec::new()),
            _ => return None,
        };
        Some(Selection { kind, names, is_for_update: true })
    }

    /// The limit of [`Update::size`].
    pub(crate) fn size_max(&self) -> usize {
        if matches!(self, Update::Merge { .. }) { SENT_RECORD_BYTES_MAX } else { VALUE_BYTES_MAX }
    }

    /// The bytes of its values, members and fields. Each element of a collection counts with its overhead.
    pub(crate) fn size(&self) -> usize {
        match self {
            Update::Put { value, .. }
            | Update::PutUntil { value, .. }
            | Update::Set { value }
            | Update::SetUntil { value, .. }
            | Update::SetKeepingDeadline { value } => value.len(),
            Update::Delete { .. } | Update::Expire { .. } => 0,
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

wire_fields! { Field { name, value } }

types::wire_enum!(Update as "update" {
    0 => Put { value, context },
    1 => Delete { context },
    2 => Set { value },
    3 => Increment { field, by },
    4 => AddMembers { members },
    5 => RemoveMembers { members },
    6 => SetFields { fields },
    7 => RemoveFields { names },
    8 => Merge { record },
    9 => PutUntil { value, context, at },
    10 => SetUntil { value, at },
    11 => SetKeepingDeadline { value },
    12 => Expire { at },
});

types::wire_enum!(UpdateError as "error of an update" {
    0 => WrongType,
    1 => NotAnInteger,
    2 => Overflow,
    3 => TooManySiblings,
    4 => RecordTooLarge,
    5 => BadContext,
    6 => UncheckedClock,
});
