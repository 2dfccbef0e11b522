//! Estimates of memory. They are replicated behaviour, so they depend on a value's content and never on its present form.

use std::ops::{Add, Sub};

use state_machine::{Feature, Version};

use super::blob::heap_size;
use super::block::{BYTES_MAX, ROWS_MAX};
use crate::legacy;

/// What a collection of one block takes besides its rows.
const BLOCK_SIZE: u64 = 28;

/// What the allocation of a block holds besides its rows.
const BLOCK_HEADER_SIZE: u64 = 14;

/// What a collection of several blocks takes besides them.
const TREE_SIZE: u64 = 96;

/// A block with its place in the tree.
const LEAF_SIZE: u64 = 64;

/// A page of the operating system.
const PAGE_BYTES: u64 = 4096;

/// The estimates of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// As if every element had a slot in a tree. It measures the work of reading the value, and memory in version 1.
    pub(crate) unpacked: u64,
    /// Memory in version 2, which packed only small collections.
    pub(crate) small_packed: u64,
    /// Memory in version 3.
    pub(crate) packed: u64,
    /// What later versions count besides `packed`. Most of it is lost to the allocator's size classes.
    pub(crate) slack: u64,
}

/// Sums over the rows of a collection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) len: usize,
    /// Of the strings as clients see them.
    pub(super) bytes: u64,
    /// The [`heap_size`] of those.
    pub(super) heap: u64,
    /// Of the packed rows.
    pub(super) encoded: u64,
}

impl Size {
    /// Of something that every version counts alike.
    pub(super) fn uniform(bytes: u64) -> Size {
        Size { unpacked: bytes, small_packed: bytes, packed: bytes, slack: 0 }
    }

    /// The estimate of memory that `version` uses.
    pub(crate) fn in_version(self, version: Version) -> u64 {
        if version.has(Feature::MemberEviction) {
            self.packed + self.slack
        } else if version.has(Feature::BoundedRedisWork) {
            self.packed
        } else if version.has(Feature::CompactCollections) {
            self.small_packed
        } else {
            self.unpacked
        }
    }
}

impl Tally {
    pub(super) fn add_string(&mut self, string: &[u8]) {
        self.bytes += string.len() as u64;
        self.heap += heap_size(string);
    }

    /// Earlier versions count `slot` bytes for each element in a tree, and `row` besides its strings when it is packed.
    #[inline]
    pub(super) fn size(self, slot: u64, row: u64) -> Size {
        let (unpacked, small_packed) =
            legacy::collection_sizes(self.len as u64, (self.bytes, self.heap), (slot, row));
        Size { unpacked, small_packed, packed: packed_size(self.len, self.encoded), slack: self.slack() }
    }

    #[inline]
    fn slack(self) -> u64 {
        if self.len <= 1 || (self.len <= ROWS_MAX && self.encoded <= BYTES_MAX as u64) {
            slack(BLOCK_HEADER_SIZE + self.encoded)
        } else if self.encoded > (self.len * BYTES_MAX / 4) as u64 {
            // Few such rows fit into a block, so there are more blocks than `packed_size` expects.
            self.encoded / 8
        } else {
            0
        }
    }
}

/// The memory of `len` rows with `encoded` bytes.
pub(super) fn packed_size(len: usize, encoded: u64) -> u64 {
    if len <= ROWS_MAX && encoded <= BYTES_MAX as u64 {
        return BLOCK_SIZE + encoded;
    }
    // Blocks are two thirds full on average, and the allocator rounds each one up.
    let blocks = (encoded / BYTES_MAX as u64).max((len / ROWS_MAX) as u64) * 3 / 2;
    TREE_SIZE + encoded + encoded / 16 + blocks.min(len as u64) * LEAF_SIZE
}

/// What the allocator sets aside for a request of `bytes`: it has four size classes for each doubling, and gives whole pages of the system
/// to a large one.
#[inline]
pub(super) fn reserved_size(bytes: u64) -> u64 {
    let step = match bytes {
        0..=128 => 16,
        129..=0x8_0000 => 1 << ((bytes - 1).ilog2() - 2),
        _ => PAGE_BYTES,
    };
    (bytes + step - 1) & !(step - 1)
}

/// The resident memory of an allocation of `bytes`. Of a large block, only the pages that are written become resident.
#[inline]
pub(super) fn allocation_size(bytes: u64) -> u64 {
    if bytes <= 16 * PAGE_BYTES { reserved_size(bytes) } else { bytes.next_multiple_of(PAGE_BYTES) }
}

/// What is lost of an allocation of `bytes`.
#[inline]
pub(super) fn slack(bytes: u64) -> u64 {
    allocation_size(bytes) - bytes
}

macro_rules! fieldwise {
    ($($kind:ident { $($field:ident),+ })+) => {$(
        impl Add for $kind {
            type Output = $kind;

            #[inline]
            fn add(self, other: $kind) -> $kind {
                $kind { $($field: self.$field + other.$field),+ }
            }
        }

        impl Sub for $kind {
            type Output = $kind;

            #[inline]
            fn sub(self, other: $kind) -> $kind {
                $kind { $($field: self.$field - other.$field),+ }
            }
        }
    )+};
}

fieldwise! {
    Size { unpacked, small_packed, packed, slack }
    Tally { len, bytes, heap, encoded }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_allocations_count_their_size_class_and_large_ones_their_pages() {
        const KIB: u64 = 1024;
        for (bytes, counted) in [
            (1, 16),
            (129, 160),
            (16 * KIB + 8, 20 * KIB),
            (64 * KIB, 64 * KIB),
            (64 * KIB + 8, 68 * KIB),
            (128 * KIB + 8, 132 * KIB),
            (1024 * KIB + 8, 1028 * KIB),
        ] {
            assert_eq!(allocation_size(bytes), counted, "{bytes}");
        }
        assert_eq!(reserved_size(128 * KIB + 8), 160 * KIB);
    }
}
