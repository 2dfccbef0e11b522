//! The elements of a collection: a copy-on-write B+ tree of [blocks](Block), with lookup by rank or, if it is sorted, by key.
//!
//! A small collection is a single block. A range of rows is removed by dropping whole subtrees.

mod add;
mod batch;

use std::cmp::Ordering;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

pub(super) use self::add::Additions;
pub(super) use self::batch::{BATCH_LEN_MIN, Wanted, by_hash, is_few, rank_of};
pub(crate) use self::batch::{CHUNK_LEN_MAX, chunks, is_full_chunk};
use super::block::{Block, Layout, Row, read_row};
use super::relocation::Walk;
use super::size::Tally;

const FANOUT_MAX: usize = 48;

#[derive(Clone, Debug)]
pub(crate) enum Rows<L> {
    Leaf(Block<L>),
    Branch(Arc<Branch<L>>),
}

/// Borrowed rows.
#[derive(Debug)]
pub(super) enum Table<'a, L> {
    Leaf(&'a Block<L>),
    Branch(&'a Branch<L>),
}

#[derive(Clone, Debug)]
pub(crate) struct Branch<L> {
    tally: Tally,
    /// None is empty.
    children: Vec<Child<L>>,
}

#[derive(Clone, Debug)]
struct Child<L> {
    /// Of its first row.
    key: u64,
    len: usize,
    rows: Rows<L>,
}

impl<L> Clone for Table<'_, L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<L> Copy for Table<'_, L> {}

impl<L: Layout> Default for Rows<L> {
    fn default() -> Self {
        Rows::Leaf(Block::empty())
    }
}

impl<L: Layout> Rows<L> {
    #[inline]
    pub(super) fn table(&self) -> Table<'_, L> {
        match self {
            Rows::Leaf(block) => Table::Leaf(block),
            Rows::Branch(branch) => Table::Branch(branch),
        }
    }

    pub(super) fn insert(&mut self, rank: usize, row: Row<'_>) {
        self.edit(rank..rank, Some(row));
    }

    /// Replaces the row at `rank`, which must exist.
    pub(super) fn replace(&mut self, rank: usize, row: Row<'_>) {
        self.edit(rank..rank + 1, Some(row));
    }

    /// Removes the rows with these ranks, which must exist.
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        if ranks.len() == self.table().len() {
            *self = Rows::default();
        } else if !ranks.is_empty() {
            self.edit(ranks, None);
        }
    }

    /// As [`remove`](Rows::remove), and returns those rows. It reads only the blocks at the ends of the range.
    pub(super) fn take(&mut self, ranks: Range<usize>) -> Rows<L> {
        let mut taken = self.clone();
        taken.remove(ranks.end..self.table().len());
        taken.remove(0..ranks.start);
        self.remove(ranks);
        taken
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        match self {
            Rows::Leaf(block) => {
                if from == 0 {
                    block.relocate(walk);
                }
                None
            }
            Rows::Branch(branch) => {
                let children = &mut walk.node(branch, from)?.children;
                walk.children(
                    children,
                    from,
                    |child| child.len,
                    |child, from, walk| child.rows.relocate(from, walk),
                )
            }
        }
    }

    fn edit(&mut self, ranks: Range<usize>, row: Option<Row<'_>>) {
        let later = self.splice(ranks, row);
        if !later.is_empty() {
            *self = Rows::branch([vec![Child::of(self.clone())], later].concat());
        }
        self.collapse();
    }

    /// Replaces a root that has one child by that child.
    fn collapse(&mut self) {
        while let Rows::Branch(branch) = self
            && let [only] = branch.children.as_slice()
        {
            *self = only.rows.clone();
        }
    }

    fn branch(children: Vec<Child<L>>) -> Rows<L> {
        Rows::Branch(Arc::new(Branch { tally: sum(&children), children }))
    }

    /// Leaves at least one row. Returns the nodes that follow this one, if it was split.
    fn splice(&mut self, ranks: Range<usize>, row: Option<Row<'_>>) -> Vec<Child<L>> {
        let Branch { tally, children } = match self {
            Rows::Leaf(block) => {
                return block.splice(ranks, row).into_iter().map(|it| Child::of(Rows::Leaf(it))).collect();
            }
            Rows::Branch(branch) => Arc::make_mut(branch),
        };
        let (first, mut start) = locate(children, ranks.start);
        let (mut at, mut left) = (first, ranks.len());
        loop {
            let child = &mut children[at];
            let count = left.min(child.len - start);
            *tally = *tally - child.rows.table().tally();
            if count == child.len && row.is_none() {
                children.remove(at);
            } else {
                let later = child.rows.splice(start..start + count, row);
                let remaining = child.rows.table().tally();
                (child.len, *tally, at) = (remaining.len, *tally + remaining, at + 1);
                if start == 0 {
                    child.key = child.rows.table().first_key();
                }
                children.reserve_exact(later.len());
                for sibling in later {
                    *tally = *tally + sibling.rows.table().tally();
                    children.insert(at, sibling);
                    at += 1;
                }
            }
            (left, start) = (left - count, 0);
            if left == 0 {
                break;
            }
        }
        if row.is_none() || at > first + 1 {
            merge_small(children, first.saturating_sub(1)..at);
        }
        if children.len() <= FANOUT_MAX {
            return Vec::new();
        }
        let upper = Rows::branch(children.split_off(children.len() / 2));
        children.shrink_to_fit();
        *tally = *tally - upper.table().tally();
        vec![Child::of(upper)]
    }
}

