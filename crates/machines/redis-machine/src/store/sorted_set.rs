//! Sorted sets: the members by score, and for a large set an index by name.
//!
//! The index does not repeat a long member if no other has its score or its hash. The member is then found through its score.
//!
//! A long range of members leaves the ranking at once, and the index in later steps. No result depends on how far those have got.

mod batch;

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use self::batch::{index_of, remove_from_index};
use super::blob::{hash_of, heap_size};
use super::block::{Block, Layout, Row};
use super::cell::{Cell, Element};
use super::relocation::{Walk, after};
use super::rows::{Rows, Table};
use super::size::{Size, packed_size};

const SLOT_SIZE: u64 = 88;
const ROW_SIZE: u64 = 7;

/// A longer set has an index. It loses it at half this length.
const UNINDEXED_LEN_MAX: usize = 128;

/// How many rows of the index one removal updates, in less than a millisecond.
const REINDEXED_ROWS_MAX: usize = if cfg!(test) { 100 } else { 1_000 };

/// The hash in a row of the index.
const HASH_SIZE: u64 = 5;

#[derive(Clone, Debug)]
pub(crate) enum SortedSet {
    Small(Block<Ranking>),
    Large(Arc<Large>),
}

#[derive(Clone, Debug)]
pub(crate) struct Large {
    ranking: Rows<Ranking>,
    /// Has one row for each member of `ranking` and of `stale`. No member is in two of those.
    index: Option<Rows<Index>>,
    /// Removed members that the index still has. None of these is empty.
    stale: Vec<Rows<Ranking>>,
}

/// Member and score, lowest first.
#[derive(Clone, Debug)]
pub(crate) struct Ranking;

impl Layout for Ranking {
    const COLUMNS: usize = 2;
    const STRINGS: usize = 1;

    fn key([_, score, _]: Row<'_>) -> u64 {
        key_of_score(score.score())
    }
}

/// Member, score and hash, in the order of the hashes and then of the stored members. The hash has one more bit, which is set if the
/// member is left out. Such a row comes first among those with its hash.
#[derive(Clone, Debug)]
struct Index;

impl Layout for Index {
    const COLUMNS: usize = 3;
    const STRINGS: usize = 0;

    fn key([.., hash]: Row<'_>) -> u64 {
        hash.count() >> 1
    }
}

/// Keeps the order of scores, which are never NaN. Both zeros have one key.
fn key_of_score(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

fn decode([member, score, _]: Row<'_>) -> (Element<'_>, f64) {
    (member.element(), score.score())
}

/// The member of a row of the index, unless it is left out.
fn stored_member([member, _, hash]: Row<'_>) -> Option<Element<'_>> {
    (hash.count() & 1 == 0).then(|| member.element())
}

impl Table<'_, Ranking> {
    /// The rank that a member has with this score, or would have.
    fn rank_of(self, score: f64, member: &[u8]) -> Result<usize, usize> {
        self.search(key_of_score(score), |[other, ..]| (*other.element()).cmp(member)).map(|(rank, _)| rank)
    }
}

impl Table<'_, Index> {
    /// The rank and score of the row with this hash and stored member, or the rank at which it would be inserted.
    fn row_of(self, hash: u64, member: Option<&[u8]>) -> Result<(usize, f64), usize> {
        self.search(hash, |row| stored_member(row).as_deref().cmp(&member))
            .map(|(rank, row)| (rank, row[1].score()))
    }

    /// The rank and score of a member's row. `has` says whether the member has a score.
    fn find(self, member: &[u8], has: impl FnOnce(f64) -> bool) -> Option<(usize, f64)> {
        let hash = hash_of(member).into();
        let left_out = || {
            is_long(member).then(|| self.row_of(hash, None).ok().filter(|(_, score)| has(*score))).flatten()
        };
        self.row_of(hash, Some(member)).ok().or_else(left_out)
    }
}

fn is_long(member: &[u8]) -> bool {
    heap_size(member) > 0
}

/// `member` is `None` if it is left out.
fn index_row<'a>(member: Option<&'a [u8]>, score: &'a [u8; 8], hash: u64) -> Row<'a> {
    let marked_hash = hash << 1 | u64::from(member.is_none());
    [member.map_or(Cell::UNUSED, Cell::of), Cell::of_score(score), Cell::Number(marked_hash as i64)]
}

/// Adds the member that has `rank` in `ranking` to `index`.
fn add_to_index(
    index: &mut Rows<Index>,
    ranking: Table<'_, Ranking>,
    rank: usize,
    (member, score): (&[u8], f64),
) {
    let hash = hash_of(member).into();
    let at = index.table().row_of(hash, Some(member)).map_or_else(|at| at, |(at, _)| at);
    let around = |at: usize, after: usize| at.saturating_sub(1)..at + after;
    let is_left_out = is_long(member)
        && ranking.range(around(rank, 2)).filter(|row| row[1].score() == score).count() == 1
        && index.table().range(around(at, 1)).all(|row| Index::key(row) != hash);
    index.insert(at, index_row((!is_left_out).then_some(member), &score.to_be_bytes(), hash));
}

