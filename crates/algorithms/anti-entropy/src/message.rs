//! What members say to each other.

use bytes::Bytes;
use types::{NodeId, wire_fields};

use crate::config::{KEY_BYTES_MAX, SENT_RECORD_BYTES_MAX};
use crate::count::NameCount;
use crate::entry::Kind;
use crate::part::{Part, Selection};
use crate::record::Record;
use crate::tree::Range;
use crate::update::{Update, UpdateError};
use crate::version::VersionVector;

/// A message between two members of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender's generation when it made the message.
    pub(crate) generation: u64,
    /// Chosen by the sender of a request, and repeated in the response.
    pub(crate) exchange: u64,
    pub(crate) body: Body,
}

/// Who sent a message, and in which exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sender {
    pub node: NodeId,
    pub exchange: u64,
}

/// Each question is followed by its answers. `hint_for` is the home replica that the receiver stands in for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    Fetch {
        key: Bytes,
    },
    Fetched {
        key: Bytes,
        record: Record,
    },
    /// Merge `seen`, then apply the update under your own replica id.
    Apply {
        key: Bytes,
        seen: Record,
        update: Update,
        hint_for: Option<NodeId>,
    },
    Applied {
        key: Bytes,
        record: Record,
        changed: u64,
    },
    Refused {
        error: UpdateError,
    },
    Store {
        key: Bytes,
        record: Record,
        hint_for: Option<NodeId>,
    },
    Stored {},
    /// Stored by a node that does not count for the key's quorums.
    StoredUncounted {},

    /// As above, for some members or fields. A replica answers `Fetched` if a part would mislead.
    FetchPart {
        key: Bytes,
        selection: Selection,
    },
    FetchedPart {
        key: Bytes,
        part: Part,
    },
    ApplyPart {
        key: Bytes,
        seen: Part,
        update: Update,
        hint_for: Option<NodeId>,
    },
    AppliedPart {
        key: Bytes,
        delta: Part,
        changed: u64,
    },
    StorePart {
        key: Bytes,
        part: Part,
        hint_for: Option<NodeId>,
    },

    /// Asks how many members or fields a key of this type has: see `count`.
    FetchCount {
        key: Bytes,
        kind: Kind,
    },
    FetchedCount {
        count: Option<NameCount>,
    },

    Hints {
        rows: Vec<Row>,
    },
    HintsStored {},
    /// The sender will drop these rows. Answered only by a node whose ring has this digest.
    Transfer {
        ring: u64,
        rows: Vec<Row>,
    },
    Transferred {},

    /// Asks for the children of these ranges. Without ranges it is a probe of `rollback`.
    ListHashes {
        ranges: Vec<Range>,
    },
    Hashes {
        hashes: Vec<RangeHash>,
    },
    /// Asks for the versions in these ascending leaves, from the key after `after`.
    ListKeys {
        leaves: Vec<Range>,
        after: Option<Bytes>,
    },
    Keys {
        keys: Vec<Version>,
        is_complete: bool,
    },
    ListClocks {
        keys: Vec<Bytes>,
    },
    /// For the first of those keys, in their order.
    Clocks {
        clocks: Vec<RowClock>,
    },
    Pull {
        keys: Vec<Bytes>,
    },
    /// The rows of the first `answered` keys, as far as they exist.
    Pulled {
        rows: Vec<Row>,
        answered: u32,
    },

    /// The three rounds that remove tombstones: see `reaper`.
    Watch {
        ring: u64,
        tombstones: Vec<Version>,
    },
    Watching {},
    Fence {
        ring: u64,
        floors: Vec<Floor>,
    },
    Fenced {
        clean: Vec<bool>,
    },
    Reap {
        tombstones: Vec<Version>,
    },
    /// Your message was dropped, because its generation is below this.
    Outdated {
        floor: u64,
    },

    Heartbeat {
        heartbeat: Heartbeat,
    },
    Checked {
        is_rolled_back: bool,
    },
}

/// What a node tells the others about itself, for `rollback` and `joining`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// Drawn when its journal was empty.
    pub journal: u64,
    /// The journal's last write when the process started.
    pub opened_at: u64,
    /// A write that is durable.
    pub written: u64,
    /// The digest of its ring.
    pub ring: u64,
    /// The partitions that it is joining.
    pub joining: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub key: Bytes,
    pub record: Record,
}

/// A key with the digest of its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub key: Bytes,
    pub digest: u64,
}

/// The default stands for no row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowClock {
    pub digest: u64,
    pub clock: VersionVector,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RangeHash {
    pub range: Range,
    pub hash: u64,
}

/// The lowest generation in which a member's messages may still carry values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    pub member: NodeId,
    pub generation: u64,
}

