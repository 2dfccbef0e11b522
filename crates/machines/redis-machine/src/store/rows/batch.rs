//! Finds or removes many rows in one pass, which reads or rewrites each block once.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Branch, Child, Rows, Table, merge_small};
use crate::store::blob::hash_of;
use crate::store::block::{Block, Layout, Row, read_row};
use crate::store::cell::Cell;

/// Fewer names are looked up or removed one by one, which needs no lists.
pub(in crate::store) const BATCH_LEN_MIN: usize = 8;

/// The same for additions, each of which would rewrite a block.
const ADDED_LEN_MIN: usize = 3;

/// One pass takes at most so many elements, and about so many bytes. That bounds the memory of its lists.
pub(crate) const CHUNK_LEN_MAX: usize = if cfg!(test) { 700 } else { 1 << 18 };
const CHUNK_BYTES_MAX: usize = 16 << 20;

/// For more names in one block, it is quicker to hash all of its rows than to search for each name.
const SEARCHES_MAX: usize = 3;

/// A row that is looked for. They sort as the rows of a table do, and then by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::store) struct Wanted<'a> {
    pub(in crate::store) key: u64,
    pub(in crate::store) name: &'a [u8],
    /// In the caller's list.
    pub(in crate::store) position: usize,
}

/// A row with its rank, or the rank at which it would be inserted.
type Place<'a> = Result<(usize, Row<'a>), usize>;

impl Wanted<'_> {
    pub(in crate::store) fn is_same(&self, other: &Self) -> bool {
        self.key == other.key && self.name == other.name
    }
}

pub(in crate::store) fn rank_of(place: Place<'_>) -> usize {
    place.map_or_else(|rank| rank, |(rank, _)| rank)
}

/// Whether these elements are better added one by one.
pub(in crate::store) fn is_few(elements: &impl Iterator) -> bool {
    elements.size_hint().1.is_some_and(|len| len < ADDED_LEN_MIN)
}

/// Whether so many elements with so many bytes are enough for one pass.
pub(crate) fn is_full_chunk(len: usize, bytes: usize) -> bool {
    len >= CHUNK_LEN_MAX || bytes >= CHUNK_BYTES_MAX
}

