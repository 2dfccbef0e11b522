//! A few packed rows in one allocation. A search reads it from the start, and a change makes a new one.
//!
//! ```text
//!   block := rows:u8 bytes:u16 heap:u16 [counter:u16] row*        bytes and heap are those of its `Tally`, if it has several rows
//! ```

use std::cmp::Ordering;
use std::marker::PhantomData;
use std::ops::Range;

use triomphe::Arc;

use super::cell::{Buffer, Cell};
use super::size::Tally;
use super::visits;

pub(super) const ROWS_MAX: usize = 128;

/// Only a block with one row gets much longer.
pub(super) const BYTES_MAX: usize = 640;

const COUNTER_AT: usize = 5;

/// The columns after [`Layout::COLUMNS`] are [`Cell::UNUSED`].
pub(super) type Row<'a> = [Cell<'a>; 3];

/// What the rows of a table hold.
pub(super) trait Layout: Clone + 'static {
    const COLUMNS: usize;
    /// How many leading columns are the client's strings.
    const STRINGS: usize;
    /// Whether a block has room for a number of its owner's.
    const HAS_COUNTER: bool = false;

    /// In a sorted table, a row with a lower key comes first.
    fn key(row: Row<'_>) -> u64;
}

#[derive(Clone, Debug)]
pub(crate) struct Block<L>(Arc<[u8]>, PhantomData<L>);

#[inline]
pub(super) fn read_row<'a, L: Layout>(input: &mut &'a [u8]) -> Row<'a> {
    visits::count();
    let first = Cell::read(input);
    let second = if L::COLUMNS > 1 { Cell::read(input) } else { Cell::UNUSED };
    [first, second, if L::COLUMNS > 2 { Cell::read(input) } else { Cell::UNUSED }]
}

fn tally_of<L: Layout>(mut data: &[u8]) -> Tally {
    let mut tally = Tally { encoded: data.len() as u64, ..Tally::default() };
    while !data.is_empty() {
        tally.len += 1;
        read_row::<L>(&mut data)[..L::STRINGS].iter().for_each(|cell| tally.add_string(&cell.element()));
    }
    tally
}

#[expect(private_bounds, reason = "collections name the type, and only the store uses it")]
impl<L: Layout> Block<L> {
    const HEADER_LEN: usize = if L::HAS_COUNTER { COUNTER_AT + 2 } else { COUNTER_AT };

    pub(super) fn empty() -> Block<L> {
        Block::of(&[], Tally::default(), 0)
    }

    /// A block with the rows of `parts`, whose tally is `tally`.
    fn of(parts: &[&[u8]], tally: Tally, counter: u16) -> Block<L> {
        let mut bytes = Buffer::with_capacity(Self::HEADER_LEN + tally.encoded as usize);
        let [strings, heap, counter] = [tally.bytes as u16, tally.heap as u16, counter].map(u16::to_le_bytes);
        let header = [tally.len as u8, strings[0], strings[1], heap[0], heap[1], counter[0], counter[1]];
        bytes.extend_from_slice(&header[..Self::HEADER_LEN]);
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        Block(bytes[..].into(), PhantomData)
    }

    fn of_data(data: &[u8]) -> Block<L> {
        Block::of(&[data], tally_of::<L>(data), 0)
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.0[0].into()
    }

    /// The encoded rows.
    #[inline]
    pub(super) fn data(&self) -> &[u8] {
        &self.0[Self::HEADER_LEN..]
    }

    #[inline]
    pub(super) fn tally(&self) -> Tally {
        match self.len() {
            1 => tally_of::<L>(self.data()),
            len => Tally {
                len,
                bytes: self.number_at(1).into(),
                heap: self.number_at(3).into(),
                encoded: self.data().len() as u64,
            },
        }
    }

    pub(super) fn counter(&self) -> u16 {
        if L::HAS_COUNTER { self.number_at(COUNTER_AT) } else { 0 }
    }

    pub(super) fn set_counter(&mut self, counter: u16) {
        if self.counter() != counter {
            match Arc::get_mut(&mut self.0) {
                Some(bytes) => bytes[COUNTER_AT..Self::HEADER_LEN].copy_from_slice(&counter.to_le_bytes()),
                None => *self = Block::of(&[self.data()], self.tally(), counter),
            }
        }
    }

    #[inline]
    fn number_at(&self, at: usize) -> u16 {
        u16::from_le_bytes([self.0[at], self.0[at + 1]])
    }

    /// The encoded rows from `rank` on.
    #[inline]
    pub(super) fn data_from(&self, rank: usize) -> &[u8] {
        if rank == self.len() { &[] } else { skip::<L>(self.data(), rank) }
    }

