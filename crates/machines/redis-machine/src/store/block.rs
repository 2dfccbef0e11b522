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
use super::relocation::Walk;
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
    /// Whether [`key`](Layout::key) hashes the row, which costs more than reading it.
    const HASHES_KEY: bool = false;

    /// In a sorted table, a row with a lower key comes first.
    fn key(row: Row<'_>) -> u64;
}

#[derive(Clone, Debug)]
pub(crate) struct Block<L>(Arc<[u8]>, PhantomData<L>);

/// Encoded rows, and their place in a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Splice {
    /// They come before the row that has this rank.
    pub(super) rank: usize,
    /// Whether that row is removed.
    pub(super) replaces: bool,
    /// Where they begin in their buffer.
    pub(super) start: usize,
    pub(super) tally: Tally,
}

#[inline]
pub(super) fn read_row<'a, L: Layout>(input: &mut &'a [u8]) -> Row<'a> {
    visits::count();
    let first = Cell::read(input);
    let second = if L::COLUMNS > 1 { Cell::read(input) } else { Cell::UNUSED };
    [first, second, if L::COLUMNS > 2 { Cell::read(input) } else { Cell::UNUSED }]
}

#[inline]
pub(super) fn write_row<L: Layout>(row: Row<'_>, out: &mut Buffer) -> Tally {
    let start = out.len();
    row[..L::COLUMNS].iter().for_each(|cell| cell.write(out));
    tally_of_row::<L>(row, out.len() - start)
}

#[inline]
fn tally_of_row<L: Layout>(row: Row<'_>, encoded: usize) -> Tally {
    let mut tally = Tally { len: 1, encoded: encoded as u64, ..Tally::default() };
    for cell in &row[..L::STRINGS] {
        match *cell {
            Cell::Bytes(bytes) => tally.add_string(bytes),
            // The text of a number is too short to count as an allocation.
            Cell::Number(number) => {
                let digits = number.unsigned_abs().checked_ilog10().unwrap_or(0) + 1;
                tally.bytes += u64::from(digits) + u64::from(number < 0);
            }
        }
    }
    tally
}

/// Reads one row.
#[inline]
fn take_tally<L: Layout>(data: &mut &[u8]) -> Tally {
    let before = data.len();
    let row = read_row::<L>(data);
    tally_of_row::<L>(row, before - data.len())
}

fn tally_of<L: Layout>(mut data: &[u8]) -> Tally {
    let mut tally = Tally::default();
    while !data.is_empty() {
        tally = tally + take_tally::<L>(&mut data);
    }
    tally
}

#[expect(private_bounds, reason = "collections name the type, and only the store uses it")]
impl<L: Layout> Block<L> {
    const HEADER_LEN: usize = if L::HAS_COUNTER { COUNTER_AT + 2 } else { COUNTER_AT };

    pub(super) fn empty() -> Block<L> {
        Block::of(&[], Tally::default(), 0)
    }

    pub(super) fn relocate(&mut self, walk: &mut Walk<'_>) {
        walk.bytes(&mut self.0);
    }

    /// A block with the rows of `parts`, whose tally is `tally`.
    fn of(parts: &[&[u8]], tally: Tally, counter: u16) -> Block<L> {
        let mut bytes = Buffer::with_capacity(Self::HEADER_LEN + tally.encoded as usize);
        let [strings, heap, counter] = [tally.bytes as u16, tally.heap as u16, counter].map(u16::to_le_bytes);
        let header = [tally.len as u8, strings[0], strings[1], heap[0], heap[1], counter[0], counter[1]];
        bytes.extend_from_slice_copy(&header[..Self::HEADER_LEN]);
        parts.iter().for_each(|part| bytes.extend_from_slice_copy(part));
        Block(bytes[..].into(), PhantomData)
    }

    fn of_data(data: &[u8]) -> Block<L> {
        Block::of(&[data], tally_of::<L>(data), 0)
    }

