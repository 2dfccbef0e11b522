//! What clients ask, and what they are answered.

use bytes::Bytes;

use crate::config::{KEY_BYTES_MAX, QuorumError, VALUE_BYTES_MAX};
use crate::entry::{ENTRY_OVERHEAD_BYTES, Kind};
use crate::part::Selection;
use crate::record::Record;
use crate::update::{Update, UpdateError};

/// The driver's name for a request. It comes back with the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// A read or an update of one key. Any member takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The key.
    pub key: Bytes,
    /// `None` for a read.
    pub update: Option<Update>,
    /// What a read needs. An update ignores it.
    pub scope: Scope,
    /// Overrides the keyspace's R.
    pub r: Option<u8>,
    /// Overrides the keyspace's W.
    pub w: Option<u8>,
}

/// What a read needs of a key. The response may hold more. Except for a count, it always has the key's deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All of it.
    Whole,
    /// Whether it exists, and its type.
    Outline,
    /// These members of a set. If the key has another type, the response has that type.
    Members(Vec<Bytes>),
    /// Likewise, these fields of a hash.
    Fields(Vec<Bytes>),
    /// How many members a set has, as [`Response::count`]. All members of the ring must be at cluster version 8.
    MemberCount,
    /// Likewise, how many fields a hash has.
    FieldCount,
}

impl Scope {
    /// The type whose members or fields it counts.
    pub(crate) fn counted_kind(&self) -> Option<Kind> {
        match self {
            Scope::MemberCount => Some(Kind::Set),
            Scope::FieldCount => Some(Kind::Hash),
            _ => None,
        }
    }

    /// `None` if the whole key is read.
    pub(crate) fn into_selection(self) -> Option<Selection> {
        let (kind, names) = match self {
            Scope::Whole | Scope::MemberCount | Scope::FieldCount => return None,
            Scope::Outline => (None, Vec::new()),
            Scope::Members(names) => (Some(Kind::Set), names),
            Scope::Fields(names) => (Some(Kind::Hash), names),
        };
        let size: usize = names.iter().map(|name| ENTRY_OVERHEAD_BYTES + name.len()).sum();
        (size <= VALUE_BYTES_MAX).then_some(Selection { kind, names, is_for_update: false })
    }
}

impl Request {
    /// A read with the keyspace's quorums.
    pub fn read(key: Bytes) -> Request {
        Request { key, update: None, scope: Scope::Whole, r: None, w: None }
    }

    /// An update with the keyspace's quorums.
    pub fn update(key: Bytes, update: Update) -> Request {
        Request { update: Some(update), ..Request::read(key) }
    }
}

/// The answer to a request that reached its quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// What the key holds, after the update if there was one. See [`Record::siblings`] and [`Record::value`].
    /// After an update of members or fields, and after a read with a [`Scope`], it may lack all others.
    pub record: Record,
    /// Opaque. A write that passes it replaces all of `record`, so show the client all siblings with it.
    /// Empty if `record` is only a part of the key.
    pub context: Bytes,
    /// How many keys (0 or 1), members or fields the update created or removed, as far as the writing replica knew.
    pub changed: u64,
    /// All that the response to a count has. `None` if only a read of the whole key can tell.
    pub count: Option<u64>,
}

/// Why a request failed. Only after `Unknown` may an update have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// See [`KEY_BYTES_MAX`].
    #[error("the key is {0} bytes long; the limit is {KEY_BYTES_MAX}")]
    KeyTooLong(usize),
    /// See [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    #[error("the update is {size} bytes long; the limit is {limit}")]
    UpdateTooLarge {
        /// Its bytes.
        size: usize,
        /// The most that it may have.
        limit: usize,
    },
    /// The request's own R or W is out of range.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// The update does not apply.
    #[error(transparent)]
    Update(#[from] UpdateError),
    /// See [`PENDING_REQUESTS_MAX`](crate::PENDING_REQUESTS_MAX).
    #[error("this member has too many requests in progress; try again later")]
    Busy,
    /// A read has met a deadline that may have passed. See [`ExpiryClock`](crate::ExpiryClock).
    #[error(
        "this member cannot tell whether the key has expired until a majority of the members agree on the time"
    )]
    UncheckedClock,
    /// Too few replicas are alive, or answered the read in time.
    #[error("{reached} of the {needed} replicas that are needed can be reached")]
    Unavailable {
        /// R or W.
        needed: usize,
        /// How many there were.
        reached: usize,
    },
    /// Too few replicas confirmed the update in time. It is not undone.
    #[error(
        "{confirmed} of the {needed} replicas that are needed confirmed the write in time; it may still take effect"
    )]
    Unknown {
        /// W.
        needed: usize,
        /// How many did.
        confirmed: usize,
    },
}
