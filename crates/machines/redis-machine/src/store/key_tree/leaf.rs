//! A leaf of the key tree: unsorted slots, a sorted index of two bytes for each, and the keys' names.
//!
//! The slots come in chunks of one size. An array that grows would leave a hole in each of the allocator's size classes.

use super::keys::Keys;
use crate::store::blob::Blob;
use crate::store::entry::Entry;
use crate::store::relocation::Walk;

/// A leaf is split when it has this many keys.
pub(super) const LEAF_MAX: usize = 56;

/// Random keys never make such a run.
const ORDERED_RUN: usize = 8;

const CHUNK_LEN: usize = 4;
const SLOT_BITS: u32 = 6;
const SLOT_MASK: u16 = (1 << SLOT_BITS) - 1;

/// An unused place of the index. It sorts after every tag.
const UNUSED: u16 = u16::MAX;
const TAG_MAX: u32 = (UNUSED >> SLOT_BITS) as u32 - 1;

pub(super) type Pair = (Blob, Entry);

// With its reference counts, a leaf is six cache lines.
const _: () = assert!(size_of::<Option<Entry>>() <= 40 && size_of::<Leaf>() <= 368);

#[derive(Clone, Debug)]
pub(super) struct Leaf {
    /// For each key, in order: its [tag](Self::tag_of), and in the low bits its slot.
    index: [u16; LEAF_MAX],
    /// The first `len` slots are in use.
    chunks: [Option<Box<[Option<Entry>; CHUNK_LEN]>>; LEAF_MAX / CHUNK_LEN],
    keys: Keys,
    len: usize,
    /// The hash whose tag is 0.
    base: u32,
    /// Tags for each 2³² hashes.
    scale: u32,
}

impl Leaf {
    /// `pairs` must be sorted.
    pub(super) fn of(pairs: Vec<Pair>) -> Leaf {
        let low = pairs.first().map_or(0, |(_, entry)| entry.key_hash);
        let high = pairs.last().map_or(u32::MAX, |(_, entry)| entry.key_hash);
        let margin = (high - low) / 16;
        let base = low.saturating_sub(margin);
        let span = u64::from(high.saturating_add(margin) - base) + 1;
        let scale = u32::try_from((u64::from(TAG_MAX) << 32) / span).unwrap_or(u32::MAX);
        let keys = Keys::with_room_for(pairs.iter().map(|(key, _)| &**key));
        let mut leaf =
            Leaf { index: [UNUSED; LEAF_MAX], chunks: Default::default(), keys, len: 0, base, scale };
        for (key, entry) in pairs {
            leaf.keys.insert(leaf.len, &key, || key.clone());
            leaf.insert_entry(leaf.len, entry);
        }
        leaf
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The rank of a key, or the rank at which it would be inserted.
    #[inline]
    pub(super) fn search(&self, hash: u32, key: &[u8]) -> Result<usize, usize> {
        let tag = self.tag_of(hash);
        let mut rank = self.count_below(tag);
        while self.has_tag(rank, tag) {
            match self.entry(rank).key_hash.cmp(&hash).then_with(|| self.keys.at(rank).cmp(key)) {
                std::cmp::Ordering::Less => rank += 1,
                std::cmp::Ordering::Equal => return Ok(rank),
                std::cmp::Ordering::Greater => break,
            }
        }
        Err(rank)
    }

    #[inline]
    pub(super) fn at(&self, rank: usize) -> (&[u8], &Entry) {
        (self.keys.at(rank), self.entry(rank))
    }

    #[inline]
    pub(super) fn entry(&self, rank: usize) -> &Entry {
        self.slot(self.slot_of(rank)).as_ref().expect("the index names used slots")
    }

    #[inline]
    pub(super) fn entry_mut(&mut self, rank: usize) -> &mut Entry {
        self.slot_mut(self.slot_of(rank)).as_mut().expect("the index names used slots")
    }

    pub(super) fn insert(&mut self, rank: usize, key: &[u8], entry: Entry) {
        self.keys.insert(rank, key, || Blob::new(key));
        self.insert_entry(rank, entry);
    }

    fn insert_entry(&mut self, rank: usize, entry: Entry) {
        self.index.copy_within(rank..self.len, rank + 1);
        self.index[rank] = self.tag_of(entry.key_hash) | self.len as u16;
        *self.slot_mut(self.len) = Some(entry);
        self.len += 1;
    }

    /// The last slot moves into the gap.
    pub(super) fn remove(&mut self, rank: usize) -> Entry {
        let (gap, last) = (self.slot_of(rank), self.len - 1);
        self.index.copy_within(rank + 1..self.len, rank);
        (self.index[last], self.len) = (UNUSED, last);
        self.keys.remove(rank);
        let mut entry = self.slot_mut(last).take();
        if let Some(moved) = (0..last).find(|rank| self.slot_of(*rank) == last) {
            self.index[moved] = (self.index[moved] & !SLOT_MASK) | gap as u16;
            std::mem::swap(self.slot_mut(gap), &mut entry);
        }
        if last.is_multiple_of(CHUNK_LEN) {
            self.chunks[last / CHUNK_LEN] = None;
        }
        entry.expect("the index names used slots")
    }

    /// Whether its highest keys were the last to come, and came in order.
    pub(super) fn is_filled_in_order(&self) -> bool {
        (self.len.saturating_sub(ORDERED_RUN)..self.len).all(|rank| self.slot_of(rank) == rank)
    }

    /// Empties it, and returns the keys in order.
    pub(super) fn take_all(&mut self) -> Vec<Pair> {
        let mut pairs = Vec::with_capacity(self.len);
        pairs.extend(
            (0..self.len).filter_map(|rank| {
                Some((self.keys.blob_at(rank), self.slot_mut(self.slot_of(rank)).take()?))
            }),
        );
        *self = Leaf::of(Vec::new());
        pairs
    }

    /// If it stops within a value, it returns the rank of that key, and leaves the place in [`Walk::element`].
    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        if from == 0 {
            self.chunks.iter_mut().flatten().for_each(|chunk| walk.boxed(chunk));
            self.keys.relocate(walk);
        }
        (from..self.len).find(|rank| {
            if *rank > from && walk.should_stop() {
                return true;
            }
            let element = std::mem::take(&mut walk.element);
            self.entry_mut(*rank).value.relocate(element, walk).map(|next| walk.element = next).is_some()
        })
    }

