//! Finds the current index of a timeline from its files.
//!
//! The index file is only a cache: each segment ends with a copy of the index. So a segment counts as soon as it is stored, and a
//! lost index is rebuilt from the newest segment.
//!
//! ```text
//!   writer 5  ───────────●───────▶   a second head, if it has cuts from after writer 6 began
//!   writer 6             ╰───────▶   the main head
//! ```
//!
//! **Invariant** (`NamedMeansStored`): a copy of the index counts only if the segments that were then on their way have all arrived.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::planted;

use super::{Bugs, FileName, Index, Listing, Piece, WriterId};

/// How many of a writer's segments are tried for a copy of the index. Those of cluster version 3 may have none.
const SEGMENTS_TRIED: usize = 64;
/// How many earlier writers are examined for a second head.
const WRITERS_EXAMINED: usize = 4;

/// The latest state that one writer has stored.
#[derive(Clone, Debug)]
pub struct Head {
    /// That writer.
    pub writer: WriterId,
    /// Its index.
    pub index: Arc<Index>,
    /// Whether the index file is damaged or lost, so that this comes from other files.
    pub is_rebuilt: bool,
}

/// What a writer sees of its timeline.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The id that the destination has in its marker file, if it has one.
    pub destination: Option<String>,
    /// The timeline's files.
    pub listing: Listing,
    /// From [`read_heads`].
    pub heads: Vec<Head>,
}

/// The main head of a timeline, and then any other. There are several only if two clusters have written to it, and none if nothing usable
/// is left.
///
/// `read` gives the index that an index file or a segment holds, or `None` if that is missing or damaged.
///
/// # Errors
/// Those of `read`.
pub fn read_heads<E>(
    listing: &Listing,
    bugs: Bugs,
    mut read: impl FnMut(&FileName) -> Result<Option<Index>, E>,
) -> Result<Vec<Head>, E> {
    let writers: BTreeSet<_> = listing.keys().filter_map(FileName::writer).collect();
    let mut writers = writers.into_iter().rev();
    let mut is_rebuilt = !listing.keys().any(|file| matches!(file, FileName::Index(_)));
    let main = loop {
        let Some(writer) = writers.next() else { return Ok(Vec::new()) };
        let Latest { index, has_damaged_file } = latest_index(listing, &writer, &mut read)?;
        is_rebuilt |= has_damaged_file;
        planted!(NeedsTheIndex in bugs => if is_rebuilt { return Ok(Vec::new()) });
        if let Some(index) = index {
            break Head { writer, index: Arc::new(index), is_rebuilt };
        }
    };
    let mut heads = vec![main];
    for writer in writers.take(WRITERS_EXAMINED) {
        let Latest { index, has_damaged_file } = latest_index(listing, &writer, &mut read)?;
        if let Some(index) = index.filter(|index| heads.iter().all(|head| has_gone_on(&writer, index, head)))
        {
            heads.push(Head { writer, index: Arc::new(index), is_rebuilt: has_damaged_file });
        }
    }
    Ok(heads)
}

struct Latest {
    index: Option<Index>,
    has_damaged_file: bool,
}

fn latest_index<E>(
    listing: &Listing,
    writer: &WriterId,
    read: &mut impl FnMut(&FileName) -> Result<Option<Index>, E>,
) -> Result<Latest, E> {
    let file = FileName::Index(writer.clone());
    let cached = if listing.contains_key(&file) { read(&file)? } else { None };
    let has_damaged_file = listing.contains_key(&file) && cached.is_none();
    let next_segment = cached.as_ref().map_or(0, |index| index.next_segment);
    let later = listing.keys().rev().filter_map(|file| match file {
        FileName::Log(piece) if piece.writer == *writer && piece.first == piece.last => Some(piece),
        _ => None,
    });
    for piece in later.take_while(|piece| piece.first >= next_segment).take(SEGMENTS_TRIED) {
        let has_arrived = |number| listing.contains_key(&Piece::segment(number, writer.clone()).file());
        if let Some(copy) = read(&piece.file())?
            && (copy.stored_segments.max(next_segment)..piece.first).all(has_arrived)
        {
            return Ok(Latest { index: Some(copy), has_damaged_file });
        }
    }
    Ok(Latest { index: cached, has_damaged_file })
}

