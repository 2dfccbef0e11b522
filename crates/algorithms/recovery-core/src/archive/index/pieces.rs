//! Which file holds a segment, and which files to merge.
//!
//! Sixteen small segments become one file of level 1, sixteen of those one of level 2, and so on up to a size. So a restore's requests
//! follow the size of its data, and grow only with the logarithm of the archive's age.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Index;
use crate::archive::{Piece, WriterId};

/// How many files are merged into one.
const FAN_IN: usize = 16;
/// Larger segments are worth a request each, and are left as they are.
const SMALL_SEGMENT_BYTES: u64 = 128 << 10;
/// A merge holds its result in memory.
const MERGED_BYTES_MAX: u64 = 8 << 20;
/// Files of this level are merged no further. Retention deletes whole files, so they must not span too long a time.
const LAST_LEVEL: u8 = 3;

/// Consecutive segments of one writer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// The first of them.
    pub first: u64,
    /// The end of their names.
    pub writer: WriterId,
}

/// A file that has taken the place of several segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merged {
    /// The file.
    pub piece: Piece,
    /// How often its contents were merged.
    pub level: u8,
    /// Its uncompressed size.
    pub bytes: u64,
}

/// Files to be merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// Consecutive and ascending.
    pub sources: Vec<Piece>,
    /// The result.
    pub into: Merged,
}

impl Index {
    /// The files that hold those of these segments that are kept, ascending.
    pub fn pieces(&self, segments: Range<u64>) -> Vec<Piece> {
        let (mut number, end) = (segments.start.max(self.first_segment), segments.end.min(self.next_segment));
        let mut pieces = Vec::new();
        while number < end
            && let Some(piece) = self.piece(number)
        {
            number = piece.last.saturating_add(1);
            pieces.push(piece);
        }
        pieces
    }

    fn piece(&self, number: u64) -> Option<Piece> {
        let merged = self.merged.get(self.merged.partition_point(|merged| merged.piece.last < number));
        if let Some(merged) = merged.filter(|merged| merged.piece.first <= number) {
            return Some(merged.piece.clone());
        }
        let run = self.runs.iter().rfind(|run| run.first <= number)?;
        Some(Piece::segment(number, run.writer.clone()))
    }

    /// Gives the next number to a segment of `writer` with `bytes` before compression.
    pub(in crate::archive) fn add_segment(&mut self, writer: &WriterId, bytes: u64) -> Piece {
        if self.runs.last().is_none_or(|run| run.writer != *writer) {
            self.runs.push(Run { first: self.next_segment, writer: writer.clone() });
        }
        self.next_segment += 1;
        self.unmerged.push(bytes);
        while self.unmerged.get(..FAN_IN).is_some_and(|first| {
            first.iter().sum::<u64>() > FAN_IN as u64 * SMALL_SEGMENT_BYTES
                || self.unmerged.len() > FAN_IN * FAN_IN
        }) {
            self.unmerged.remove(0);
        }
        Piece::segment(self.next_segment - 1, writer.clone())
    }

    /// The next files that `writer` should merge. The newest stored segment stays, since a lost index is rebuilt from it.
    pub(in crate::archive) fn next_merge(&self, writer: &WriterId) -> Option<Merge> {
        let first = self.first_unmerged();
        if self.unmerged.len() > FAN_IN && first + (FAN_IN as u64) < self.stored_segments {
            let bytes = self.unmerged[..FAN_IN].iter().sum();
            return Merge::of(self.pieces(first..first + FAN_IN as u64), writer, 1, bytes);
        }
        let are_peers = |left: &Merged, right: &Merged| {
            left.level == right.level && left.piece.last + 1 == right.piece.first
        };
        self.merged.chunk_by(are_peers).filter(|peers| peers[0].level < LAST_LEVEL).find_map(|peers| {
            let (mut count, mut bytes) = (0, 0);
            while count < peers.len().min(FAN_IN) && bytes + peers[count].bytes <= MERGED_BYTES_MAX {
                bytes += peers[count].bytes;
                count += 1;
            }
            let sources = peers[..count].iter().map(|merged| merged.piece.clone()).collect();
            let is_full = count == FAN_IN || count < peers.len();
            Merge::of(sources, writer, peers[0].level + 1, bytes).filter(|_| is_full)
        })
    }

