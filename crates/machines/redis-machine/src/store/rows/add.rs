//! Adds many rows in one pass, which writes each block once. It builds a table, too, since that is an addition to an empty one.

use std::marker::PhantomData;
use std::sync::Arc;

use super::{Branch, Child, FANOUT_MAX, Rows};
use crate::store::block::{Layout, Row, Splice, write_row};
use crate::store::cell::Buffer;

/// Rows that wait to be added, in their order. Ranks are those of the table before any of them is added.
pub(in crate::store) struct Additions<L> {
    data: Buffer,
    splices: Vec<Splice>,
    layout: PhantomData<L>,
}

impl<L: Layout> Additions<L> {
    pub(in crate::store) fn new() -> Additions<L> {
        Additions { data: Buffer::new(), splices: Vec::new(), layout: PhantomData }
    }

    /// Puts `row` before the row that has `rank`.
    #[inline]
    pub(in crate::store) fn insert(&mut self, rank: usize, row: Row<'_>) {
        self.push(rank, row, false);
    }

    /// Puts `row` in the place of the row that has `rank`.
    #[inline]
    pub(in crate::store) fn replace(&mut self, rank: usize, row: Row<'_>) {
        self.push(rank, row, true);
    }

    #[inline]
    fn push(&mut self, rank: usize, row: Row<'_>, replaces: bool) {
        let start = self.data.len();
        let tally = write_row::<L>(row, &mut self.data);
        match self.splices.last_mut() {
            Some(last) if last.rank == rank && !last.replaces => {
                (last.replaces, last.tally) = (replaces, last.tally + tally);
            }
            last => {
                assert!(last.is_none_or(|last| last.rank < rank), "additions come in the table's order");
                self.splices.push(Splice { rank, replaces, start, tally });
            }
        }
    }
}

impl<L: Layout> Rows<L> {
    pub(in crate::store) fn add(&mut self, additions: &Additions<L>) {
        if additions.splices.is_empty() {
            return;
        }
        let mut nodes = self.add_from(0, &additions.splices, &additions.data);
        if !nodes.is_empty() {
            nodes.insert(0, Child::of(self.clone()));
            while nodes.len() > 1 {
                nodes = parents_of(nodes);
            }
            *self = nodes.remove(0).rows;
        }
    }

    /// `first` is the rank of the first row. Returns the nodes that follow this one, if it was split.
    fn add_from(&mut self, first: usize, mut splices: &[Splice], data: &[u8]) -> Vec<Child<L>> {
        let Branch { tally, children } = match self {
            Rows::Leaf(block) => {
                let later = block.splice_each(first, splices, data);
                return later.into_iter().map(|it| Child::of(Rows::Leaf(it))).collect();
            }
            Rows::Branch(branch) => Arc::make_mut(branch),
        };
        // From the back, so that a split moves only children that are done.
        let (mut at, mut start) = (children.len(), first + tally.len);
        while let Some(last) = splices.last() {
            at -= 1;
            let child = &mut children[at];
            start -= child.len;
            if last.rank < start {
                continue;
            }
            let own;
            (splices, own) = splices.split_at(splices.partition_point(|splice| splice.rank < start));
            *tally = *tally - child.rows.table().tally();
            let later = child.rows.add_from(start, own, data);
            child.len = child.rows.table().len();
            if own[0].rank == start {
                child.key = child.rows.table().first_key();
            }
            *tally = *tally + child.rows.table().tally() + super::sum(&later);
            if !later.is_empty() {
                children.reserve_exact(later.len());
                children.splice(at + 1..at + 1, later);
            }
        }
        if children.len() <= FANOUT_MAX {
            return Vec::new();
        }
        let mut nodes = parents_of(std::mem::take(children));
        *self = nodes.remove(0).rows;
        nodes
    }
}

/// The fewest branches that hold these nodes, each with about as many.
fn parents_of<L: Layout>(nodes: Vec<Child<L>>) -> Vec<Child<L>> {
    let (count, mut nodes) = (nodes.len().div_ceil(FANOUT_MAX), nodes.into_iter());
    let parent = |left: usize| {
        let width = nodes.len().div_ceil(left);
        Child::of(Rows::branch(nodes.by_ref().take(width).collect()))
    };
    (1..=count).rev().map(parent).collect()
}