/// Whether `writer` has taken cuts after its successor in `head` began. A deposed leader only finishes the uploads of earlier cuts.
fn has_gone_on(writer: &WriterId, index: &Index, head: &Head) -> bool {
    let successor = head.index.handovers.iter().find(|handover| handover.writer > *writer);
    successor.is_some_and(|successor| index.has_cuts_after(successor.from_ms, successor.wall_ms))
}

impl Index {
    /// Whether it has advanced beyond `end_ms`, with a cut that was taken after the wall-clock time `wall_ms`.
    pub(super) fn has_cuts_after(&self, end_ms: i64, wall_ms: i64) -> bool {
        self.end_ms > end_ms && self.wall_ms(self.end_ms) > wall_ms
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use super::*;
    use crate::archive::index::Handover;
    use crate::archive::testing::writer;

    type File = (FileName, Option<Index>);

    /// Writer 2 took over at the time 20, when its clock showed 30.
    fn index(generation: u32, next_segment: u64, end_ms: i64) -> Index {
        let handover = Handover { writer: writer(2), from_ms: 20, wall_ms: 30 };
        let handovers = Vec::from_iter((generation == 2).then_some(handover));
        Index { next_segment, end_ms, handovers, ..Index::default() }
    }

    fn cached(generation: u32, next_segment: u64, end_ms: i64) -> File {
        (FileName::Index(writer(generation)), Some(index(generation, next_segment, end_ms)))
    }

    fn segment(generation: u32, number: u64, stored_segments: u64, end_ms: i64) -> File {
        let copy = Index { stored_segments, ..index(generation, number + 1, end_ms) };
        (Piece::segment(number, writer(generation)).file(), Some(copy))
    }

    fn damaged((name, _): File) -> File {
        (name, None)
    }

    #[test]
    fn the_head_is_the_newest_index_whose_files_are_stored() {
        for (what, files, expected) in [
            ("no file", vec![], vec![]),
            ("an idle writer", vec![cached(1, 2, 25), segment(1, 1, 1, 20)], vec![(25, false)]),
            ("a segment ahead of the index", vec![cached(1, 1, 10), segment(1, 1, 1, 20)], vec![(20, false)]),
            (
                "a segment that overtook another",
                vec![cached(1, 1, 10), segment(1, 2, 1, 30)],
                vec![(10, false)],
            ),
            ("both", vec![cached(1, 1, 10), segment(1, 1, 1, 20), segment(1, 2, 1, 30)], vec![(30, false)]),
            ("a damaged index", vec![damaged(cached(1, 2, 25)), segment(1, 1, 1, 20)], vec![(20, true)]),
            ("no index", vec![segment(1, 0, 0, 10), damaged(segment(1, 1, 1, 20))], vec![(10, true)]),
            ("nothing usable", vec![damaged(cached(1, 2, 25)), damaged(segment(1, 1, 1, 20))], vec![]),
            ("a new writer's first segment", vec![cached(1, 2, 20), segment(2, 2, 2, 40)], vec![(40, false)]),
            (
                "a new writer's damaged index",
                vec![cached(1, 2, 20), damaged(cached(2, 2, 40))],
                vec![(20, true)],
            ),
            ("a deposed leader's last upload", vec![cached(1, 3, 29), cached(2, 3, 40)], vec![(40, false)]),
            ("two clusters", vec![cached(1, 3, 35), cached(2, 3, 40)], vec![(40, false), (35, false)]),
        ] {
            let files = BTreeMap::from_iter(files);
            let listing = files.keys().map(|file| (file.clone(), 1)).collect();
            let heads =
                read_heads(&listing, Bugs::default(), |file| Ok::<_, Infallible>(files[file].clone()));
            let found: Vec<_> =
                heads.unwrap().iter().map(|head| (head.index.end_ms, head.is_rebuilt)).collect();
            assert_eq!(found, expected, "{what}");
        }
    }
}
