//! The entries of a record: what one write added, under its dot.

use bytes::Bytes;
use types::{Reader, WallTime, Wire, WireError, wire_fields};

use crate::counter::{Sum, Total};
use crate::version::{Dot, VersionVector};

/// An upper bound of the wire form of a value or a member, without its byte strings.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 40;

/// What one write added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub dot: Dot,
    /// The writer's wall clock.
    pub timestamp: WallTime,
    pub item: Item,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Item {
    /// A value of the key, or of a field of a hash.
    Value { field: Option<Bytes>, bytes: Bytes },
    /// The sum of one replica id's increments of the key or of a field, from its dot number `since` on. Releases up to 0.7.0 wrote 0.
    Count { field: Option<Bytes>, total: Sum, since: u64 },
    /// A member of a set.
    Member { name: Bytes },
    /// A count that a write has removed: see `counter`.
    Reset { total: Total },
    /// When the key expires, or `None` for never: see `expiry`. `totals` are counts that it has seen, which may grow after it.
    Deadline { at: Option<WallTime>, seen: VersionVector, totals: Vec<Total> },
    /// A deadline that had passed when the key was written again. The entry's timestamp is that deadline.
    Lapsed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    String,
    Set,
    Hash,
}

impl Entry {
    /// The order of last-writer-wins. The dot breaks ties the same way on every replica.
    pub fn rank(&self) -> (WallTime, Dot) {
        (self.timestamp, self.dot)
    }

    /// The member or field that it belongs to.
    pub fn name(&self) -> Option<&Bytes> {
        match &self.item {
            Item::Value { field, .. } | Item::Count { field, .. } => field.as_ref(),
            Item::Member { name } => Some(name),
            Item::Reset { total } => total.field.as_ref(),
            Item::Deadline { .. } | Item::Lapsed => None,
        }
    }

    /// The type that it gives the key. Resets and deadlines have none, and make no key exist.
    pub fn kind(&self) -> Option<Kind> {
        match self.item {
            Item::Reset { .. } | Item::Deadline { .. } | Item::Lapsed => None,
            Item::Member { .. } => Some(Kind::Set),
            _ if self.name().is_some() => Some(Kind::Hash),
            _ => Some(Kind::String),
        }
    }

    pub fn is_data(&self) -> bool {
        self.kind().is_some()
    }

    /// Whether it is one of the values of a string.
    pub fn is_sibling(&self) -> bool {
        matches!(self.item, Item::Value { field: None, .. })
    }

    pub fn is_reset(&self) -> bool {
        matches!(self.item, Item::Reset { .. })
    }

    pub fn is_deadline(&self) -> bool {
        matches!(self.item, Item::Deadline { .. })
    }

    /// Whether it is a deadline other than "never".
    pub fn is_timed_deadline(&self) -> bool {
        matches!(self.item, Item::Deadline { at: Some(_), .. })
    }

    pub fn is_lapsed(&self) -> bool {
        matches!(self.item, Item::Lapsed)
    }

    /// An upper bound of the length of the wire form.
    pub fn size(&self) -> usize {
        let own = match &self.item {
            Item::Value { bytes, .. } => bytes.len(),
            Item::Member { .. } | Item::Lapsed => 0,
            Item::Count { total, since: 0, .. } if total.narrow().is_some() => 0,
            Item::Count { total, .. } => total.size(),
            Item::Reset { total } => 16 + total.sum.size(),
            Item::Deadline { seen, totals, .. } => {
                seen.size() + totals.iter().map(Total::size).sum::<usize>()
            }
        };
        ENTRY_OVERHEAD_BYTES + own + self.name().map_or(0, Bytes::len)
    }
}

wire_fields! { Entry { dot, timestamp, item } }

types::wire_enum!(Kind as "kind of a key" {
    0 => String,
    1 => Set,
    2 => Hash,
});

impl Wire for Item {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Item::Value { field, bytes } => {
                out.push(0);
                field.encode(out);
                bytes.encode(out);
            }
            Item::Count { field, total, since } => {
                let legacy_total = total.narrow().filter(|_| *since == 0);
                out.push(if legacy_total.is_some() { 1 } else { 3 });
                field.encode(out);
                if let Some(total) = legacy_total {
                    total.encode(out);
                } else {
                    total.encode(out);
                    since.encode(out);
                }
            }
            Item::Member { name } => {
                out.push(2);
                name.encode(out);
            }
            Item::Reset { total } => {
                out.push(4);
                total.encode(out);
            }
            Item::Deadline { at, seen, totals } => {
                out.push(5);
                at.encode(out);
                seen.encode(out);
                totals.encode(out);
            }
            Item::Lapsed => out.push(6),
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(match u8::decode(input)? {
            0 => Item::Value { field: Wire::decode(input)?, bytes: Wire::decode(input)? },
            1 => {
                Item::Count { field: Wire::decode(input)?, total: Sum(i64::decode(input)?.into()), since: 0 }
            }
            2 => Item::Member { name: Wire::decode(input)? },
            3 => match (Wire::decode(input)?, Sum::decode(input)?, u64::decode(input)?) {
                (_, total, 0) if total.narrow().is_some() => {
                    return Err(WireError::Range { what: "first dot of a count" });
                }
                (field, total, since) => Item::Count { field, total, since },
            },
            4 => Item::Reset { total: Wire::decode(input)? },
            5 => Item::Deadline {
                at: Wire::decode(input)?,
                seen: Wire::decode(input)?,
                totals: Wire::decode(input)?,
            },
            6 => Item::Lapsed,
            tag => return Err(WireError::Tag { what: "Item", tag }),
        })
    }
}
