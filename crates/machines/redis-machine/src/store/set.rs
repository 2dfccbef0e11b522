//! Sets.

use std::ops::Range;

use super::blob::{Blob, hash_of};
use super::block::{Layout, Row};
use super::cell::{Cell, Element};
use super::relocation::Walk;
use super::rows::{Additions, BATCH_LEN_MIN, Rows, Table, by_hash, chunks, is_few};
use super::size::Size;
use crate::number::parse_i64;

const SLOT_SIZE: u64 = 36;
const ROW_SIZE: u64 = 1;

/// Up to this length, Redis returns a set of integers in numeric order.
const ORDERED_LEN_MAX: usize = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct Set(Rows<Members>);

/// The members in the order of their [`Name`](super::Name)s.
#[derive(Clone, Debug)]
struct Members;

impl Layout for Members {
    const COLUMNS: usize = 1;
    const STRINGS: usize = 1;
    const HASHES_KEY: bool = true;

    fn key([member, ..]: Row<'_>) -> u64 {
        hash_of(&member.element()).into()
    }
}

/// Tables that are sorted by the name in their first column.
impl<'a, L: Layout> Table<'a, L> {
    #[inline]
    pub(super) fn find_name(self, name: &[u8]) -> Option<Row<'a>> {
        let block = match self {
            Table::Leaf(block) => block,
            Table::Branch(_) => {
                self.block_for(hash_of(name).into(), |[other, ..]| (*other.element()).cmp(name))
            }
        };
        block.find(Cell::of(name)).map(|(_, row)| row)
    }

    pub(super) fn search_name(self, name: &[u8]) -> Result<(usize, Row<'a>), usize> {
        self.search(hash_of(name).into(), |[other, ..]| (*other.element()).cmp(name))
    }
}

impl Set {
    pub(crate) fn len(&self) -> usize {
        self.0.table().len()
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        self.0.relocate(from, walk)
    }

    pub(super) fn size(&self) -> Size {
        self.0.table().tally().size(SLOT_SIZE, ROW_SIZE)
    }

    pub(crate) fn contains(&self, member: &[u8]) -> bool {
        self.0.table().find_name(member).is_some()
    }

    /// Whether it [`contains`](Set::contains) each member.
    pub(crate) fn contains_each<N: AsRef<[u8]>>(&self, members: &[N]) -> Vec<bool> {
        let mut flags = vec![false; members.len()];
        self.0.table().find_names(members, |position, _| flags[position] = true);
        flags
    }

    /// Returns how many members are new.
    pub(crate) fn insert_all<N: AsRef<[u8]>>(&mut self, members: impl Iterator<Item = N>) -> usize {
        if is_few(&members) {
            return members.filter(|member| self.insert(member.as_ref())).count();
        }
        let len = self.len();
        for chunk in chunks(members, |member| member.as_ref().len()) {
            let (mut wanted, mut additions) = (by_hash(&chunk, N::as_ref), Additions::new());
            wanted.dedup_by(|later, first| first.is_same(later));
            self.0.table().find_each_name(&wanted, |member, place| {
                if let Err(rank) = place {
                    additions.insert(rank, [Cell::of(member.name), Cell::UNUSED, Cell::UNUSED]);
                }
            });
            self.0.add(&additions);
        }
        self.len() - len
    }

    /// Returns whether the member is new.
    pub(crate) fn insert(&mut self, member: &[u8]) -> bool {
        let Err(rank) = self.0.table().search_name(member) else { return false };
        self.0.insert(rank, [Cell::of(member), Cell::UNUSED, Cell::UNUSED]);
        true
    }

    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        let Ok((rank, _)) = self.0.table().search_name(member) else { return false };
        self.0.remove(rank..rank + 1);
        true
    }

    /// Returns how many of `members` it had.
    pub(crate) fn remove_all<N: AsRef<[u8]>>(&mut self, members: &[N]) -> usize {
        if members.len() < BATCH_LEN_MIN {
            return members.iter().filter(|member| self.remove(member.as_ref())).count();
        }
        let ranks = self.0.table().ranks_of_names(members);
        self.0.remove_each(&ranks);
        ranks.len()
    }

    /// Removes the member at `rank`, which must exist.
    pub(crate) fn remove_at(&mut self, rank: usize) -> Blob {
        let member = Blob::new(&self.range(rank..rank + 1).next().unwrap_or_default());
        self.0.remove(rank..rank + 1);
        member
    }

    pub(crate) fn range(&self, ranks: Range<usize>) -> impl ExactSizeIterator<Item = Element<'_>> {
        self.0.table().range(ranks).map(|[member, ..]| member.element())
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = Element<'_>> {
        self.range(0..self.len())
    }

    /// One step of a scan: the next cursor, and at least `count` members from `cursor` on.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (u64, Vec<Element<'_>>) {
        let (next, rows) = self.0.table().scan(cursor, count);
        (next, rows.map(|[member, ..]| member.element()).collect())
    }

    pub(crate) fn has_only_integers(&self) -> bool {
        self.iter().all(|member| parse_i64(&member).is_some())
    }

    /// The members in the order in which clients see them.
    pub(crate) fn listing(&self) -> Vec<Element<'_>> {
        let mut members: Vec<_> = self.iter().collect();
        if members.len() <= ORDERED_LEN_MAX && self.has_only_integers() {
            members.sort_by_cached_key(|member| parse_i64(member));
        }
        members
    }
}

impl<N: AsRef<[u8]>> FromIterator<N> for Set {
    fn from_iter<I: IntoIterator<Item = N>>(members: I) -> Set {
        let mut set = Set::default();
        set.insert_all(members.into_iter());
        set
    }
}
