//! Finds the cut for a time or an event, and the files from which each group's state at that cut is rebuilt.
//!
//! Invariants:
//! - `NoGuessedMoment`: a cut is given for a time only if no lost file could hold a later one before that time.
//! - `RoutesAreComplete`: a route has a base, and every entry from there to its slot.
//! - `DamageStaysLocal`: a file that cannot be read costs only the moments that need it.

mod moment;
mod nearest;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use types::assert_invariant;

pub use self::moment::{Moment, When};
pub use self::nearest::Nearest;
use super::index::{Base, Event, Place};
use super::{Block, BlockAt, Bugs, FileName, Header, Index, Label, Piece};

/// The files of one timeline. A file that is missing or damaged is an answer, and not an error.
pub trait Files {
    /// The store does not answer.
    type Error;

    /// A piece's header; `None` if it cannot be read.
    ///
    /// # Errors
    /// The store does not answer; likewise below.
    fn header(&mut self, piece: &Piece) -> Result<Option<Arc<Header>>, Self::Error>;

    /// The blocks of each piece's header; `None` for one that cannot be read.
    fn blocks(&mut self, pieces: &[Piece]) -> Result<Vec<Option<Vec<Block>>>, Self::Error>;

    /// Reads all that a route needs, and returns the first part that is damaged.
    fn check(&mut self, route: &Route) -> Result<Result<(), Damaged>, Self::Error>;
}

/// A part of a timeline that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damaged {
    /// A base, or a piece without a readable header.
    File(FileName),
    /// One block of a piece, by its position in the header.
    Block(Piece, usize),
}

/// How one group's state is rebuilt.
#[derive(Clone, Debug)]
pub struct Route {
    /// Where it ends.
    pub place: Place,
    /// What it begins with.
    pub base: Base,
    /// In order. The first may begin before the entry after the base, and the last may go on after `place`.
    pub blocks: Vec<BlockAt>,
}

/// Why a timeline does not give a moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Its first bases are not written.
    NoMoment,
    /// The time is before its start or after its end.
    OutsideWindow,
    /// The clock was set back, and has shown the time so many times.
    Repeated(usize),
    /// It has no such event.
    NoSuchEvent,
    /// The keyspace was deleted with this event, and an empty one has its name now. Either could be meant.
    Namesake(Event),
    /// A file that the moment at this time of the timeline needs is damaged. [`Reader::damaged`] has what was found.
    Damaged(i64),
}

/// Reads one timeline, and remembers the damage that it has met.
#[derive(Clone, Debug)]
pub struct Reader {
    index: Arc<Index>,
    until_ms: i64,
    damaged: BTreeSet<Damaged>,
    bugs: Bugs,
}

impl Reader {
    /// `until_ms` is that of the [`Choice`](super::Choice).
    pub fn new(index: Arc<Index>, until_ms: i64, bugs: Bugs) -> Reader {
        Reader { index, until_ms, damaged: BTreeSet::new(), bugs }
    }

    /// What it has found to be damaged.
    pub fn damaged(&self) -> &BTreeSet<Damaged> {
        &self.damaged
    }

    /// Rebuilds a group's state at `place` with `replay`. If that meets damage, it tries an earlier base. `None` if no route is left.
    ///
    /// No segment after `last_segment` is read.
    ///
    /// # Errors
    /// Those of `files` and `replay`.
    pub fn rebuild<F: Files, T>(
        &mut self,
        files: &mut F,
        place: Place,
        last_segment: u64,
        mut replay: impl FnMut(&mut F, &Route) -> Result<Result<T, Damaged>, F::Error>,
    ) -> Result<Option<T>, F::Error> {
        while let Some(route) = self.route(files, place, last_segment)? {
            match replay(files, &route)? {
                Ok(state) => return Ok(Some(state)),
                Err(part) => {
                    assert_invariant!(
                        !self.damaged.contains(&part),
                        DamageStaysLocal,
                        "a route has {part:?}"
                    );
                    self.damaged.insert(part);
                }
            }
        }
        Ok(None)
    }

    /// The route from `base` as far as its entries can be read, but no further than `last_slot`.
    ///
    /// # Errors
    /// Those of `files`.
    pub fn route_from<F: Files>(
        &mut self,
        files: &mut F,
        group: u64,
        base: &Base,
        last_slot: u64,
        last_segment: u64,
    ) -> Result<Route, F::Error> {
        let place = Place { group, lineage: base.lineage, slot: base.slot };
        let mut route = Route { place, base: base.clone(), blocks: Vec::new() };
        let pieces = self.index.pieces(base.segment..last_segment.saturating_add(1));
        for pieces in pieces.chunks(HEADERS_AT_ONCE) {
            if route.place.slot >= last_slot {
                break;
            }
            for (piece, blocks) in pieces.iter().zip(files.blocks(pieces)?) {
                self.damaged.extend(blocks.is_none().then(|| Damaged::File(piece.file())));
                for (number, block) in blocks.into_iter().flatten().enumerate() {
                    if !self.extend(&mut route, BlockAt { piece: piece.clone(), number, block }, last_slot) {
                        return Ok(route);
                    }
                }
            }
        }
        Ok(route)
    }

    /// Returns `false` if entries before this block are missing, or the block is damaged.
    fn extend(&self, route: &mut Route, at: BlockAt, last_slot: u64) -> bool {
        let Block { first, count, .. } = at.block;
        let (reached, end) = (route.place, first.slot.saturating_add(count).saturating_sub(1));
        if (first.group, first.lineage) != (reached.group, reached.lineage)
            || end.min(last_slot) <= reached.slot
        {
            return true;
        }
        if first.slot > reached.slot + 1
            || self.damaged.contains(&Damaged::Block(at.piece.clone(), at.number))
        {
            return false;
        }
        route.place.slot = end.min(last_slot);
        route.blocks.push(at);
        true
    }

    /// An earlier base needs all entries that a later one does, so only the newest that is not damaged is tried.
    fn route<F: Files>(
        &mut self,
        files: &mut F,
        place: Place,
        last_segment: u64,
    ) -> Result<Option<Route>, F::Error> {
        let Some(base) = self.usable_base(place).cloned() else { return Ok(None) };
        let route = self.route_from(files, place.group, &base, place.slot, last_segment)?;
        let mut next = route.base.slot + 1;
        for BlockAt { block, .. } in &route.blocks {
            assert_invariant!(block.first.slot <= next, RoutesAreComplete, "slot {next} is missing");
            next = block.first.slot.saturating_add(block.count);
        }
        Ok((route.place == place).then_some(route))
    }

    fn usable_base(&self, place: Place) -> Option<&Base> {
        let is_sound = |base: &Base| {
            base.file
                .as_ref()
                .is_none_or(|it| !self.damaged.contains(&Damaged::File(FileName::Base(it.name.clone()))))
        };
        let bases = &self.index.streams.get(&place.group)?.bases;
        let usable =
            bases.iter().filter(|it| it.lineage == place.lineage && it.slot <= place.slot && is_sound(it));
        usable.max_by_key(|base| base.slot)
    }

    fn header<F: Files>(&mut self, files: &mut F, piece: &Piece) -> Result<Option<Arc<Header>>, F::Error> {
        let header = files.header(piece)?;
        self.damaged.extend(header.is_none().then(|| Damaged::File(piece.file())));
        Ok(header)
    }

    fn label(&self, time_ms: i64) -> Label {
        self.index.label(time_ms)
    }
}

/// A store reads so many headers side by side.
const HEADERS_AT_ONCE: usize = 64;
