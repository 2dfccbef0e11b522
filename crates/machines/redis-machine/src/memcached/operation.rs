//! What the memcached front-end proposes, and what it gets back.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use crate::rights::Rights;

/// The largest value, unless the keyspace sets another limit.
pub const VALUE_BYTES_MAX: usize = (1 << 20) - 1;

/// A batch stops once its replies hold this much. The front-end sends the rest again.
pub(super) const REPLY_BYTES_MAX: usize = 4 << 20;

/// Operations that one client sent together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// What the client may do; `None` is everything.
    pub rights: Option<Rights>,
    /// The keyspace's quota in bytes; 0 is none.
    pub quota_bytes: u64,
    /// Run in order. At least the first is run; those without a reply were not.
    pub operations: Vec<Operation>,
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Empty if the action concerns all keys.
    pub key: Bytes,
    /// What to do.
    pub action: Action,
}

/// See [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// `get`, `gat`, `touch`, `mg`.
    Get(Get),
    /// `set` and its relatives, `ms`.
    Store(Store),
    /// `delete`, `md`.
    Delete(Delete),
    /// `incr`, `decr`, `ma`.
    Count(Count),
    /// Removes all items: now, or those that exist when this time comes.
    Flush(Expiry),
    /// Sets the memory limit, in MiB.
    LimitMemory(u32),
    /// `append` or `prepend`, with the keyspace's own limit on the joined value. Needs `Feature::CurrentRedisCommands`.
    Join(Store, u32),
}

/// A lifetime as clients write it: 0 is for ever, less is over at once, up to 30 days is in seconds, and more is a Unix time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry(pub i64);

/// Reads an item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Get {
    /// Whether the reply has the value.
    pub wants_value: bool,
    /// A new lifetime.
    pub touch: Option<Expiry>,
    /// On a miss, create an empty item with this lifetime, and win the right to fill it.
    pub create: Option<Expiry>,
    /// Win the right to refill an item that ends sooner than this.
    pub recache: Option<Expiry>,
    /// Win the right to refill a stale item.
    pub may_win: bool,
    /// Record this access in the item, which takes a write.
    pub records_access: bool,
}

/// Writes an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    /// Under which condition, and how.
    pub mode: Mode,
    /// The data.
    pub value: Bytes,
    /// The client's opaque bits.
    pub flags: u32,
    /// Its lifetime.
    pub expiry: Expiry,
    /// The CAS value that the item must have.
    pub cas: Option<u64>,
    /// Store in spite of an outdated `cas`, and mark the item stale.
    pub invalidates: bool,
}

/// See [`Store`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Always.
    Set,
    /// Only a new item.
    Add,
    /// Only an existing item.
    Replace,
    /// After the existing value.
    Append,
    /// Before the existing value.
    Prepend,
}

/// Removes an item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// The CAS value that the item must have.
    pub cas: Option<u64>,
    /// Mark it stale instead.
    pub invalidates: bool,
    /// The new lifetime of the stale item.
    pub touch: Option<Expiry>,
}

/// Changes a decimal number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// An increment wraps around; a decrement stops at 0.
    pub is_decrement: bool,
    /// By how much.
    pub delta: u64,
    /// The CAS value that the item must have.
    pub cas: Option<u64>,
    /// On a miss, create the item with this lifetime.
    pub create: Option<Expiry>,
    /// The value of a created item.
    pub initial: u64,
    /// A new lifetime.
    pub touch: Option<Expiry>,
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// As asked.
    Done,
    /// There is no such item.
    NotFound,
    /// The item has another CAS value.
    Exists,
    /// The condition of the mode does not hold, or the joined value would be too large.
    NotStored,
    /// The value is not a number.
    NotNumeric,
    /// The memory limit is reached, and nothing may be evicted.
    OutOfMemory,
    /// The user lacks the right.
    Denied,
}

/// The answer to an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// How it ended.
    pub status: Status,
    /// The item afterwards, if the operation was done and left one.
    pub item: Item,
}

/// What a reply tells about an item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Item {
    /// Empty unless it was asked for, or is a new number.
    pub value: Bytes,
    /// The length of the value.
    pub size: usize,
    /// The client's opaque bits.
    pub flags: u32,
    /// Changes with every write.
    pub cas: u64,
    /// `None` is for ever.
    pub ttl_seconds: Option<i64>,
    /// Since the last write or recorded access before this one.
    pub idle_seconds: i64,
    /// Whether an access was recorded before this one.
    pub was_fetched: bool,
    /// Whether it was invalidated.
    pub is_stale: bool,
    /// Whether this client has won the right to refill it.
    pub has_won: bool,
    /// Whether another client had won it.
    pub is_claimed: bool,
}

impl Expiry {
    const RELATIVE_SECONDS_MAX: i64 = 30 * 24 * 3600;

    /// The last millisecond of the lifetime.
    pub(super) fn deadline_ms(self, now_ms: i64) -> Option<i64> {
        match self.0 {
            0 => None,
            ..0 => Some(now_ms - 1),
            1..=Self::RELATIVE_SECONDS_MAX => Some(now_ms + self.0 * 1000),
            _ => Some(self.0.saturating_mul(1000) - 1),
        }
    }
}

impl Operation {
    /// Whether it can usually be answered without the log.
    pub fn is_read(&self) -> bool {
        matches!(self.action, Action::Get(Get { touch: None, records_access: false, .. }))
    }

    /// Whether it reads, or writes under a condition that may fail.
    pub fn may_change_nothing(&self) -> bool {
        match &self.action {
            Action::Store(store) | Action::Join(store, _) => store.mode != Mode::Set || store.cas.is_some(),
            Action::Get(_) | Action::Delete(_) | Action::Count(_) => true,
            Action::Flush(_) | Action::LimitMemory(_) => false,
        }
    }
}

impl From<Status> for Reply {
    fn from(status: Status) -> Reply {
        Reply { status, item: Item::default() }
    }
}

types::wire_fields! {
    Batch { rights, quota_bytes, operations }
    Operation { key, action }
    Get { wants_value, touch, create, recache, may_win, records_access }
    Store { mode, value, flags, expiry, cas, invalidates }
    Delete { cas, invalidates, touch }
    Count { is_decrement, delta, cas, create, initial, touch }
}

impl Wire for Expiry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        i64::decode(input).map(Expiry)
    }
}

types::wire_enum!(Mode as "memcached mode" {
    0 => Set,
    1 => Add,
    2 => Replace,
    3 => Append,
    4 => Prepend,
});

types::wire_enum!(Action as "memcached action" {
    0 => Get(get),
    1 => Store(store),
    2 => Delete(delete),
    3 => Count(count),
    4 => Flush(delay),
    5 => LimitMemory(limit),
    6 => Join(store, bytes_max),
});
