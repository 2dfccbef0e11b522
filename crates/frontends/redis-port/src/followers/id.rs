//! The 40 hexadecimal digits by which a follower names its stream. They also say which shards it has, so that it keeps those when leaders move.

use std::fmt;
use std::hash::Hasher;

use redis_machine::reshard::SlotSet;
use types::{Fingerprinter, Wire};

/// Of the fields that have 12 digits.
const WIDE_BITS: usize = 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplicationId {
    /// A digest of the keyspace's identity.
    keyspace: u32,
    /// A digest of the follower's slots.
    slots: u32,
    /// A bit for each of its shards, as far as there are bits.
    shards: u64,
    /// The low bits of its shard's stream id. With several shards, a random number.
    stream: u64,
}

fn digest(bytes: &[u8]) -> u32 {
    let mut hasher = Fingerprinter::default();
    hasher.write(bytes);
    hasher.finish() as u32
}

fn low_bits(stream: u64) -> u64 {
    stream & ((1 << WIDE_BITS) - 1)
}

impl ReplicationId {
    pub(super) fn new(keyspace: &[u8], shards: &[usize], slots: &SlotSet, stream: u64) -> ReplicationId {
        ReplicationId {
            keyspace: digest(keyspace),
            slots: digest(&slots.to_bytes()),
            shards: shards
                .iter()
                .filter(|shard| **shard < WIDE_BITS)
                .fold(0, |bits, shard| bits | 1 << shard),
            stream: low_bits(stream),
        }
    }

    /// `None` unless this keyspace gave it out. A server that has followed nobody shows an id of its own.
    pub(super) fn parse(text: &[u8], keyspace: &[u8]) -> Option<ReplicationId> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() == 40)?;
        let field = |start: usize, end: usize| u64::from_str_radix(text.get(start..end)?, 16).ok();
        let id = ReplicationId {
            keyspace: field(0, 8)? as u32,
            slots: field(8, 16)? as u32,
            shards: field(16, 28)?,
            stream: field(28, 40)?,
        };
        (id.keyspace == digest(keyspace)).then_some(id)
    }

    /// Those of its shards that it has bits for.
    pub(super) fn shards(self) -> Vec<usize> {
        (0..WIDE_BITS).filter(|shard| self.shards >> shard & 1 == 1).collect()
    }

    pub(super) fn has_slots(self, slots: &SlotSet) -> bool {
        self.slots == digest(&slots.to_bytes())
    }

    pub(super) fn has_stream(self, stream: u64) -> bool {
        self.stream == low_bits(stream)
    }
}

impl fmt::Display for ReplicationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:08x}{:012x}{:012x}", self.keyspace, self.slots, self.shards, self.stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_keyspace_reads_an_id_back() {
        let id = ReplicationId::new(b"jobs", &[0, 47, 48], &SlotSet::default(), u64::MAX);
        assert_eq!(ReplicationId::parse(id.to_string().as_bytes(), b"jobs"), Some(id));
        assert_eq!((id.shards(), id.has_stream(u64::MAX), id.has_stream(1)), (vec![0, 47], true, false));
        for text in [id.to_string(), "?".to_owned(), "é".repeat(20), "g".repeat(40)] {
            assert_eq!(ReplicationId::parse(text.as_bytes(), b"other"), None);
        }
    }
}
