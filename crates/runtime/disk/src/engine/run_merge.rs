//! Merges the runs of the LSM tree in ascending order.
//!
//! The tree's own merge works from both ends, and moves every row into its heap and out again. Here a row replaces the one before it in
//! place, so a run that stays ahead of the others costs two comparisons a row.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use lsm_tree::InternalValue;

/// Yields the latest change of each key, which may be a tombstone.
pub(super) struct RunMerge<Run> {
    /// Those whose first row has not been read.
    unopened: Vec<Run>,
    heads: BinaryHeap<Box<Head<Run>>>,
}

/// A run with its next row. The greatest has the lowest key, and of that key the latest change.
struct Head<Run> {
    row: InternalValue,
    rest: Run,
}

impl<Run: Iterator<Item = lsm_tree::Result<InternalValue>>> RunMerge<Run> {
    pub(super) fn new(runs: Vec<Run>) -> RunMerge<Run> {
        RunMerge { heads: BinaryHeap::with_capacity(runs.len()), unopened: runs }
    }

    fn try_next(&mut self) -> lsm_tree::Result<Option<InternalValue>> {
        while let Some(mut rest) = self.unopened.pop() {
            if let Some(row) = rest.next().transpose()? {
                self.heads.push(Box::new(Head { row, rest }));
            }
        }
        let Some(latest) = self.pop()? else { return Ok(None) };
        while self.heads.peek().is_some_and(|head| head.row.key.user_key == latest.key.user_key) {
            self.pop()?;
        }
        Ok(Some(latest))
    }

    #[inline]
    fn pop(&mut self) -> lsm_tree::Result<Option<InternalValue>> {
        let Some(mut head) = self.heads.peek_mut() else { return Ok(None) };
        Ok(Some(match head.rest.next().transpose()? {
            Some(next) => std::mem::replace(&mut head.row, next),
            None => PeekMut::pop(head).row,
        }))
    }
}

impl<Run: Iterator<Item = lsm_tree::Result<InternalValue>>> Iterator for RunMerge<Run> {
    type Item = lsm_tree::Result<InternalValue>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.try_next().transpose()
    }
}

impl<Run> Ord for Head<Run> {
    #[inline]
    fn cmp(&self, other: &Head<Run>) -> Ordering {
        let (ours, theirs) = (&self.row.key, &other.row.key);
        theirs.user_key[..].cmp(&ours.user_key[..]).then(ours.seqno.cmp(&theirs.seqno))
    }
}

impl<Run> PartialOrd for Head<Run> {
    #[inline]
    fn partial_cmp(&self, other: &Head<Run>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<Run> PartialEq for Head<Run> {
    fn eq(&self, other: &Head<Run>) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<Run> Eq for Head<Run> {}

#[cfg(test)]
mod tests {
    use lsm_tree::ValueType;

    use super::*;

    #[test]
    fn each_key_comes_once_with_its_latest_change() {
        let runs = [&[("b", 1), ("c", 1), ("e", 1)][..], &[], &[("a", 3), ("c", 3), ("c", 2)], &[("e", 4)]];
        let row = |(key, seqno): &(&str, u64)| {
            Ok(InternalValue::from_components(*key, "value", *seqno, ValueType::Value))
        };
        let merged = RunMerge::new(runs.iter().map(|run| run.iter().map(row)).collect()).map(Result::unwrap);
        let merged: String =
            merged.map(|row| format!("{}{} ", row.key.user_key.escape_ascii(), row.key.seqno)).collect();
        assert_eq!(merged, "a3 b1 c3 e4 ");
    }
}