impl Message {
    /// Its kind, for traces and metrics.
    pub fn name(&self) -> &'static str {
        match self.body {
            Body::Fetch { .. } | Body::FetchPart { .. } => "Fetch",
            Body::Fetched { .. } | Body::FetchedPart { .. } => "Fetched",
            Body::Apply { .. } | Body::ApplyPart { .. } => "Apply",
            Body::Applied { .. } | Body::AppliedPart { .. } => "Applied",
            Body::FetchCount { .. } => "FetchCount",
            Body::FetchedCount { .. } => "FetchedCount",
            Body::Refused { .. } => "Refused",
            Body::Store { .. } | Body::StorePart { .. } => "Store",
            Body::Stored {} => "Stored",
            Body::Hints { .. } => "Hints",
            Body::HintsStored {} => "HintsStored",
            Body::Transfer { .. } => "Transfer",
            Body::Transferred {} => "Transferred",
            Body::ListHashes { .. } => "ListHashes",
            Body::Hashes { .. } => "Hashes",
            Body::ListKeys { .. } => "ListKeys",
            Body::Keys { .. } => "Keys",
            Body::ListClocks { .. } => "ListClocks",
            Body::Clocks { .. } => "Clocks",
            Body::Pull { .. } => "Pull",
            Body::Pulled { .. } => "Pulled",
            Body::Watch { .. } => "Watch",
            Body::Watching {} => "Watching",
            Body::Fence { .. } => "Fence",
            Body::Fenced { .. } => "Fenced",
            Body::Reap { .. } => "Reap",
            Body::Outdated { .. } => "Outdated",
            Body::StoredUncounted {} => "StoredUncounted",
            Body::Heartbeat { .. } => "Heartbeat",
            Body::Checked { .. } => "Checked",
        }
    }

    /// The keys that it lists, asks for or carries in a comparison of Merkle trees, for traces.
    pub fn repaired_keys(&self) -> Vec<&Bytes> {
        match &self.body {
            Body::Keys { keys, .. } => keys.iter().map(|version| &version.key).collect(),
            Body::Pull { keys } => keys.iter().collect(),
            Body::Pulled { rows, .. } => rows.iter().map(|row| &row.key).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether it serves no client's request, and so may queue behind messages that do.
    pub fn is_background(&self) -> bool {
        !matches!(
            self.body,
            Body::Fetch { .. }
                | Body::Fetched { .. }
                | Body::Apply { .. }
                | Body::Applied { .. }
                | Body::Refused { .. }
                | Body::Store { .. }
                | Body::Stored {}
                | Body::StoredUncounted {}
                | Body::FetchPart { .. }
                | Body::FetchedPart { .. }
                | Body::FetchCount { .. }
                | Body::FetchedCount { .. }
                | Body::ApplyPart { .. }
                | Body::AppliedPart { .. }
                | Body::StorePart { .. }
        )
    }

    /// Whether it belongs to Merkle-tree repair.
    pub fn is_repair(&self) -> bool {
        matches!(
            self.body,
            Body::ListHashes { .. }
                | Body::Hashes { .. }
                | Body::ListKeys { .. }
                | Body::Keys { .. }
                | Body::ListClocks { .. }
                | Body::Clocks { .. }
                | Body::Pull { .. }
                | Body::Pulled { .. }
        )
    }

    /// Whether handling it twice is harmless. For a request to apply an update it is not.
    pub fn is_idempotent(&self) -> bool {
        !matches!(self.body, Body::Apply { .. } | Body::ApplyPart { .. })
    }
}

impl Body {
    /// The records that it carries, with their keys.
    pub fn records(&self) -> impl Iterator<Item = (&Bytes, &Record)> {
        let (single, rows) = match self {
            Body::Fetched { key, record }
            | Body::Apply { key, seen: record, .. }
            | Body::Applied { key, record, .. }
            | Body::Store { key, record, .. } => (Some((key, record)), &[][..]),
            Body::FetchedPart { key, part }
            | Body::ApplyPart { key, seen: part, .. }
            | Body::AppliedPart { key, delta: part, .. }
            | Body::StorePart { key, part, .. } => (Some((key, &part.record)), &[][..]),
            Body::Hints { rows } | Body::Transfer { rows, .. } | Body::Pulled { rows, .. } => {
                (None, &rows[..])
            }
            _ => (None, &[][..]),
        };
        single.into_iter().chain(rows.iter().map(|row| (&row.key, &row.record)))
    }

    /// Whether its keys and records are within the limits.
    pub fn fits(&self) -> bool {
        let beside = match self {
            Body::Apply { update, .. } => update.size() + update.context().map_or(0, Bytes::len),
            Body::ApplyPart { update, seen, .. } => update.size() + seen.names_size(),
            Body::FetchedPart { part, .. }
            | Body::AppliedPart { delta: part, .. }
            | Body::StorePart { part, .. } => part.names_size(),
            _ => 0,
        };
        self.records().all(|(key, record)| {
            key.len() <= KEY_BYTES_MAX && record.size() + beside <= SENT_RECORD_BYTES_MAX
        })
    }
}

wire_fields! {
    Message { generation, exchange, body }
    Heartbeat { journal, opened_at, written, ring, joining }
    Row { key, record }
    Version { key, digest }
    RowClock { digest, clock }
    RangeHash { range, hash }
    Floor { member, generation }
}

types::wire_enum!(Body as "message" {
    0 => Fetch { key },
    1 => Fetched { key, record },
    2 => Apply { key, seen, update, hint_for },
    3 => Applied { key, record, changed },
    4 => Refused { error },
    5 => Store { key, record, hint_for },
    6 => Stored {},
    7 => Hints { rows },
    8 => HintsStored {},
    9 => Transfer { ring, rows },
    10 => Transferred {},
    11 => ListHashes { ranges },
    12 => Hashes { hashes },
    13 => ListKeys { leaves, after },
    14 => Keys { keys, is_complete },
    15 => Pull { keys },
    16 => Pulled { rows, answered },
    17 => Watch { ring, tombstones },
    18 => Watching {},
    19 => Fence { ring, floors },
    20 => Fenced { clean },
    21 => Reap { tombstones },
    22 => Outdated { floor },
    23 => StoredUncounted {},
    24 => Heartbeat { heartbeat },
    25 => Checked { is_rolled_back },
    26 => FetchPart { key, selection },
    27 => FetchedPart { key, part },
    28 => ApplyPart { key, seen, update, hint_for },
    29 => AppliedPart { key, delta, changed },
    30 => StorePart { key, part, hint_for },
    31 => ListClocks { keys },
    32 => Clocks { clocks },
    33 => FetchCount { key, kind },
    34 => FetchedCount { count },
});
