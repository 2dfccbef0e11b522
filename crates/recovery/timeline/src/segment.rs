//! A segment: the cuts and the entries of all groups from one interval.
//!
//! ```text
//!   segment := frame(Header)  frame(records)*          the header says where each block of records is
//! ```

use bytes::Bytes;
use types::Wire;

use crate::frame::Frames;
use crate::index::Place;

/// The first frame of a segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Header {
    /// The time of the last cut in this segment or an earlier one.
    pub(crate) time_ms: i64,
    /// Ascending. Each is covered by this segment and the earlier ones.
    pub(crate) cuts: Vec<StoredCut>,
    pub(crate) blocks: Vec<Block>,
}

/// One moment of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredCut {
    pub(crate) time_ms: i64,
    /// The encoded catalog. On disk it is empty if the cut before it in the segment has the same.
    pub(crate) catalog: Bytes,
    pub(crate) positions: Vec<Position>,
}

/// Where one group stands in a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) place: Place,
    /// Whether the group was not part of the cut, so that this is only the last that is known of it.
    pub(crate) is_stale: bool,
}

/// Consecutive entries of one group, in one frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Block {
    pub(crate) first: Place,
    pub(crate) count: u64,
    /// The frame's size. The frames follow the header in the order of their blocks.
    pub(crate) bytes: u64,
}

types::wire_fields! {
    Header { time_ms, cuts, blocks }
    StoredCut { time_ms, catalog, positions }
    Position { place, is_stale }
    Block { first, count, bytes }
}

/// A segment that has not been encoded yet.
#[derive(Debug, Default)]
pub struct Draft {
    pub(crate) name: String,
    pub(crate) time_ms: i64,
    pub(crate) cuts: Vec<StoredCut>,
    pub(crate) blocks: Vec<(Place, Vec<Bytes>)>,
}

impl Draft {
    /// The bytes of its file.
    pub(crate) fn encode(&self, frames: &Frames) -> Bytes {
        let mut header = Header { time_ms: self.time_ms, cuts: self.cuts.clone(), blocks: Vec::new() };
        for (cut, before) in header.cuts.iter_mut().skip(1).zip(&self.cuts) {
            if cut.catalog == before.catalog {
                cut.catalog.clear();
            }
        }
        let mut body = Vec::new();
        for ((first, records), number) in self.blocks.iter().zip(1..) {
            let frame = frames.seal(number, &records.to_bytes());
            header.blocks.push(Block {
                first: *first,
                count: records.len() as u64,
                bytes: frame.len() as u64,
            });
            body.extend_from_slice(&frame);
        }
        [frames.seal(0, &header.to_bytes()), body].concat().into()
    }
}

impl Header {
    /// Reads a header's payload, and gives every cut its catalog.
    pub(crate) fn read(payload: Bytes) -> Option<Header> {
        let (mut header, mut catalog) = (Header::from_bytes(payload).ok()?, Bytes::new());
        for cut in &mut header.cuts {
            if cut.catalog.is_empty() {
                cut.catalog = catalog;
            }
            catalog = cut.catalog.clone();
        }
        Some(header)
    }
}