impl<L: Layout> Child<L> {
    fn of(rows: Rows<L>) -> Child<L> {
        Child { key: rows.table().first_key(), len: rows.table().len(), rows }
    }
}

fn sum<L: Layout>(children: &[Child<L>]) -> Tally {
    children.iter().fold(Tally::default(), |sum, child| sum + child.rows.table().tally())
}

/// The child that holds `rank`, and the rank within it. A rank past the end goes to the last child.
#[inline]
fn locate<L>(children: &[Child<L>], mut rank: usize) -> (usize, usize) {
    let mut at = 0;
    while at + 1 < children.len() && rank >= children[at].len {
        (rank, at) = (rank - children[at].len, at + 1);
    }
    (at, rank)
}

/// Merges each of these children with the next, where one of the two is small.
fn merge_small<L: Layout>(children: &mut Vec<Child<L>>, places: Range<usize>) {
    for at in places.rev() {
        let merged = match (children.get(at).map(|it| &it.rows), children.get(at + 1).map(|it| &it.rows)) {
            (Some(Rows::Leaf(left)), Some(Rows::Leaf(right))) => left.merged(right).map(Rows::Leaf),
            (Some(Rows::Branch(left)), Some(Rows::Branch(right))) => {
                let (left, right) = (&left.children[..], &right.children[..]);
                let is_due =
                    left.len().min(right.len()) < FANOUT_MAX / 4 && left.len() + right.len() < FANOUT_MAX;
                is_due.then(|| Rows::branch([left, right].concat()))
            }
            _ => None,
        };
        if let Some(rows) = merged {
            children[at].len += children.remove(at + 1).len;
            children[at].rows = rows;
        }
    }
    if children.len() < children.capacity() / 2 {
        children.shrink_to_fit();
    }
}

impl<'a, L: Layout> Table<'a, L> {
    #[inline]
    pub(super) fn len(self) -> usize {
        match self {
            Table::Leaf(block) => block.len(),
            Table::Branch(branch) => branch.tally.len,
        }
    }

    #[inline]
    pub(super) fn tally(self) -> Tally {
        match self {
            Table::Leaf(block) => block.tally(),
            Table::Branch(branch) => branch.tally,
        }
    }

