//! The names of a leaf's keys, in order, in one buffer.

use super::leaf::LEAF_MAX;
use crate::store::blob::Blob;
use crate::store::relocation::Walk;

/// The length that stands for a key in `long`.
const LONG: u8 = u8::MAX;

#[derive(Clone, Debug)]
pub(super) struct Keys {
    lens: [u8; LEAF_MAX],
    bytes: Vec<u8>,
    /// A copy of the leaf shares these.
    long: Vec<Blob>,
}

impl Keys {
    /// Has room for exactly `keys`.
    pub(super) fn with_room_for<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Keys {
        let bytes = keys.map(<[u8]>::len).filter(|len| *len < LONG.into()).sum();
        Keys { lens: [0; LEAF_MAX], bytes: Vec::with_capacity(bytes), long: Vec::new() }
    }

    #[inline]
    pub(super) fn at(&self, rank: usize) -> &[u8] {
        let (offset, long) = self.place(rank);
        match self.lens[rank] {
            LONG => &self.long[long],
            len => &self.bytes[offset..][..len.into()],
        }
    }

    /// As [`at`](Keys::at), without copying a long key.
    pub(super) fn blob_at(&self, rank: usize) -> Blob {
        if self.lens[rank] == LONG { self.long[self.place(rank).1].clone() } else { Blob::new(self.at(rank)) }
    }

    /// `blob` makes the stored form of a long key.
    pub(super) fn insert(&mut self, rank: usize, key: &[u8], blob: impl FnOnce() -> Blob) {
        let (offset, long) = self.place(rank);
        self.lens.copy_within(rank..LEAF_MAX - 1, rank + 1);
        self.lens[rank] = u8::try_from(key.len()).unwrap_or(LONG);
        if self.lens[rank] == LONG {
            return self.long.insert(long, blob());
        }
        let end = self.bytes.len();
        if self.bytes.capacity() < end + key.len() {
            // Doubling would waste a quarter on average.
            self.bytes.reserve_exact(key.len() + end / 8);
        }
        self.bytes.extend_from_slice(key);
        self.bytes.copy_within(offset..end, offset + key.len());
        self.bytes[offset..][..key.len()].copy_from_slice(key);
    }

    pub(super) fn remove(&mut self, rank: usize) {
        let (offset, long) = self.place(rank);
        match self.lens[rank] {
            LONG => drop(self.long.remove(long)),
            len => drop(self.bytes.drain(offset..offset + usize::from(len))),
        }
        self.lens.copy_within(rank + 1.., rank);
        if self.bytes.len() < self.bytes.capacity() / 2 {
            self.bytes = self.bytes.to_vec();
        }
    }

    pub(super) fn relocate(&mut self, walk: &mut Walk<'_>) {
        walk.vec(&mut self.bytes);
        walk.vec(&mut self.long);
        self.long.iter_mut().for_each(|key| key.relocate(walk));
    }

    /// Reads from its own cache lines. The result means nothing.
    #[inline]
    pub(super) fn touch(&self) -> usize {
        usize::from(self.lens[0]) ^ self.bytes.len()
    }

    /// Where the key at `rank` begins in `bytes`, and how many long keys come before it.
    #[inline]
    fn place(&self, rank: usize) -> (usize, usize) {
        let before = &self.lens[..rank];
        let long = if self.long.is_empty() { 0 } else { before.iter().filter(|len| **len == LONG).count() };
        let total = before.iter().fold(0_u16, |sum, len| sum.wrapping_add((*len).into()));
        (usize::from(total) - long * usize::from(LONG), long)
    }
}
