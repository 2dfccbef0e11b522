//! Redis Cluster's hash slots, and their division among a keyspace's shards.

use std::ops::Range;

use crc::{CRC_16_XMODEM, Crc, Table};

/// The number of slots.
pub const SLOTS: usize = 16_384;

/// The hash of a key, and so a cursor of `SCAN`, has the slot above this many bits.
pub const SLOT_SHIFT: u32 = u32::BITS - SLOTS.ilog2();

static CRC: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);

/// What a front-end takes a shard of a Redis Cluster to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardPosition {
    /// Its number, from 0.
    pub index: u16,
    /// How many there are.
    pub count: u16,
    /// That of the front-end's [`Layout`](crate::reshard::Layout).
    pub epoch: u32,
}

types::wire_fields! { ShardPosition { index, count, epoch } }

impl ShardPosition {
    /// For reading whatever a shard holds, without regard to the others.
    pub const SOLE: ShardPosition = ShardPosition { index: 0, count: 1, epoch: 0 };

    /// Whether the shard has `key`, if the keyspace has never been resharded.
    pub(crate) fn holds(self, key: &[u8]) -> bool {
        slot_of(key) * usize::from(self.count) / SLOTS == usize::from(self.index)
    }
}

/// A key's slot: the CRC-16 (XMODEM) of the key, or of the text in its first `{…}` if that is not empty.
pub fn slot_of(key: &[u8]) -> usize {
    let after_brace = memchr::memchr(b'{', key).map(|open| &key[open + 1..]);
    let tag = after_brace.and_then(|rest| Some(&rest[..rest.iter().position(|byte| *byte == b'}')?]));
    usize::from(CRC.checksum(tag.filter(|tag| !tag.is_empty()).unwrap_or(key))) % SLOTS
}

/// The slots of a shard of a new keyspace: an equal, contiguous part.
pub(crate) fn slots_of_shard(shard: usize, shards: usize) -> Range<usize> {
    (shard * SLOTS).div_ceil(shards)..((shard + 1) * SLOTS).div_ceil(shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        assert_eq!(slot_of(b"123456789"), 12_739);
        assert_eq!(slot_of(b"a{123456789}b{c}"), 12_739);
        assert_ne!(slot_of(b"{}123456789"), slot_of(b""));
        for key in (0..1_000).map(|number: u32| number.to_le_bytes()) {
            let position = |index| ShardPosition { index, count: 7, epoch: 0 };
            let has_slot = |index: u16| slots_of_shard(index.into(), 7).contains(&slot_of(&key));
            assert!((0..7).all(|index| position(index).holds(&key) == has_slot(index)));
        }
    }
}