impl Large {
    /// Removes the member from the index, if it is stale.
    fn prune_member(&mut self, member: &[u8]) {
        let Some(index) = self.index.as_mut().filter(|_| !self.stale.is_empty()) else { return };
        let place = |score: f64| {
            let mut parts = self.stale.iter().enumerate();
            parts.find_map(|(part, rows)| Some((part, rows.table().rank_of(score, member).ok()?)))
        };
        if let Some((_, score)) = index.table().find(member, |score| place(score).is_some())
            && let Some((part, rank)) = place(score)
        {
            self.prune(part, rank..rank + 1);
        }
    }

    /// Removes the members with these ranks in one part of `stale` from the index.
    fn prune(&mut self, part: usize, ranks: Range<usize>) {
        if let Some(index) = &mut self.index {
            remove_from_index(index, self.stale[part].table(), ranks.clone());
        }
        self.stale[part].remove(ranks);
        if self.stale[part].table().len() == 0 {
            self.stale.swap_remove(part);
        }
    }

    fn drop_index(&mut self) {
        (self.index, self.stale) = (None, Vec::new());
    }
}

impl Default for SortedSet {
    fn default() -> SortedSet {
        SortedSet::Small(Block::empty())
    }
}

impl SortedSet {
    pub(crate) fn len(&self) -> usize {
        self.ranking().len()
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        let Large { ranking, index, .. } = match self {
            SortedSet::Small(block) => {
                block.relocate(walk);
                return None;
            }
            SortedSet::Large(large) => walk.node(large, from)?,
        };
        let next = ranking.relocate(from, walk);
        next.or_else(|| after(ranking.table().len(), from, |from| index.as_mut()?.relocate(from, walk)))
    }

    pub(super) fn size(&self) -> Size {
        let tally = self.ranking().tally();
        let size = tally.size(SLOT_SIZE, ROW_SIZE);
        if tally.len <= UNINDEXED_LEN_MAX {
            return size;
        }
        // Which long members the index repeats depends on history. Half of them are counted.
        let index_bytes =
            (tally.encoded + tally.len as u64 * HASH_SIZE).saturating_sub(tally.heap.min(tally.bytes) / 2);
        let repeated = match tally.heap.min(tally.bytes) {
            0 => 0,
            long_bytes => {
                long_bytes / tally.len as u64 * self.tied_len().saturating_sub(tally.len as u64 / 2)
            }
        };
        let slack = size.slack + repeated + repeated / 4;
        Size { packed: size.packed + packed_size(tally.len, index_bytes), slack, ..size }
    }

