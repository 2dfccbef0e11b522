//! Byte strings that are cheap to clone, and need no allocation when they are short.

use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use super::relocation::Walk;
use super::size::{allocation_size, slack};
use crate::slot::{SLOT_SHIFT, slot_of};

const BLOB_INLINE_MAX: usize = 22;
const NAME_INLINE_MAX: usize = 26;

/// A shorter HyperLogLog is counted too quickly to be worth the memory of a [`Growable`].
const CACHED_LEN_MIN: usize = 128;

/// A string value or an element of a collection.
#[derive(Clone, Debug)]
pub(crate) enum Blob {
    Inline(u8, [u8; BLOB_INLINE_MAX]),
    Shared(triomphe::Arc<[u8]>),
    /// Has been edited in place and may be again, or is a HyperLogLog.
    Growable(Arc<Growable>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Growable {
    bytes: Vec<u8>,
    /// What `PFCOUNT` has computed from these bytes. It is not part of the replicated state.
    cardinality: OnceLock<i64>,
}

impl Blob {
    pub(crate) fn new(bytes: &[u8]) -> Blob {
        match inline(bytes) {
            Some((len, array)) => Blob::Inline(len, array),
            None if bytes.len() >= CACHED_LEN_MIN && bytes.starts_with(b"HYLL") => {
                Blob::growable(bytes.to_vec())
            }
            None => Blob::Shared(bytes.into()),
        }
    }

    /// Takes over a buffer, with its spare capacity.
    pub(crate) fn growable(bytes: Vec<u8>) -> Blob {
        Blob::Growable(Arc::new(Growable { bytes, cardinality: OnceLock::new() }))
    }

    pub(crate) fn to_mut(&mut self) -> &mut Vec<u8> {
        match self {
            Blob::Growable(shared) => {
                let growable = Arc::make_mut(shared);
                growable.cardinality.take();
                &mut growable.bytes
            }
            _ => {
                *self = Blob::growable(self.to_vec());
                self.to_mut()
            }
        }
    }

    pub(super) fn relocate(&mut self, walk: &mut Walk<'_>) {
        match self {
            Blob::Inline(..) => {}
            Blob::Shared(bytes) => walk.bytes(bytes),
            Blob::Growable(shared) => walk.node(shared, 0).into_iter().for_each(|it| walk.vec(&mut it.bytes)),
        }
    }

    /// Where a HyperLogLog keeps its count until it changes.
    pub(crate) fn cardinality(&self) -> Option<&OnceLock<i64>> {
        if let Blob::Growable(growable) = self { Some(&growable.cardinality) } else { None }
    }
}

fn inline<const N: usize>(bytes: &[u8]) -> Option<(u8, [u8; N])> {
    let mut array = [0; N];
    array.get_mut(..bytes.len())?.copy_from_slice(bytes);
    Some((bytes.len() as u8, array))
}

impl Default for Blob {
    fn default() -> Blob {
        Blob::new(b"")
    }
}

impl AsRef<[u8]> for Blob {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Deref for Blob {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Blob::Inline(len, array) => &array[..usize::from(*len)],
            Blob::Shared(bytes) => bytes,
            Blob::Growable(growable) => &growable.bytes,
        }
    }
}

/// A key, field or member. Names sort by hash and then by bytes, so that a hash can serve as a `SCAN` cursor.
#[derive(Clone, Debug)]
pub(crate) enum Name {
    Inline { len: u8, bytes: [u8; NAME_INLINE_MAX], hash: u32 },
    Shared { hash: u32, bytes: Arc<[u8]> },
}

impl Name {
    pub(crate) fn new(bytes: &[u8]) -> Name {
        Name::with_hash(bytes, hash_of(bytes))
    }

    pub(super) fn with_hash(bytes: &[u8], hash: u32) -> Name {
        match inline(bytes) {
            Some((len, bytes)) => Name::Inline { len, bytes, hash },
            None => Name::Shared { hash, bytes: bytes.into() },
        }
    }

    pub(crate) fn hash(&self) -> u32 {
        let (Name::Inline { hash, .. } | Name::Shared { hash, .. }) = self;
        *hash
    }
}

impl Deref for Name {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Name::Inline { len, bytes, .. } => &bytes[..usize::from(*len)],
            Name::Shared { bytes, .. } => bytes,
        }
    }
}

impl Ord for Name {
    fn cmp(&self, other: &Name) -> Ordering {
        self.hash().cmp(&other.hash()).then_with(|| (**self).cmp(other))
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Name) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Name {
    fn eq(&self, other: &Name) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Name {}

/// Part of the replicated behaviour: it decides the order of `HSCAN` and `SMEMBERS`.
pub(super) fn hash_of(bytes: &[u8]) -> u32 {
    (murmur64(bytes, 0) >> 32) as u32
}

/// The hash by which a database sorts its keys. It begins with the slot, so that a reshard finds the keys of a slot together.
pub(crate) fn hash_of_key(key: &[u8]) -> u32 {
    (slot_of(key) as u32) << SLOT_SHIFT | hash_of(key) >> (u32::BITS - SLOT_SHIFT)
}

/// Austin Appleby's MurmurHash64A.
pub(crate) fn murmur64(bytes: &[u8], seed: u64) -> u64 {
    const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |word: u64| word ^ (word >> 47);
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER);
    let (words, tail) = bytes.as_chunks::<8>();
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(MULTIPLIER)).wrapping_mul(MULTIPLIER);
        hash = (hash ^ mixed).wrapping_mul(MULTIPLIER);
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ word).wrapping_mul(MULTIPLIER);
    }
    fold(fold(hash).wrapping_mul(MULTIPLIER))
}

/// The memory that a string is counted as taking outside of its slot in a tree.
pub(super) fn heap_size(bytes: &[u8]) -> u64 {
    const ALLOCATION_OVERHEAD: u64 = 24;
    if bytes.len() <= BLOB_INLINE_MAX { 0 } else { bytes.len() as u64 + ALLOCATION_OVERHEAD }
}

/// What the allocator adds to a string of its own, besides what [`heap_size`] counts.
pub(super) fn heap_slack(bytes: &[u8]) -> u64 {
    const COUNT_SIZE: u64 = 8;
    if bytes.len() <= BLOB_INLINE_MAX { 0 } else { slack(COUNT_SIZE + bytes.len() as u64) }
}

/// The memory that a [`Name`] takes outside of its slot.
pub(super) fn name_heap_size(bytes: &[u8]) -> u64 {
    const COUNTS_SIZE: u64 = 16;
    if bytes.len() <= NAME_INLINE_MAX { 0 } else { allocation_size(COUNTS_SIZE + bytes.len() as u64) }
}