    /// Puts the stored result of a merge in the place of its sources.
    pub(in crate::archive) fn add_merged(&mut self, merged: Merged) {
        let Piece { first, last, .. } = merged.piece;
        self.forget_unmerged(last + 1);
        self.merged.retain(|other| !(first..=last).contains(&other.piece.first));
        if last >= self.first_segment {
            self.merged.insert(self.merged.partition_point(|other| other.piece.first < first), merged);
        }
    }

    /// Keeps the sources of a merge out of any other, because one of them is damaged.
    pub(in crate::archive) fn abandon_merge(&mut self, merge: &Merge) {
        self.forget_unmerged(merge.into.piece.last + 1);
        for merged in self.merged.iter_mut().filter(|merged| merge.sources.contains(&merged.piece)) {
            merged.level = LAST_LEVEL;
        }
    }

    /// No segment below `number` will be merged.
    pub(super) fn forget_unmerged(&mut self, number: u64) {
        let count = number.saturating_sub(self.first_unmerged()) as usize;
        self.unmerged.drain(..count.min(self.unmerged.len()));
    }

    fn first_unmerged(&self) -> u64 {
        self.next_segment.saturating_sub(self.unmerged.len() as u64)
    }
}

impl Merge {
    fn of(sources: Vec<Piece>, writer: &WriterId, level: u8, bytes: u64) -> Option<Merge> {
        let [first, .., last] = &sources[..] else { return None };
        let piece = Piece { first: first.first, last: last.last, writer: writer.clone() };
        let level = if bytes > MERGED_BYTES_MAX / 2 { LAST_LEVEL } else { level };
        Some(Merge { sources, into: Merged { piece, level, bytes } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds segments of `bytes` each, and merges whenever that is due. Returns the number of files.
    fn files_after(segments: u64, bytes: u64) -> usize {
        let (mut index, writer) = (Index::default(), WriterId::after(None, 0));
        for _ in 0..segments {
            index.add_segment(&writer, bytes);
            index.stored_segments = index.next_segment;
            while let Some(merge) = index.next_merge(&writer) {
                assert!(
                    merge.into.bytes <= MERGED_BYTES_MAX && merge.into.piece.last + 1 < index.next_segment
                );
                index.add_merged(merge.into);
            }
        }
        let pieces = index.pieces(0..segments);
        assert!(pieces.windows(2).all(|pair| pair[0].last + 1 == pair[1].first));
        assert_eq!((pieces[0].first, pieces[pieces.len() - 1].last), (0, segments - 1));
        pieces.len()
    }

    #[test]
    fn the_number_of_files_follows_the_data_and_not_the_age() {
        for (segments, bytes, files) in [
            (16, 100, 16),
            (17, 100, 2),
            (178, 100, 13),
            (4097, 100, 2),
            (1025, SMALL_SEGMENT_BYTES, 20),
            (100, SMALL_SEGMENT_BYTES + 1, 100),
        ] {
            assert_eq!(files_after(segments, bytes), files, "{segments} segments of {bytes} bytes");
        }
    }

    #[test]
    fn a_damaged_source_does_not_stop_later_merges() {
        let (mut index, writer) = (Index::default(), WriterId::after(None, 0));
        (0..40).for_each(|_| _ = index.add_segment(&writer, 100));
        assert_eq!(index.next_merge(&writer), None, "no segment is stored yet");
        index.stored_segments = 40;
        index.abandon_merge(&index.next_merge(&writer).unwrap());
        assert_eq!(index.next_merge(&writer).unwrap().into.piece, Piece { first: 16, last: 31, writer });
    }
}
