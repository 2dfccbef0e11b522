//! A segment: the cuts and the entries of all groups from one upload. Its header says where each block of entries is.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::Wire;

use super::Piece;
use super::index::Place;

/// A reader holds a few blocks at a time.
const BLOCK_BYTES: usize = 2 << 20;

/// About what a cut and each of its positions take in a header.
const CUT_BYTES: usize = 16;
const POSITION_BYTES: usize = 21;

/// What a segment says about itself.
#[derive(Clone, Debug, Default)]
pub struct Header {
    /// No cut in this segment or an earlier one is later, and every cut in a later segment is.
    pub time_ms: i64,
    /// Ascending. Each is covered by this segment and the earlier ones.
    pub cuts: Vec<StoredCut>,
    /// In the order of their frames.
    pub blocks: Vec<Block>,
}

/// One moment of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredCut {
    /// The timeline's time.
    pub time_ms: i64,
    /// The encoded catalog of keyspaces. In a file it is empty if the cut before it has the same.
    pub catalog: Bytes,
    /// Ascending by group.
    pub positions: Vec<Position>,
}

/// Where one group stands in a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Its last entry.
    pub place: Place,
    /// Whether the group was not part of the cut, so that this is only the last that is known of it.
    pub is_stale: bool,
}

/// Consecutive entries of one group, in one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The first of them.
    pub first: Place,
    /// How many there are.
    pub count: u64,
    /// The frame's size.
    pub bytes: u64,
}

/// A block, and where it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockAt {
    /// Its file.
    pub piece: Piece,
    /// Its position in that file's header.
    pub number: usize,
    /// What the header says of it.
    pub block: Block,
}

types::wire_fields! {
    Header { time_ms, cuts, blocks }
    StoredCut { time_ms, catalog, positions }
    Position { place, is_stale }
    Block { first, count, bytes }
}

/// The contents of a segment, in memory.
#[derive(Clone, Debug, Default)]
pub struct Segment {
    /// As [`Header::time_ms`].
    pub time_ms: i64,
    /// Ascending.
    pub cuts: Vec<StoredCut>,
    /// Each block's first place, and its records as the log stores them.
    pub blocks: Vec<(Place, Vec<Bytes>)>,
    /// For each group, the position and the size of its last block.
    last_blocks: BTreeMap<u64, (usize, usize)>,
    bytes: usize,
}

impl Segment {
    /// Adds consecutive records. They join the group's last block if they follow it and it has room.
    pub fn append(&mut self, first: Place, records: Vec<Bytes>) {
        for (slot, record) in (first.slot..).zip(records) {
            let place = Place { slot, ..first };
            let open = self.last_blocks.get(&place.group).copied().filter(|(position, bytes)| {
                let (start, records) = &self.blocks[*position];
                *bytes < BLOCK_BYTES && Place { slot: start.slot + records.len() as u64, ..*start } == place
            });
            let (position, bytes) = open.unwrap_or_else(|| {
                self.blocks.push((place, Vec::new()));
                (self.blocks.len() - 1, 0)
            });
            self.last_blocks.insert(place.group, (position, bytes + record.len()));
            self.bytes += record.len();
            self.blocks[position].1.push(record);
        }
    }

    /// Adds a cut that is later than the others.
    pub fn add_cut(&mut self, cut: StoredCut) {
        let is_new_catalog = self.cuts.last().is_none_or(|last| last.catalog != cut.catalog);
        self.bytes += CUT_BYTES + POSITION_BYTES * cut.positions.len();
        self.bytes += if is_new_catalog { cut.catalog.len() } else { 0 };
        self.cuts.push(cut);
    }

    /// Adds all of the segment that follows this one.
    pub fn merge(&mut self, next: Segment) {
        self.time_ms = next.time_ms;
        next.cuts.into_iter().for_each(|cut| self.add_cut(cut));
        next.blocks.into_iter().for_each(|(first, records)| self.append(first, records));
    }

    /// About its size before compression; 0 if it is empty.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Its header, given the size of each block's frame.
    pub fn header(&self, frame_sizes: impl IntoIterator<Item = u64>) -> Header {
        let block = |((first, records), bytes): (&(Place, Vec<Bytes>), u64)| Block {
            first: *first,
            count: records.len() as u64,
            bytes,
        };
        let blocks = self.blocks.iter().zip(frame_sizes).map(block).collect();
        Header { time_ms: self.time_ms, cuts: self.cuts.clone(), blocks }
    }
}

impl Header {
    /// The payload of its frame.
    pub fn to_payload(mut self) -> Bytes {
        let mut previous = Bytes::new();
        for cut in &mut self.cuts {
            if std::mem::replace(&mut previous, cut.catalog.clone()) == cut.catalog {
                cut.catalog.clear();
            }
        }
        self.to_bytes()
    }

    /// Reads that payload, and gives every cut its catalog.
    pub fn from_payload(payload: Bytes) -> Option<Header> {
        let mut header = Header::from_bytes(payload).ok()?;
        let mut previous = Bytes::new();
        for cut in &mut header.cuts {
            if cut.catalog.is_empty() {
                cut.catalog = previous;
            }
            previous = cut.catalog.clone();
        }
        Some(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(time_ms: i64, catalog: &'static str, blocks: &[(u64, u32, u64)]) -> Segment {
        let mut segment = Segment { time_ms, ..Segment::default() };
        segment.add_cut(StoredCut { time_ms, catalog: catalog.into(), positions: Vec::new() });
        for &(group, lineage, slot) in blocks {
            segment.append(Place { group, lineage, slot }, vec![Bytes::from("a"); 2]);
        }
        segment
    }

    #[test]
    fn a_merge_joins_only_the_blocks_that_follow_each_other() {
        let mut merged = segment(1, "c", &[(0, 0, 1), (1, 0, 1), (2, 0, 1)]);
        merged.merge(segment(2, "c", &[(0, 0, 3), (1, 1, 3), (2, 0, 9)]));
        let blocks = merged.header([0; 5]).blocks;
        let shapes: Vec<_> = blocks.iter().map(|it| (it.first.group, it.first.slot, it.count)).collect();
        assert_eq!(shapes, [(0, 1, 4), (1, 1, 2), (2, 1, 2), (1, 3, 2), (2, 9, 2)]);
        assert_eq!((merged.time_ms, merged.cuts.len()), (2, 2));
    }

    #[test]
    fn a_catalog_is_stored_once_for_as_long_as_it_stays() {
        let mut merged = segment(1, "first", &[]);
        [segment(2, "first", &[]), segment(3, "other", &[])].into_iter().for_each(|it| merged.merge(it));
        let payload = merged.header([]).to_payload();
        assert_eq!(payload.windows(5).filter(|bytes| bytes == b"first").count(), 1);
        assert_eq!(Header::from_payload(payload).unwrap().cuts, merged.cuts);
    }
}
