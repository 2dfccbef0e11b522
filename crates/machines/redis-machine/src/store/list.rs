//! Lists.

use std::ops::Range;

use super::block::{Layout, Row};
use super::cell::{Cell, Element};
use super::relocation::Walk;
use super::rows::{Additions, Rows, chunks, is_few};
use super::size::Size;

const SLOT_SIZE: u64 = 28;
const ROW_SIZE: u64 = 1;

/// Items need no sorting, so they are added in portions that stay in the processor's cache.
const PUSHED_LEN_MAX: usize = 2_048;

/// An end of a list (left, right) or of a sorted set (lowest, highest).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Front,
    Back,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct List(Rows<Items>);

/// The items in their order.
#[derive(Clone, Debug)]
struct Items;

impl Layout for Items {
    const COLUMNS: usize = 1;
    const STRINGS: usize = 1;

    fn key(_: Row<'_>) -> u64 {
        0
    }
}

fn row_of(item: &[u8]) -> Row<'_> {
    [Cell::of(item), Cell::UNUSED, Cell::UNUSED]
}

impl End {
    /// The ranks of up to `count` elements at this end of `len`.
    pub(crate) fn ranks(self, count: usize, len: usize) -> Range<usize> {
        if self == End::Front { 0..count.min(len) } else { len.saturating_sub(count)..len }
    }
}

impl List {
    pub(crate) fn len(&self) -> usize {
        self.0.table().len()
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        self.0.relocate(from, walk)
    }

    pub(super) fn size(&self) -> Size {
        self.0.table().tally().size(SLOT_SIZE, ROW_SIZE)
    }

    pub(crate) fn range(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Element<'_>> + ExactSizeIterator {
        self.0.table().range(ranks).map(|[item, ..]| item.element())
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Element<'_>> + ExactSizeIterator {
        self.range(0..self.len())
    }

    /// For each item in order, whether it is `item`.
    pub(crate) fn compare_each<'a>(
        &'a self,
        item: &'a [u8],
    ) -> impl DoubleEndedIterator<Item = bool> + ExactSizeIterator {
        let wanted = Cell::of(item);
        self.0.table().range(0..self.len()).map(move |[other, ..]| other == wanted)
    }

    pub(crate) fn insert(&mut self, index: usize, item: &[u8]) {
        self.0.insert(index, row_of(item));
    }

    /// Replaces the item at `index`, which must exist.
    pub(crate) fn set(&mut self, index: usize, item: &[u8]) {
        self.0.replace(index, row_of(item));
    }

    /// Removes the items with these ranks, which must exist.
    pub(crate) fn remove(&mut self, ranks: Range<usize>) {
        self.0.remove(ranks);
    }

    /// As [`push`](List::push) for each item in turn.
    pub(crate) fn push_all<N: AsRef<[u8]>>(&mut self, end: End, mut items: impl Iterator<Item = N>) {
        if is_few(&items) {
            return items.for_each(|item| self.push(end, item.as_ref()));
        }
        loop {
            let portion = items.by_ref().take(PUSHED_LEN_MAX);
            let Some(mut chunk) = chunks(portion, |item| item.as_ref().len()).next() else { return };
            if end == End::Front {
                chunk.reverse();
            }
            let (rank, mut additions) = (if end == End::Front { 0 } else { self.len() }, Additions::new());
            chunk.iter().for_each(|item| additions.insert(rank, row_of(item.as_ref())));
            self.0.add(&additions);
        }
    }

    pub(crate) fn push(&mut self, end: End, item: &[u8]) {
        self.insert(if end == End::Front { 0 } else { self.len() }, item);
    }
}
