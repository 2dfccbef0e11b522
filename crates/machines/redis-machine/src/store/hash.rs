//! Hashes, and the expiry times of their fields.

use std::ops::Range;
use std::sync::Arc;

use super::blob::{Name, hash_of, name_heap_size};
use super::block::{Block, Layout, Row};
use super::cell::{Cell, Element};
use super::live_fields::LiveFields;
use super::relocation::{Walk, after};
use super::rows::{Additions, BATCH_LEN_MIN, Rows, Table, by_hash, chunks, is_few};
use super::size::Size;
use super::tree::Tree;

const SLOT_SIZE: u64 = 72;
const ROW_SIZE: u64 = 4;
const DEADLINE_SIZE: u64 = 88;
const DEADLINES_SIZE: u64 = 176;

/// What the two trees take besides that: for a field, and for a hash.
const DEADLINE_SLACK: u64 = 10;
const DEADLINES_SLACK: u64 = 64;

#[derive(Clone, Debug)]
pub(crate) enum Hash {
    /// No field expires. The block's counter is that of insertions.
    Small(Block<Columns>),
    Large(Arc<Large>),
}

/// Name, value and [`Field::order`], in the order of the [`Name`]s.
#[derive(Clone, Debug)]
pub(crate) struct Columns;

impl Layout for Columns {
    const COLUMNS: usize = 3;
    const STRINGS: usize = 2;
    const HAS_COUNTER: bool = true;
    const HASHES_KEY: bool = true;

    fn key([name, ..]: Row<'_>) -> u64 {
        hash_of(&name.element()).into()
    }
}

impl Default for Hash {
    fn default() -> Hash {
        Hash::Small(Block::empty())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Large {
    rows: Rows<Columns>,
    insertions: u64,
    deadlines: Option<Box<Deadlines>>,
}

#[derive(Clone, Debug, Default)]
struct Deadlines {
    by_name: Tree<Name, i64>,
    by_time: Tree<(i64, Name), ()>,
    /// What the long names take, which both trees share.
    names_size: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'a> {
    pub(crate) name: Element<'a>,
    pub(crate) value: Element<'a>,
    /// How many fields had been inserted before it.
    pub(crate) order: u64,
}

/// Where a field that is written goes.
#[derive(Clone, Copy)]
struct Target {
    /// The rank of the old field, or the rank for a new one.
    rank: Result<usize, usize>,
    order: u64,
    /// The position of the last pair with its name.
    last: usize,
}

fn field_of([name, value, order]: Row<'_>) -> Field<'_> {
    Field { name: name.element(), value: value.element(), order: order.count() }
}

impl Hash {
    pub(crate) fn len(&self) -> usize {
        self.table().len()
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        let Large { rows, deadlines, .. } = match self {
            Hash::Small(block) => {
                block.relocate(walk);
                return None;
            }
            Hash::Large(large) => walk.node(large, from)?,
        };
        rows.relocate(from, walk).or_else(|| {
            let Deadlines { by_name, by_time, .. } = &mut **deadlines.as_mut()?;
            after(rows.table().len(), from, |from| {
                let next = by_name.relocate(from, walk, |_, _| ());
                next.or_else(|| after(by_name.len(), from, |from| by_time.relocate(from, walk, |_, _| ())))
            })
        })
    }

    pub(super) fn size(&self) -> Size {
        let size = self.table().tally().size(SLOT_SIZE, ROW_SIZE);
        let Some(deadlines) = self.deadlines() else { return size };
        let more = DEADLINES_SIZE + deadlines.by_name.len() as u64 * DEADLINE_SIZE;
        let slack = DEADLINES_SLACK + deadlines.by_name.len() as u64 * DEADLINE_SLACK + deadlines.names_size;
        Size {
            small_packed: size.unpacked + more,
            packed: size.packed + more,
            slack: size.slack + slack,
            ..size
        }
    }

    pub(crate) fn insertions(&self) -> u64 {
        match self {
            Hash::Small(block) => block.counter().into(),
            Hash::Large(large) => large.insertions,
        }
    }

    pub(crate) fn set_insertions(&mut self, insertions: u64) {
        match (self, u16::try_from(insertions)) {
            (Hash::Small(block), Ok(counter)) => block.set_counter(counter),
            (hash, _) => hash.large().insertions = insertions,
        }
    }

    /// The fields with these ranks in the order of their [`Name`]s.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl ExactSizeIterator<Item = Field<'_>> {
        self.table().range(ranks).map(field_of)
    }

    /// One step of a scan: the next cursor, and at least `count` fields from `cursor` on.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (u64, Vec<Field<'_>>) {
        let (next, rows) = self.table().scan(cursor, count);
        (next, rows.map(field_of).collect())
    }

    /// All fields in insertion order, expired or not.
    pub(crate) fn listing(&self) -> Vec<Field<'_>> {
        LiveFields::new(self, i64::MIN).listing()
    }