    /// The row whose first cell is `name`, and its rank.
    #[inline]
    pub(super) fn find(&self, name: Cell<'_>) -> Option<(usize, Row<'_>)> {
        let (mut rest, mut rank) = (self.data(), 0);
        while !rest.is_empty() {
            let row = read_row::<L>(&mut rest);
            if row[0] == name {
                return Some((rank, row));
            }
            rank += 1;
        }
        None
    }

    /// The row that compares equal and its rank, or the rank at which it would be inserted.
    pub(super) fn search(&self, compare: impl Fn(Row<'_>) -> Ordering) -> Result<(usize, Row<'_>), usize> {
        let (data, mut starts) = (self.data(), [0_u16; ROWS_MAX]);
        let (mut rest, starts) = (data, &mut starts[..self.len()]);
        for start in starts.iter_mut() {
            *start = (data.len() - rest.len()) as u16;
            read_row::<L>(&mut rest);
        }
        let row_at = |start: u16| read_row::<L>(&mut &data[usize::from(start)..]);
        starts.binary_search_by(|start| compare(row_at(*start))).map(|rank| (rank, row_at(starts[rank])))
    }

    /// Puts `row`, if any, in the place of `ranks`. If the rows then need several blocks, it returns those after this one.
    pub(super) fn splice(&mut self, ranks: Range<usize>, row: Option<Row<'_>>) -> Vec<Block<L>> {
        let mut new = Buffer::new();
        if let Some(row) = row {
            row[..L::COLUMNS].iter().for_each(|cell| cell.write(&mut new));
        }
        let (data, from) = (self.data(), self.data_from(ranks.start));
        let after = skip::<L>(from, ranks.len());
        let (before, old) = (&data[..data.len() - from.len()], &from[..from.len() - after.len()]);
        let tally = self.tally() + tally_of::<L>(&new) - tally_of::<L>(old);
        if tally.len <= 1 || row.is_none() || fits(tally.len, tally.encoded as usize) {
            *self = Block::of(&[before, &new, after], tally, self.counter());
            return Vec::new();
        }
        // A collection that grows at an end keeps its blocks full.
        if ranks.is_empty() && after.is_empty() {
            return vec![Block::of_data(&new)];
        }
        if ranks.is_empty() && before.is_empty() {
            return vec![std::mem::replace(self, Block::of_data(&new))];
        }
        let mut blocks: Vec<Block<L>> = if new.len() > BYTES_MAX / 2 {
            [before, &new, after].into_iter().filter(|part| !part.is_empty()).map(Block::of_data).collect()
        } else {
            halves::<L>(&[before, &new, after].concat()).map(Block::of_data).into()
        };
        *self = blocks.remove(0);
        blocks
    }

    /// Removes the rows with these ranks, which must exist and ascend.
    pub(super) fn remove_each(&mut self, ranks: impl Iterator<Item = usize>) {
        let (mut rest, mut next, mut kept, mut tally) = (self.data(), 0, Buffer::new(), self.tally());
        for rank in ranks {
            let from = skip::<L>(rest, rank - next);
            kept.extend_from_slice(&rest[..rest.len() - from.len()]);
            (rest, next) = (skip::<L>(from, 1), rank + 1);
            tally = tally - tally_of::<L>(&from[..from.len() - rest.len()]);
        }
        *self = Block::of(&[&kept, rest], tally, self.counter());
    }

    /// One block with the rows of both, if one of them is small and they fit.
    #[inline]
    pub(super) fn merged(&self, next: &Block<L>) -> Option<Block<L>> {
        let (left, right) = (self.data(), next.data());
        let is_small = |block: &Block<L>| block.data().len() < BYTES_MAX / 4 && block.len() < ROWS_MAX / 4;
        // The margin keeps a block from being split and merged in turn.
        let fit = || fits((self.len() + next.len()) * 9 / 8, 0) && (is_small(self) || is_small(next));
        (fits(0, (left.len() + right.len()) * 9 / 8) && fit())
            .then(|| Block::of(&[left, right], self.tally() + next.tally(), 0))
    }
}

fn fits(rows: usize, bytes: usize) -> bool {
    rows <= ROWS_MAX && bytes <= BYTES_MAX
}

#[inline]
fn skip<L: Layout>(mut data: &[u8], mut rows: usize) -> &[u8] {
    while rows > 0 {
        read_row::<L>(&mut data);
        rows -= 1;
    }
    data
}

/// Splits two or more rows near the middle of their bytes.
fn halves<L: Layout>(data: &[u8]) -> [&[u8]; 2] {
    let mut upper = skip::<L>(data, 1);
    while upper.len() > data.len() / 2
        && let rest @ [_, ..] = skip::<L>(upper, 1)
    {
        upper = rest;
    }
    [&data[..data.len() - upper.len()], upper]
}