    pub(super) fn at(self, rank: usize) -> Option<Row<'a>> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    /// The rows with these ranks; ranks past the end are ignored.
    pub(super) fn range(self, ranks: Range<usize>) -> Iter<'a, L> {
        Iter {
            table: self,
            ranks: ranks.start..ranks.end.min(self.len()),
            front: &[],
            back: Vec::new(),
            layout: PhantomData,
        }
    }

    /// In a sorted table, the row with `key` for which `tie` says equal and its rank, or the rank at which it would be inserted.
    pub(super) fn search(
        self,
        key: u64,
        tie: impl Fn(Row<'_>) -> Ordering,
    ) -> Result<(usize, Row<'a>), usize> {
        let mut before = 0;
        let block =
            self.descend(key, &tie, |skipped| before += skipped.iter().map(|child| child.len).sum::<usize>());
        let found = block.search(|row| L::key(row).cmp(&key).then_with(|| tie(row)));
        found.map(|(rank, row)| (before + rank, row)).map_err(|rank| before + rank)
    }

    /// The block in which [`search`](Table::search) would look.
    #[inline]
    pub(super) fn block_for(self, key: u64, tie: impl Fn(Row<'_>) -> Ordering) -> &'a Block<L> {
        self.descend(key, &tie, |_| {})
    }

    /// How many rows of a sorted table have a lower key.
    pub(super) fn count_below(self, key: u64) -> usize {
        self.search(key, |_| Ordering::Greater).map_or_else(|rank| rank, |(rank, _)| rank)
    }

    /// One step of a scan: at least `count` rows from the key `cursor` on, and the next cursor, which is 0 at the end.
    pub(super) fn scan(self, cursor: u64, count: usize) -> (u64, Iter<'a, L>) {
        let start = self.count_below(cursor);
        let last = self.at(start.saturating_add(count.max(1) - 1));
        let end = last.map_or(self.len(), |last| self.count_below(L::key(last) + 1));
        (self.at(end).map_or(0, L::key), self.range(start..end))
    }

    fn first_key(self) -> u64 {
        match self {
            Table::Leaf(block) => L::key(read_row::<L>(&mut block.data())),
            Table::Branch(branch) => branch.children[0].key,
        }
    }

    /// `skip` gets the children to the left of the path.
    #[inline]
    fn descend(
        mut self,
        key: u64,
        tie: &impl Fn(Row<'_>) -> Ordering,
        mut skip: impl FnMut(&[Child<L>]),
    ) -> &'a Block<L> {
        loop {
            match self {
                Table::Leaf(block) => return block,
                Table::Branch(Branch { children, .. }) => {
                    let wins_tie =
                        |child: &Child<L>| child.rows.table().at(0).is_some_and(|first| tie(first).is_le());
                    let at = children[1..]
                        .partition_point(|child| child.key < key || (child.key == key && wins_tie(child)));
                    skip(&children[..at]);
                    self = children[at].rows.table();
                }
            }
        }
    }

    fn block_of(mut self, mut rank: usize) -> (&'a Block<L>, usize) {
        loop {
            match self {
                Table::Leaf(block) => return (block, rank),
                Table::Branch(Branch { children, .. }) => {
                    let (at, within) = locate(children, rank);
                    (self, rank) = (children[at].rows.table(), within);
                }
            }
        }
    }
}

/// Iterates over a range of ranks, one block at a time.
pub(super) struct Iter<'a, L> {
    table: Table<'a, L>,
    ranks: Range<usize>,
    /// The rest of the current block.
    front: &'a [u8],
    /// Where the next rows from the back begin.
    back: Vec<&'a [u8]>,
    layout: PhantomData<L>,
}

impl<'a, L: Layout> Iterator for Iter<'a, L> {
    type Item = Row<'a>;

    #[inline]
    fn next(&mut self) -> Option<Row<'a>> {
        let rank = self.ranks.next()?;
        if self.front.is_empty() {
            let (block, at) = self.table.block_of(rank);
            self.front = block.data_from(at);
        }
        Some(read_row::<L>(&mut self.front))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl<L: Layout> DoubleEndedIterator for Iter<'_, L> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next_back()?;
        if self.back.is_empty() {
            let (block, at) = self.table.block_of(rank);
            let wanted = at.min(self.ranks.len()) + 1;
            let mut rest = block.data_from(at + 1 - wanted);
            self.back.extend((0..wanted).map(|_| {
                let start = rest;
                read_row::<L>(&mut rest);
                start
            }));
        }
        Some(read_row::<L>(&mut self.back.pop()?))
    }
}