/// Cuts `elements` into lists for one pass each. None is empty.
pub(crate) fn chunks<T>(
    mut elements: impl Iterator<Item = T>,
    size_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    std::iter::from_fn(move || {
        let (mut chunk, mut bytes) = (Vec::with_capacity(elements.size_hint().0.min(CHUNK_LEN_MAX)), 0);
        while !is_full_chunk(chunk.len(), bytes)
            && let Some(element) = elements.next()
        {
            bytes += size_of(&element);
            chunk.push(element);
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

/// The names of `items` in the order of [`Name`](crate::store::Name)s, with their hashes as keys.
pub(in crate::store) fn by_hash<'a, T>(
    items: &'a [T],
    name_of: impl Fn(&'a T) -> &'a [u8],
) -> Vec<Wanted<'a>> {
    assert!(u32::try_from(items.len()).is_ok(), "a position fits beside a hash");
    // Plain numbers sort several times as fast as the result would.
    let numbered = |(position, item)| u64::from(hash_of(name_of(item))) << 32 | position;
    let mut order = Vec::from_iter((0_u64..).zip(items).map(numbered));
    order.sort_unstable();
    let mut sorted = Vec::from_iter(order.into_iter().map(|number| {
        let position = number as u32 as usize;
        Wanted { key: number >> 32, name: name_of(&items[position]), position }
    }));
    sorted.chunk_by_mut(|left, right| left.key == right.key).for_each(<[_]>::sort_unstable);
    sorted
}

#[inline]
fn compare_name([name, ..]: Row<'_>, wanted: &Wanted<'_>) -> Ordering {
    (*name.element()).cmp(wanted.name)
}

impl<'a, L: Layout> Table<'a, L> {
    /// As [`search`](Table::search) for each of `wanted`, which must be in the table's order.
    pub(in crate::store) fn find_each<'n>(
        self,
        wanted: &[Wanted<'n>],
        tie: impl Fn(Row<'_>, &Wanted<'_>) -> Ordering,
        mut found: impl FnMut(&Wanted<'n>, Place<'a>),
    ) {
        self.visit_blocks(0, wanted, &tie, &mut |block, first, wanted| {
            if !L::HASHES_KEY || wanted.len() > SEARCHES_MAX {
                return walk(block, first, wanted, &tie, &mut found);
            }
            for it in wanted {
                let place = block.search(|row| L::key(row).cmp(&it.key).then_with(|| tie(row, it)));
                found(it, place.map(|(rank, row)| (first + rank, row)).map_err(|rank| first + rank));
            }
        });
    }

    /// The same for a table in which the first column decides between rows with one key.
    pub(in crate::store) fn find_each_name<'n>(
        self,
        wanted: &[Wanted<'n>],
        found: impl FnMut(&Wanted<'n>, Place<'a>),
    ) {
        self.find_each(wanted, compare_name, found);
    }

    /// As [`find_name`](Table::find_name) for each of `names`. `found` gets the position of each that exists, and its row.
    pub(in crate::store) fn find_names<N: AsRef<[u8]>>(
        self,
        names: &[N],
        mut found: impl FnMut(usize, Row<'a>),
    ) {
        if names.len() < BATCH_LEN_MIN || self.len() < BATCH_LEN_MIN {
            let rows =
                names.iter().enumerate().filter_map(|(at, it)| Some((at, self.find_name(it.as_ref())?)));
            return rows.for_each(|(position, row)| found(position, row));
        }
        self.visit_blocks(0, &by_hash(names, N::as_ref), &compare_name, &mut |block, _, wanted| {
            if wanted.len() > SEARCHES_MAX {
                return walk(block, 0, wanted, &compare_name, &mut |it, place| {
                    place.into_iter().for_each(|(_, row)| found(it.position, row));
                });
            }
            for it in wanted {
                block.find(Cell::of(it.name)).into_iter().for_each(|(_, row)| found(it.position, row));
            }
        });
    }

    /// For a table that is sorted by the name in its first column: the ranks of those of `names` that it has, ascending.
    pub(in crate::store) fn ranks_of_names<N: AsRef<[u8]>>(self, names: &[N]) -> Vec<usize> {
        let mut ranks = Vec::new();
        self.find_each_name(&by_hash(names, N::as_ref), |_, place| ranks.extend(place.map(|(rank, _)| rank)));
        ranks.dedup();
        ranks
    }

    /// Gives `visit` each block that would hold some of `wanted`, the rank of its first row, and those. `rank` is that of this table's.
    fn visit_blocks<'n>(
        self,
        mut rank: usize,
        mut wanted: &[Wanted<'n>],
        tie: &impl Fn(Row<'_>, &Wanted<'_>) -> Ordering,
        visit: &mut impl FnMut(&'a Block<L>, usize, &[Wanted<'n>]),
    ) {
        let mut children = match self {
            Table::Leaf(block) => return visit(block, rank, wanted),
            Table::Branch(branch) => &branch.children[..],
        };
        let starts_by = |child: &Child<L>, it: &Wanted<'_>| {
            let wins_tie = || child.rows.table().at(0).is_some_and(|first| tie(first, it).is_le());
            child.key < it.key || (child.key == it.key && wins_tie())
        };
        while let [first, later @ ..] = wanted {
            let skipped;
            (skipped, children) = children.split_at(children[1..].partition_point(|it| starts_by(it, first)));
            rank += skipped.iter().map(|child| child.len).sum::<usize>();
            let more =
                children.get(1).map_or(later.len(), |next| later.partition_point(|it| !starts_by(next, it)));
            children[0].rows.table().visit_blocks(rank, &wanted[..=more], tie, visit);
            wanted = &later[more..];
        }
    }
}

/// Reads the rows of a block beside `wanted`. `rank` is that of the first.
#[inline]
fn walk<'a, 'n, L: Layout>(
    block: &'a Block<L>,
    mut rank: usize,
    mut wanted: &[Wanted<'n>],
    tie: &impl Fn(Row<'_>, &Wanted<'_>) -> Ordering,
    found: &mut impl FnMut(&Wanted<'n>, Place<'a>),
) {
    let mut rest = block.data();
    while !rest.is_empty() && !wanted.is_empty() {
        let row = read_row::<L>(&mut rest);
        let key = L::key(row);
        while let [first, later @ ..] = wanted {
            match key.cmp(&first.key).then_with(|| tie(row, first)) {
                Ordering::Less => break,
                Ordering::Equal => found(first, Ok((rank, row))),
                Ordering::Greater => found(first, Err(rank)),
            }
            wanted = later;
        }
        rank += 1;
    }
    wanted.iter().for_each(|it| found(it, Err(rank)));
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
