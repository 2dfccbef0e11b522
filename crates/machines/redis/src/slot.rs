//! Redis Cluster's hash slots, and their division among a keyspace's shards.

use std::ops::Range;

/// The number of slots.
pub const SLOTS: usize = 16_384;

/// The CRC-16 (XMODEM) of each byte when 0 to 3 zero bytes follow it.
static CRC_TABLES: [[u16; 256]; 4] = {
    let mut tables = [[0; 256]; 4];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = ((byte as u16) << 8, 0);
        while bit < 32 {
            crc = (crc << 1) ^ ((crc >> 15) * 0x1021);
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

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
    let (words, tail) = tag.filter(|tag| !tag.is_empty()).unwrap_or(key).as_chunks();
    let of = |zeros: usize, byte: u8| CRC_TABLES[zeros][usize::from(byte)];
    let crc = words.iter().fold(0_u16, |crc, [a, b, c, d]| {
        of(3, (crc >> 8) as u8 ^ a) ^ of(2, crc as u8 ^ b) ^ of(1, *c) ^ of(0, *d)
    });
    let crc = tail.iter().fold(crc, |crc, byte| (crc << 8) ^ of(0, (crc >> 8) as u8 ^ byte));
    usize::from(crc) % SLOTS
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