impl<L: Layout> ExactSizeIterator for Iter<'_, L> {}

#[cfg(test)]
mod tests {
    use types::Rng;

    use crate::store::{End, List, Set, SortedSet};

    #[test]
    fn a_list_acts_like_a_vector_its_clones_do_not_change_and_its_size_depends_on_content_alone() {
        let (mut rng, mut list, mut model, mut clones) =
            (Rng::new(1), List::default(), Vec::<Vec<u8>>::new(), Vec::new());
        for step in 0..9_000 {
            let item = match rng.below(8) {
                0..3 => rng.below(1_000).to_string().into_bytes(),
                _ => vec![b'x'; *rng.pick(&[0, 9, 30, 200, 400, 700, 5_000]).unwrap()],
            };
            let at = rng.below(model.len() as u64 + 1) as usize;
            match rng.below(if step < 7_000 { 4 } else { 6 }) {
                0 if at < model.len() => {
                    list.set(at, &item);
                    model[at] = item;
                }
                0..4 => {
                    let at = *rng.pick(&[0, at, model.len()]).unwrap();
                    list.insert(at, &item);
                    model.insert(at, item);
                }
                _ => {
                    let ranks = at..model.len().min(at + *rng.pick(&[1, 1, 1, 1, 1, 2, 5, 300]).unwrap());
                    list.remove(ranks.clone());
                    model.drain(ranks);
                }
            }
            if step % 600 == 0 {
                clones.push((list.clone(), model.clone()));
            }
        }
        for (list, model) in clones {
            assert!(list.iter().map(|item| item.to_vec()).eq(model.iter().cloned()));
            assert!(list.iter().rev().map(|item| item.to_vec()).eq(model.iter().rev().cloned()));
            let mut rebuilt = List::default();
            model.iter().for_each(|item| rebuilt.push(End::Back, item));
            assert_eq!(list.size(), rebuilt.size());
        }
    }

    #[test]
    fn a_sorted_set_and_a_set_agree_with_a_model_and_scan_alike() {
        let (mut rng, mut sorted, mut set, mut model) =
            (Rng::new(2), SortedSet::default(), Set::default(), Vec::<(f64, Vec<u8>)>::new());
        for step in 0..6_000 {
            let number = rng.below(900);
            let member = format!("{}{number}", "m".repeat([0, 3, 60][number as usize % 3])).into_bytes();
            let old =
                model.iter().position(|(_, other)| *other == member).map(|rank| (rank, model.remove(rank).0));
            assert_eq!(sorted.rank(&member).zip(sorted.score(&member)), old);
            if step % 2_000 < 1_500 && rng.below(5) > 0 {
                let score = [rng.below(3) as f64, rng.below(9_000) as f64 / -7.0][rng.below(2) as usize];
                sorted.insert(&member, score);
                assert_eq!(set.insert(&member), old.is_none());
                model.insert(
                    model.partition_point(|(its, other)| (*its, other) < (score, &member)),
                    (score, member),
                );
            } else {
                assert_eq!((sorted.remove(&member), set.remove(&member)), (old.is_some(), old.is_some()));
            }
            if step % 700 == 699 {
                let ranks = model.len() / 9..model.len() * (2 + step % 7) / 8;
                sorted.remove_range(ranks.clone());
                model.drain(ranks).for_each(|(_, member)| assert!(set.remove(&member)));
            }
            if step % 50 == 0 {
                sorted.prune_index(10);
            }
            if step % 100 == 0 {
                assert!(
                    sorted.iter().map(|(member, score)| (score, member.to_vec())).eq(model.iter().cloned())
                );
                let cursor = rng.below(1 << 32);
                let ((next, scored), (expected_next, expected)) =
                    (sorted.scan(cursor, 20), set.scan(cursor, 20));
                assert_eq!(
                    (next, Vec::from_iter(scored.into_iter().map(|(member, _)| member))),
                    (expected_next, expected)
                );
            }
        }
    }
}