    /// How many members must repeat a score, if all scores are whole numbers as the lowest and the highest are. The index has a copy of
    /// each such member. An exact count would make the removal of a range read all its rows.
    fn tied_len(&self) -> u64 {
        let score_at =
            |rank: usize| self.ranking().range(rank..rank + 1).next().map_or(0.0, |row| row[1].score());
        let (lowest, highest) = (score_at(0), score_at(self.len() - 1));
        let scores = match lowest == highest {
            true => 1,
            false if lowest.fract() == 0.0 && highest.fract() == 0.0 => (highest - lowest + 1.0) as u64,
            false => u64::MAX,
        };
        (self.len() as u64).saturating_sub(scores)
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        let has = |score: f64| self.ranking().rank_of(score, member).is_ok();
        match self.index() {
            Some(index) => index
                .find(member, has)
                .map(|(_, score)| score)
                .filter(|score| !self.has_stale_index() || has(*score)),
            None => self.walk_to(member).map(|(_, score)| score),
        }
    }

    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        match self.index() {
            Some(_) => self.ranking().rank_of(self.score(member)?, member).ok(),
            None => self.walk_to(member).map(|(rank, _)| rank),
        }
    }

    #[cfg(test)]
    pub(crate) fn insert(&mut self, member: &[u8], score: f64) {
        self.insert_all([(member, score)].into_iter());
    }

    /// The set must not have the member.
    fn insert_new(&mut self, member: &[u8], score: f64) {
        let (Ok(rank) | Err(rank)) = self.ranking().rank_of(score, member);
        self.edit(|large| {
            large.prune_member(member);
            let Large { ranking, index, .. } = large;
            ranking.insert(rank, [Cell::of(member), Cell::of_score(&score.to_be_bytes()), Cell::UNUSED]);
            if let Some(index) = index {
                add_to_index(index, ranking.table(), rank, (member, score));
            }
        });
    }

    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        let Some(index) = self.index() else {
            return self.walk_to(member).map(|(rank, _)| self.remove_range(rank..rank + 1)).is_some();
        };
        let rank_of = |score: f64| self.ranking().rank_of(score, member).ok();
        let Some((row, score)) = index.find(member, |score| rank_of(score).is_some()) else { return false };
        let Some(rank) = rank_of(score) else { return false };
        self.edit(|Large { ranking, index, .. }| {
            index.iter_mut().for_each(|index| index.remove(row..row + 1));
            ranking.remove(rank..rank + 1);
        });
        true
    }

    /// Removes the members with these ranks, which must exist.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        let kept = self.len() - ranks.len();
        self.edit(|large| {
            if kept < ranks.len() && kept <= REINDEXED_ROWS_MAX {
                // It is quicker to index the rest again.
                large.drop_index();
            }
            match &mut large.index {
                Some(_) if ranks.len() > REINDEXED_ROWS_MAX => {
                    return large.stale.push(large.ranking.take(ranks));
                }
                Some(index) => remove_from_index(index, large.ranking.table(), ranks.clone()),
                None => {}
            }
            large.ranking.remove(ranks);
        });
    }

    /// Whether the index still has members that were removed.
    #[inline]
    pub(super) fn has_stale_index(&self) -> bool {
        matches!(self, SortedSet::Large(large) if !large.stale.is_empty())
    }

    /// Removes up to `rows_max` of those from it, and returns how many.
    pub(super) fn prune_index(&mut self, rows_max: usize) -> usize {
        let SortedSet::Large(large) = self else { return 0 };
        let Some(len) = large.stale.last().map(|part| part.table().len()) else { return 0 };
        let large = Arc::make_mut(large);
        large.prune(large.stale.len() - 1, len.saturating_sub(rows_max)..len);
        len.min(rows_max)
    }

    /// How many members have a lower score, or with `includes_equal` no higher one.
    pub(crate) fn count_below(&self, score: f64, includes_equal: bool) -> usize {
        let tie = if includes_equal { Ordering::Less } else { Ordering::Greater };
        self.ranking().search(key_of_score(score), |_| tie).map_or_else(|rank| rank, |(rank, _)| rank)
    }

    pub(crate) fn range(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (Element<'_>, f64)> + ExactSizeIterator {
        self.ranking().range(ranks).map(decode)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (Element<'_>, f64)> + ExactSizeIterator {
        self.range(0..self.len())
    }

    /// One step of a scan: the next cursor, and at least `count` members from `cursor` on, in the order of their names.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (u64, Vec<(Element<'_>, f64)>) {
        let built = self.index().is_none().then(|| index_of(self.ranking()));
        let Some(index) = self.index().or(built.as_ref().map(Rows::table)) else { return (0, Vec::new()) };
        let resolve = |row: Row<'_>| {
            let (hash, score) = (Index::key(row), row[1].score());
            let first = match stored_member(row) {
                Some(member) => self.ranking().rank_of(score, &member).ok()?,
                None => self.count_below(score, false),
            };
            let is_it = |member: &[u8]| match stored_member(row) {
                Some(stored) => *stored == *member,
                None => u64::from(hash_of(member)) == hash && index.row_of(hash, Some(member)).is_err(),
            };
            let mut ties = self.range(first..self.len()).take_while(|(_, other)| *other == score);
            ties.find(|(member, _)| is_it(member)).map(|found| (hash, found))
        };
        let (mut next, mut last_hash, mut members) = (0, None, Vec::new());
        for (hash, found) in index.range(index.count_below(cursor)..usize::MAX).filter_map(resolve) {
            if members.len() >= count.max(1) && last_hash != Some(hash) {
                next = hash;
                break;
            }
            members.push(found);
            last_hash = Some(hash);
        }
        members.sort_by_cached_key(|(member, _)| (hash_of(member), *member));
        (next, members)
    }

    #[inline]
    fn ranking(&self) -> Table<'_, Ranking> {
        match self {
            SortedSet::Small(block) => Table::Leaf(block),
            SortedSet::Large(large) => large.ranking.table(),
        }
    }

    fn index(&self) -> Option<Table<'_, Index>> {
        if let SortedSet::Large(large) = self { large.index.as_ref().map(Rows::table) } else { None }
    }

    /// A member's rank and score, without the index.
    fn walk_to(&self, member: &[u8]) -> Option<(usize, f64)> {
        let wanted = Cell::of(member);
        self.ranking()
            .range(0..self.len())
            .enumerate()
            .find(|(_, row)| row[0] == wanted)
            .map(|(rank, row)| (rank, row[1].score()))
    }

    /// Makes a change, and gives the set the form that suits its new length.
    fn edit(&mut self, change: impl FnOnce(&mut Large)) {
        let mut unpacked = None;
        let large = match self {
            SortedSet::Large(large) => Arc::make_mut(large),
            SortedSet::Small(block) => {
                unpacked.insert(Large { ranking: Rows::Leaf(block.clone()), index: None, stale: Vec::new() })
            }
        };
        change(large);
        let len = large.ranking.table().len();
        if len <= UNINDEXED_LEN_MAX / 2 {
            large.drop_index();
        } else if len > UNINDEXED_LEN_MAX && large.index.is_none() {
            large.index = Some(index_of(large.ranking.table()));
        }
        if let Large { ranking: Rows::Leaf(block), index: None, .. } = large {
            *self = SortedSet::Small(block.clone());
        } else if let Some(large) = unpacked {
            *self = SortedSet::Large(Arc::new(large));
        }
    }
}