    /// Reads from each of its cache lines. The result means nothing.
    #[inline]
    pub(super) fn touch(&self) -> usize {
        usize::from(self.index[8] ^ self.index[40])
            ^ usize::from(self.chunks[0].is_some() ^ self.chunks[8].is_some())
            ^ self.keys.touch()
    }

    /// The slot that a key with this hash probably has, or would get, and the key in it. Neither is read.
    #[inline]
    pub(super) fn likely_slot(&self, hash: u32) -> (&Option<Entry>, &[u8]) {
        let tag = self.tag_of(hash);
        let rank = self.count_below(tag);
        if self.has_tag(rank, tag) {
            (self.slot(self.slot_of(rank)), self.keys.at(rank))
        } else {
            (self.slot(self.len), &[])
        }
    }

    /// A hash's place in the range that the leaf had when it was made. A higher hash never has a lower tag.
    #[inline]
    fn tag_of(&self, hash: u32) -> u16 {
        let tag = (u64::from(hash.saturating_sub(self.base)) * u64::from(self.scale)) >> 32;
        (tag.min(TAG_MAX.into()) as u16) << SLOT_BITS
    }

    #[inline]
    fn has_tag(&self, rank: usize, tag: u16) -> bool {
        self.index[rank] & !SLOT_MASK == tag
    }

    #[inline]
    fn count_below(&self, tag: u16) -> usize {
        self.index.iter().map(|other| u16::from(*other < tag)).fold(0, u16::wrapping_add).into()
    }

    #[inline]
    fn slot_of(&self, rank: usize) -> usize {
        (self.index[rank] & SLOT_MASK).into()
    }

    #[inline]
    fn slot(&self, slot: usize) -> &Option<Entry> {
        self.chunks[slot / CHUNK_LEN].as_ref().map_or(&None, |chunk| &chunk[slot % CHUNK_LEN])
    }

    #[inline]
    fn slot_mut(&mut self, slot: usize) -> &mut Option<Entry> {
        &mut self.chunks[slot / CHUNK_LEN].get_or_insert_default()[slot % CHUNK_LEN]
    }
}