    /// Cuts `len` encoded rows into few blocks of about one size.
    fn cut(mut data: &[u8], len: usize) -> Vec<Block<L>> {
        let count = data.len().div_ceil(BYTES_MAX).max(len.div_ceil(ROWS_MAX));
        let (bytes_aim, len_aim) = (data.len().div_ceil(count), len.div_ceil(count));
        let (mut blocks, mut tally, mut rest) = (Vec::with_capacity(count), Tally::default(), data);
        while !rest.is_empty() {
            let row = take_tally::<L>(&mut rest);
            let bytes = tally.encoded as usize;
            let has_enough = bytes >= bytes_aim && tally.len >= len_aim;
            if tally.len > 0 && (has_enough || !fits(tally.len + 1, bytes + row.encoded as usize)) {
                blocks.push(Block::of(&[&data[..bytes]], tally, 0));
                (data, tally) = (&data[bytes..], Tally::default());
            }
            tally = tally + row;
        }
        blocks.push(Block::of(&[data], tally, 0));
        blocks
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
        if L::HASHES_KEY {
            return self.bisect(compare);
        }
        let mut rest = self.data();
        for rank in 0..self.len() {
            let row = read_row::<L>(&mut rest);
            match compare(row) {
                Ordering::Less => {}
                Ordering::Equal => return Ok((rank, row)),
                Ordering::Greater => return Err(rank),
            }
        }
        Err(self.len())
    }

    /// As [`search`](Block::search). It reads all rows, and compares few.
    fn bisect(&self, compare: impl Fn(Row<'_>) -> Ordering) -> Result<(usize, Row<'_>), usize> {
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
        let added = row.map_or_else(Tally::default, |row| write_row::<L>(row, &mut new));
        let (data, from) = (self.data(), self.data_from(ranks.start));
        let after = skip::<L>(from, ranks.len());
        let (before, old) = (&data[..data.len() - from.len()], &from[..from.len() - after.len()]);
        let tally = self.tally() + added - tally_of::<L>(old);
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

    /// As [`splice`](Block::splice), for several places in ascending order, whose rows are in `data`. Its first row has the rank `first`.
    pub(super) fn splice_each(&mut self, first: usize, splices: &[Splice], data: &[u8]) -> Vec<Block<L>> {
        let rows_of = |splice: &Splice| &data[splice.start..][..splice.tally.encoded as usize];
        // A collection that grows at an end keeps its blocks full.
        if let [only @ Splice { replaces: false, rank, tally, .. }] = splices
            && (*rank == first || *rank == first + self.len())
            && !fits(self.len() + tally.len, self.data().len() + tally.encoded as usize)
        {
            let mut blocks = Block::cut(rows_of(only), tally.len);
            if *rank == first {
                let old = std::mem::replace(self, blocks.remove(0));
                blocks.extend((old.len() > 0).then_some(old));
            }
            return blocks;
        }
        let (mut rest, mut next, mut new, mut tally) = (self.data(), first, Buffer::new(), self.tally());
        for splice in splices {
            let from =
                if splice.rank == first + self.len() { &[] } else { skip::<L>(rest, splice.rank - next) };
            new.extend_from_slice_copy(&rest[..rest.len() - from.len()]);
            new.extend_from_slice_copy(rows_of(splice));
            (rest, next, tally) = (from, splice.rank, tally + splice.tally);
            if splice.replaces {
                (next, tally) = (next + 1, tally - take_tally::<L>(&mut rest));
            }
        }
        if fits(tally.len, tally.encoded as usize) {
            *self = Block::of(&[&new, rest], tally, self.counter());
            return Vec::new();
        }
        new.extend_from_slice_copy(rest);
        let mut blocks = Block::cut(&new, tally.len);
        *self = blocks.remove(0);
        blocks
    }

    /// Removes the rows with these ranks, which must exist and ascend.
    pub(super) fn remove_each(&mut self, ranks: impl Iterator<Item = usize>) {
        let (mut rest, mut next, mut kept, mut tally) = (self.data(), 0, Buffer::new(), self.tally());
        for rank in ranks {
            let from = skip::<L>(rest, rank - next);
            kept.extend_from_slice_copy(&rest[..rest.len() - from.len()]);
            (rest, next) = (from, rank + 1);
            tally = tally - take_tally::<L>(&mut rest);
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
