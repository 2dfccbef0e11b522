//! Finds or removes many rows in one pass, which reads or rewrites each block once.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Branch, Rows, Table, merge_small};
use crate::store::blob::hash_of;
use crate::store::block::{Layout, Row, read_row};

/// Fewer names are removed one by one, which needs no lists.
pub(in crate::store) const BATCH_LEN_MIN: usize = 8;

/// The distinct names after their hashes, in the order of [`Name`](crate::store::Name)s.
pub(in crate::store) fn sorted_by_hash<'a>(names: &[&'a [u8]]) -> Vec<(u64, &'a [u8])> {
    let mut sorted = Vec::from_iter(names.iter().map(|name| (hash_of(name).into(), *name)));
    sorted.sort_unstable();
    sorted.dedup();
    sorted
}

impl<L: Layout> Table<'_, L> {
    /// As [`search`](Table::search) for each key and name of `wanted`, which must be in the table's order. `found` gets the position in
    /// `wanted`, the rank and the row.
    pub(in crate::store) fn find_each(
        self,
        wanted: &[(u64, &[u8])],
        tie: impl Fn(Row<'_>, &[u8]) -> Ordering,
        mut found: impl FnMut(usize, usize, Row<'_>),
    ) {
        self.find_from((0, 0), wanted, &tie, &mut found);
    }

    /// For a table that is sorted by the name in its first column: the ranks of those of `names` that it has, ascending.
    pub(in crate::store) fn ranks_of_names(self, names: &[&[u8]]) -> Vec<usize> {
        let mut ranks = Vec::new();
        self.find_each(
            &sorted_by_hash(names),
            |[other, ..], name| (*other.element()).cmp(name),
            |_, rank, _| ranks.push(rank),
        );
        ranks
    }

    /// `position` is that of the first of `wanted`, and `rank` that of this table's first row.
    fn find_from(
        self,
        (mut position, mut rank): (usize, usize),
        mut wanted: &[(u64, &[u8])],
        tie: &impl Fn(Row<'_>, &[u8]) -> Ordering,
        found: &mut impl FnMut(usize, usize, Row<'_>),
    ) {
        match self {
            Table::Leaf(block) => {
                let mut rest = block.data();
                while !rest.is_empty() && !wanted.is_empty() {
                    let row = read_row::<L>(&mut rest);
                    let row_key = L::key(row);
                    while let [(key, name), later @ ..] = wanted {
                        match row_key.cmp(key).then_with(|| tie(row, name)) {
                            Ordering::Less => break,
                            Ordering::Equal => found(position, rank, row),
                            Ordering::Greater => {}
                        }
                        (wanted, position) = (later, position + 1);
                    }
                    rank += 1;
                }
            }
            Table::Branch(Branch { children, .. }) => {
                for (at, child) in children.iter().enumerate() {
                    let count = children.get(at + 1).map_or(wanted.len(), |next| {
                        let loses_tie = |name: &[u8]| {
                            next.rows.table().at(0).is_some_and(|first| tie(first, name).is_gt())
                        };
                        wanted.partition_point(|(key, name)| {
                            *key < next.key || (*key == next.key && loses_tie(name))
                        })
                    });
                    if count > 0 {
                        child.rows.table().find_from((position, rank), &wanted[..count], tie, found);
                    }
                    (wanted, position, rank) = (&wanted[count..], position + count, rank + child.len);
                }
            }
        }
    }
}

impl<L: Layout> Rows<L> {
    /// Removes the rows with these ranks, which must exist and ascend.
    pub(in crate::store) fn remove_each(&mut self, ranks: &[usize]) {
        if ranks.len() == self.table().len() {
            *self = Rows::default();
        } else if !ranks.is_empty() {
            self.remove_from(0, ranks);
            self.collapse();
        }
    }

    /// Leaves at least one row. `first` is the rank of the first.
    fn remove_from(&mut self, mut first: usize, mut ranks: &[usize]) {
        let Branch { tally, children } = match self {
            Rows::Leaf(block) => return block.remove_each(ranks.iter().map(|rank| rank - first)),
            Rows::Branch(branch) => Arc::make_mut(branch),
        };
        children.retain_mut(|child| {
            let start = first;
            first += child.len;
            let own;
            (own, ranks) = ranks.split_at(ranks.partition_point(|rank| *rank < first));
            if own.is_empty() {
                return true;
            }
            *tally = *tally - child.rows.table().tally();
            child.len -= own.len();
            if child.len > 0 {
                child.rows.remove_from(start, own);
                *tally = *tally + child.rows.table().tally();
                if own[0] == start {
                    child.key = child.rows.table().first_key();
                }
            }
            child.len > 0
        });
        let all = 0..children.len();
        merge_small(children, all);
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use crate::store::{Hash, Set, SortedSet};

    #[test]
    fn removing_many_names_at_once_is_like_removing_them_in_turn() {
        let mut rng = Rng::new(3);
        let name = |number: u64| {
            format!("{}{number}", "m".repeat([0, 3, 60, 200][number as usize % 4])).into_bytes()
        };
        for len in [20, 200, 1_500] {
            let (mut set, mut hash, mut sorted) = (Set::default(), Hash::default(), SortedSet::default());
            for number in 0..len {
                set.insert(&name(number));
                hash.insert(&name(number), b"v");
                if number % 9 == 0 {
                    hash.expire_at(&name(number), 5);
                }
                sorted.insert(&name(number), if number % 3 == 0 { 0.0 } else { number as f64 / 7.0 });
            }
            // Leaves the longest one with a stale index.
            sorted.remove_range(len as usize / 2..len as usize * 6 / 10);
            for count in [9, len / 2, len, 2 * len, 15 * len] {
                let names = Vec::from_iter((0..count).map(|_| name(rng.below(len * 5 / 4))));
                let names = Vec::from_iter(names.iter().map(Vec::as_slice));
                let (mut set_2, mut hash_2, mut sorted_2) = (set.clone(), hash.clone(), sorted.clone());
                assert_eq!(set.remove_all(&names), names.iter().filter(|it| set_2.remove(it)).count());
                assert_eq!(hash.remove_all(&names), names.iter().filter(|it| hash_2.remove(it)).count());
                assert_eq!(sorted.remove_all(&names), names.iter().filter(|it| sorted_2.remove(it)).count());
                assert_eq!(
                    (set.size(), hash.size(), sorted.size()),
                    (set_2.size(), hash_2.size(), sorted_2.size())
                );
                assert_eq!(hash.insertions(), hash_2.insertions());
                assert!(set.iter().eq(set_2.iter()) && sorted.iter().eq(sorted_2.iter()));
                assert_eq!(sorted.scan(0, 9_999), sorted_2.scan(0, 9_999));
                for name in (0..len).map(name) {
                    assert_eq!(
                        (set.contains(&name), hash.get(&name), hash.expires_ms(&name), sorted.rank(&name)),
                        (
                            set_2.contains(&name),
                            hash_2.get(&name),
                            hash_2.expires_ms(&name),
                            sorted_2.rank(&name)
                        )
                    );
                }
            }
        }
    }
}