    pub(crate) fn get(&self, field: &[u8]) -> Option<Element<'_>> {
        self.table().find_name(field).map(|[_, value, _]| value.element())
    }

    /// As [`get`](Hash::get) for each field.
    pub(crate) fn get_each(&self, fields: &[&[u8]]) -> Vec<Option<Element<'_>>> {
        let mut values = vec![None; fields.len()];
        self.table().find_names(fields, |position, [_, value, _]| values[position] = Some(value.element()));
        values
    }

    /// As [`insert`](Hash::insert) for each field and value in turn. Returns how many fields are new.
    pub(crate) fn insert_all<N: AsRef<[u8]>>(&mut self, pairs: &[[N; 2]]) -> usize {
        let pairs = pairs.iter().map(|pair| pair.each_ref().map(N::as_ref));
        if is_few(&pairs) {
            return pairs.filter(|[field, value]| self.insert(field, value)).count();
        }
        let (len, mut insertions) = (self.len(), self.insertions());
        for chunk in chunks(pairs, |[field, value]| field.len() + value.len()) {
            self.insert_chunk(&chunk, |_| {
                insertions += 1;
                insertions - 1
            });
        }
        self.set_insertions(insertions);
        self.len() - len
    }

    /// The same for pairs that come with their [`Field::order`]. It does not count them as insertions.
    pub(crate) fn insert_all_in_order<N: AsRef<[u8]>>(&mut self, fields: &[([N; 2], u64)]) {
        let pairs = Vec::from_iter(fields.iter().map(|(pair, _)| pair.each_ref().map(N::as_ref)));
        self.insert_chunk(&pairs, |position| fields[position].1);
    }

    /// `new_order` gets the position at which each new field first comes, in ascending order.
    fn insert_chunk(&mut self, pairs: &[[&[u8]; 2]], mut new_order: impl FnMut(usize) -> u64) {
        let (mut wanted, mut last) = (by_hash(pairs, |[field, _]| field), Vec::from_iter(0..pairs.len()));
        wanted.dedup_by(|later, first| {
            let is_repeated = first.is_same(later);
            if is_repeated {
                last[first.position] = later.position;
            }
            is_repeated
        });
        let mut targets = vec![None; pairs.len()];
        self.table().find_each_name(&wanted, |field, place| {
            let (rank, order) =
                (place.map(|(rank, _)| rank), place.map_or(0, |(_, [.., order])| order.count()));
            targets[field.position] = Some(Target { rank, order, last: last[field.position] });
        });
        for (position, target) in targets.iter_mut().enumerate() {
            if let Some(Target { rank: Err(_), order, .. }) = target {
                *order = new_order(position);
            }
        }
        let mut additions = Additions::new();
        for Target { rank, order, last } in wanted.iter().filter_map(|field| targets[field.position]) {
            let row = [Cell::of(pairs[last][0]), Cell::of(pairs[last][1]), Cell::Number(order as i64)];
            match rank {
                Ok(rank) => additions.replace(rank, row),
                Err(rank) => additions.insert(rank, row),
            }
        }
        self.edit(|rows| rows.add(&additions));
    }

    /// Returns whether the field is new. An old one keeps its expiry time.
    pub(crate) fn insert(&mut self, field: &[u8], value: &[u8]) -> bool {
        let is_new = self.insert_in_order(field, value, self.insertions());
        if is_new {
            self.set_insertions(self.insertions() + 1);
        }
        is_new
    }

    fn insert_in_order(&mut self, field: &[u8], value: &[u8], order: u64) -> bool {
        let found = self.table().search_name(field).map(|(rank, [.., order])| (rank, order.count()));
        let row = |order: u64| [Cell::of(field), Cell::of(value), Cell::Number(order as i64)];
        self.edit(|rows| match found {
            Ok((rank, old_order)) => rows.replace(rank, row(old_order)),
            Err(rank) => rows.insert(rank, row(order)),
        });
        found.is_err()
    }

    pub(crate) fn remove(&mut self, field: &[u8]) -> bool {
        self.persist(field);
        let Ok((rank, _)) = self.table().search_name(field) else { return false };
        self.edit(|rows| rows.remove(rank..rank + 1));
        true
    }

    /// Returns how many of `fields` it had.
    pub(crate) fn remove_all(&mut self, fields: &[&[u8]]) -> usize {
        if fields.len() < BATCH_LEN_MIN {
            return fields.iter().filter(|field| self.remove(field)).count();
        }
        for field in fields {
            self.persist(field);
        }
        let ranks = self.table().ranks_of_names(fields);
        self.edit(|rows| rows.remove_each(&ranks));
        ranks.len()
    }

    /// The last millisecond in which a field exists.
    pub(crate) fn expires_ms(&self, field: &[u8]) -> Option<i64> {
        self.deadlines()?.by_name.find_name(field).copied()
    }

    /// The field that expires first, after its time.
    pub(crate) fn first_deadline(&self) -> Option<&(i64, Name)> {
        self.deadlines()?.by_time.at(0).map(|(deadline, ())| deadline)
    }

    /// How many fields have expired.
    pub(crate) fn count_expired(&self, now_ms: i64) -> usize {
        self.deadlines().map_or(0, |deadlines| deadlines.by_time.partition_point(|(ms, _)| *ms < now_ms))
    }

    pub(crate) fn is_expired(&self, field: &[u8], now_ms: i64) -> bool {
        self.expires_ms(field).is_some_and(|ms| ms < now_ms)
    }

    /// Sets the expiry time of a field, which must exist.
    pub(crate) fn expire_at(&mut self, field: &[u8], time_ms: i64) {
        let (deadlines, name) = (self.large().deadlines.get_or_insert_default(), Name::new(field));
        if let Some(old) = deadlines.by_name.insert(name.clone(), time_ms) {
            deadlines.by_time.remove(&(old, name.clone()));
        } else {
            deadlines.names_size += name_heap_size(field);
        }
        deadlines.by_time.insert((time_ms, name), ());
    }

    /// Removes a field's expiry time, and returns whether it had one.
    pub(crate) fn persist(&mut self, field: &[u8]) -> bool {
        let Some(old) = self.expires_ms(field) else { return false };
        self.large().deadlines.take_if(|deadlines| {
            let name = Name::new(field);
            deadlines.names_size -= name_heap_size(field);
            deadlines.by_name.remove(&name);
            deadlines.by_time.remove(&(old, name));
            deadlines.by_name.is_empty()
        });
        true
    }

    #[inline]
    fn table(&self) -> Table<'_, Columns> {
        match self {
            Hash::Small(block) => Table::Leaf(block),
            Hash::Large(large) => large.rows.table(),
        }
    }

    fn deadlines(&self) -> Option<&Deadlines> {
        if let Hash::Large(large) = self { large.deadlines.as_deref() } else { None }
    }

    fn edit(&mut self, change: impl FnOnce(&mut Rows<Columns>)) {
        let Hash::Small(block) = self else { return change(&mut self.large().rows) };
        let (counter, mut rows) = (block.counter(), Rows::Leaf(block.clone()));
        change(&mut rows);
        *self = match rows {
            Rows::Leaf(block) => Hash::Small(block),
            rows => Hash::Large(Arc::new(Large { rows, insertions: 0, deadlines: None })),
        };
        self.set_insertions(counter.into());
    }

    fn large(&mut self) -> &mut Large {
        match self {
            Hash::Large(large) => Arc::make_mut(large),
            Hash::Small(block) => {
                let (insertions, rows) = (block.counter().into(), Rows::Leaf(block.clone()));
                *self = Hash::Large(Arc::new(Large { rows, insertions, deadlines: None }));
                self.large()
            }
        }
    }
}
