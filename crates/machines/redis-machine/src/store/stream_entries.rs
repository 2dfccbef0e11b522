//! The entries of a stream, packed into blocks.
//!
//! A block starts with the field names of its first entry. An entry is its id, relative to the block's, then its names, or a mark that it
//! has the block's, then its values.

use std::ops::Range;
use std::sync::Arc;

use state_machine::varint::{put_bytes, put_unsigned};

use super::blob::heap_size;
use super::cell::{take_bytes, take_number};
use super::relocation::Walk;
use super::size::Size;
use super::stream::StreamId;
use super::tree::Tree;
use super::visits;

const BLOCK_LEN_MAX: usize = 48;
const BLOCK_BYTES_MAX: usize = 4096;

/// Stands for the block's names. No list of strings is encoded like this.
const SAME_NAMES: &[u8] = &[1];

const UNPACKED_ENTRY_SIZE: u64 = 56;
const UNPACKED_FIELD_SIZE: u64 = 24;

/// With its share of its block.
const ENTRY_SIZE: u64 = 9;

/// Longer names are counted for every entry, since few such entries fit into a block.
const SHARED_NAMES_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    /// By an id that is no higher than any in the block, and higher than all in the block before. None is empty.
    blocks: Tree<StreamId, Block>,
    len: usize,
    pub(super) size: Size,
}

#[derive(Clone, Debug)]
struct Block {
    len: usize,
    bytes: Arc<Vec<u8>>,
    /// Kept from when the block became full until it changes.
    summary: Option<Box<Summary>>,
}

/// What a trim needs to remove a block without reading it.
#[derive(Clone, Debug)]
struct Summary {
    /// Of its entries, as if none came before them.
    size: Size,
    last_names: Range<usize>,
}

/// Where an entry is in its block.
struct Place {
    id: StreamId,
    start: usize,
    names: Range<usize>,
    values: Range<usize>,
}

/// The fields of one entry. They share its block.
#[derive(Clone, Debug)]
pub(crate) struct Fields {
    block: Arc<Vec<u8>>,
    names: Range<usize>,
    values: Range<usize>,
}

fn strings(mut encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || (!encoded.is_empty()).then(|| take_bytes(&mut encoded)))
}

impl Fields {
    /// Names and values, alternating.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        strings(self.names()).zip(strings(self.values())).flat_map(<[_; 2]>::from)
    }

    fn names(&self) -> &[u8] {
        &self.block[self.names.clone()]
    }

    fn values(&self) -> &[u8] {
        &self.block[self.values.clone()]
    }
}

impl Block {
    fn places(&self, base: StreamId) -> impl Iterator<Item = Place> {
        let (mut rest, end) = (&self.bytes[..], self.bytes.len());
        let take_span = move |rest: &mut &[u8]| {
            let len = take_bytes(rest).len();
            end - rest.len() - len..end - rest.len()
        };
        let shared = take_span(&mut rest);
        (0..self.len).map(move |_| {
            visits::count();
            let start = end - rest.len();
            let id = StreamId { ms: base.ms + take_number(&mut rest), sequence: take_number(&mut rest) };
            let names = take_span(&mut rest);
            let names = if matches!(&self.bytes[names.clone()], SAME_NAMES) { shared.clone() } else { names };
            Place { id, start, names, values: take_span(&mut rest) }
        })
    }

    fn summarize(&self, base: StreamId) -> Summary {
        let (mut size, mut last) = (Size::default(), None::<Range<usize>>);
        for Place { names, values, .. } in self.places(base) {
            let before = last.replace(names.clone()).map(|names| &self.bytes[names]);
            size = size + size_between(before, &self.bytes[names], &self.bytes[values], &[]);
        }
        Summary { size, last_names: last.unwrap_or_default() }
    }

    fn entry(&self, Place { id, names, values, .. }: Place) -> (StreamId, Fields) {
        (id, Fields { block: self.bytes.clone(), names, values })
    }
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        self.blocks.relocate(from, walk, |block, walk| {
            walk.node(&mut block.bytes, 0).into_iter().for_each(|bytes| walk.vec(bytes))
        })
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<Fields> {
        self.starting_at(id).next().filter(|(found, _)| *found == id).map(|(_, fields)| fields)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (StreamId, Fields)> {
        self.starting_at(StreamId::MIN)
    }

    /// The entries from `first` on.
    pub(crate) fn starting_at(&self, first: StreamId) -> impl Iterator<Item = (StreamId, Fields)> {
        self.blocks.range(self.blocks_through(first).saturating_sub(1)..usize::MAX).flat_map(
            move |(base, block)| {
                block.places(*base).skip_while(move |place| place.id < first).map(|place| block.entry(place))
            },
        )
    }

    pub(crate) fn after(&self, id: StreamId) -> impl Iterator<Item = (StreamId, Fields)> {
        id.next().into_iter().flat_map(|first| self.starting_at(first))
    }

    /// The entries from `last` back to the first.
    pub(crate) fn back_from(&self, last: StreamId) -> impl Iterator<Item = (StreamId, Fields)> {
        self.blocks.range(0..self.blocks_through(last)).rev().flat_map(move |(base, block)| {
            let mut places = Vec::with_capacity(block.len);
            places.extend(block.places(*base).take_while(|place| place.id <= last));
            places.into_iter().rev().map(|place| block.entry(place))
        })
    }

    /// All but the first `count` entries.
    pub(crate) fn skipping(&self, mut count: usize) -> impl Iterator<Item = (StreamId, Fields)> {
        let blocks = self.blocks.iter().filter_map(move |(base, block)| {
            let skipped = count.min(block.len);
            count -= skipped;
            (skipped < block.len).then(|| block.places(*base).skip(skipped).map(|place| block.entry(place)))
        });
        blocks.flatten()
    }

    /// Stores an entry with these names and values, alternating.
    pub(crate) fn insert<'a>(&mut self, id: StreamId, fields: impl Iterator<Item = &'a [u8]>) {
        let mut columns = [Vec::new(), Vec::new()];
        fields.enumerate().for_each(|(at, field)| put_bytes(&mut columns[at % 2], field));
        let [names, values] = columns;
        let last = self.back_from(StreamId::MAX).next();
        let size = if last.as_ref().is_none_or(|(last, _)| *last < id) {
            size_between(last.as_ref().map(|(_, fields)| fields.names()), &names, &values, &[])
        } else {
            // Only a payload that Redis did not write has its entries out of order.
            self.remove(id);
            self.split_after(id);
            self.size_at(id, &names, &values)
        };
        self.append(id, &names, &values);
        self.len += 1;
        self.size = self.size + size;
    }

    /// Returns whether the entry existed.
    pub(crate) fn remove(&mut self, id: StreamId) -> bool {
        let Some(rank) = self.blocks_through(id).checked_sub(1) else { return false };
        let Some((base, block)) = self.blocks.at(rank) else { return false };
        let Some(place) = block.places(*base).find(|place| place.id == id) else { return false };
        let size = self.size_at(id, &block.bytes[place.names], &block.bytes[place.values.clone()]);
        self.cut(rank, place.start..place.values.end, 1);
        self.len -= 1;
        self.size = self.size - size;
        true
    }

    /// How many entries have a lower id, up to `limit`.
    pub(crate) fn count_below(&self, id: StreamId, limit: usize) -> usize {
        let Some(last) = self.blocks_through(id).checked_sub(1) else { return 0 };
        let mut count = 0;
        for (rank, (base, block)) in self.blocks.range(0..last + 1).enumerate() {
            count += if rank < last {
                block.len
            } else {
                block.places(*base).take_while(|place| place.id < id).count()
            };
            if count >= limit {
                return limit;
            }
        }
        count
    }

    /// Removes the first `count` entries, whole blocks at once.
    pub(crate) fn remove_first(&mut self, mut count: usize) {
        while self.blocks.at(0).is_some_and(|(_, block)| block.len <= count) {
            let (base, block) = self.blocks.remove_at(0);
            let Summary { size, last_names } =
                block.summary.as_deref().cloned().unwrap_or_else(|| block.summarize(base));
            // The next entry no longer shares the names of the one before it.
            let next = self
                .blocks
                .at(0)
                .and_then(|(base, next)| Some(&next.bytes[next.places(*base).next()?.names]))
                .unwrap_or_default();
            let unshared = (next.len() - names_size(Some(&block.bytes[last_names]), next)) as u64;
            self.size = self.size + Size { unpacked: 0, ..Size::uniform(unshared) } - size;
            (self.len, count) = (self.len - block.len, count - block.len);
        }
        for id in Vec::from_iter(self.iter().take(count).map(|(id, _)| id)) {
            self.remove(id);
        }
    }

    /// How many blocks start at or before `id`.
    fn blocks_through(&self, id: StreamId) -> usize {
        self.blocks.partition_point(|base| *base <= id)
    }

    fn size_at(&self, id: StreamId, names: &[u8], values: &[u8]) -> Size {
        let (before, after) =
            (id.previous().and_then(|last| self.back_from(last).next()), self.after(id).next());
        let [before, after] = [&before, &after].map(|entry| entry.as_ref().map(|(_, fields)| fields.names()));
        size_between(before, names, values, after.unwrap_or_default())
    }

    /// Adds an entry to the end of its block, which has no later one, or starts a new block.
    fn append(&mut self, id: StreamId, names: &[u8], values: &[u8]) {
        let next = self.blocks_through(id);
        let has_room = |block: &Block| {
            block.len < BLOCK_LEN_MAX && block.bytes.len() + names.len() + values.len() <= BLOCK_BYTES_MAX
        };
        match next.checked_sub(1).and_then(|rank| self.blocks.at(rank)) {
            Some((base, block)) if has_room(block) => self.write(next - 1, *base, id, names, values),
            previous => {
                if let Some((base, block)) =
                    previous.filter(|(_, block)| block.bytes.len() <= 2 * BLOCK_BYTES_MAX)
                {
                    let summary = (block.len > 1).then(|| Box::new(block.summarize(*base)));
                    // A copy has no spare capacity. An allocator may keep that of a buffer that is shrunk.
                    let full = self.blocks.value_mut(next - 1);
                    (full.bytes, full.summary) = (Arc::new(full.bytes.to_vec()), summary);
                }
                self.open_block(next, id, names);
                self.write(next, id, id, names, values);
            }
        }
    }

    fn open_block(&mut self, rank: usize, base: StreamId, names: &[u8]) {
        let mut bytes = Vec::new();
        put_bytes(&mut bytes, names);
        self.blocks.insert_at(rank, base, Block { len: 0, bytes: Arc::new(bytes), summary: None });
    }

    fn write(&mut self, rank: usize, base: StreamId, id: StreamId, names: &[u8], values: &[u8]) {
        let block = self.blocks.value_mut(rank);
        let bytes = Arc::make_mut(&mut block.bytes);
        let names = if take_bytes(&mut &bytes[..]) == names { SAME_NAMES } else { names };
        put_unsigned(bytes, id.ms - base.ms);
        put_unsigned(bytes, id.sequence);
        put_bytes(bytes, names);
        put_bytes(bytes, values);
        (block.len, block.summary) = (block.len + 1, None);
    }

    fn cut(&mut self, rank: usize, span: Range<usize>, count: usize) {
        let block = self.blocks.value_mut(rank);
        (block.len, block.summary) = (block.len - count, None);
        if block.len == 0 {
            self.blocks.remove_at(rank);
            return;
        }
        let bytes = Arc::make_mut(&mut block.bytes);
        bytes.drain(span);
        if bytes.len() < bytes.capacity() / 3 {
            bytes.shrink_to_fit();
        }
    }

    /// Moves the entries that follow `id` in its block to a new one.
    fn split_after(&mut self, id: StreamId) {
        let next = self.blocks_through(id);
        let Some((base, block)) = next.checked_sub(1).and_then(|rank| self.blocks.at(rank)).cloned() else {
            return;
        };
        let later: Vec<_> = block.places(base).filter(|place| place.id > id).collect();
        let Some(first) = later.first() else { return };
        self.open_block(next, first.id, &block.bytes[first.names.clone()]);
        for place in &later {
            self.write(
                next,
                first.id,
                place.id,
                &block.bytes[place.names.clone()],
                &block.bytes[place.values.clone()],
            );
        }
        self.cut(next - 1, first.start..block.bytes.len(), later.len());
    }
}

/// What an entry adds to the estimates. Blocks depend on history, so names count wherever they differ from those of the entry before.
fn size_between(before: Option<&[u8]>, names: &[u8], values: &[u8], after: &[u8]) -> Size {
    let bytes =
        values.len() + names_size(before, names) + names_size(Some(names), after) - names_size(before, after);
    let fields = strings(names).chain(strings(values)).map(|field| UNPACKED_FIELD_SIZE + heap_size(field));
    Size { unpacked: UNPACKED_ENTRY_SIZE + fields.sum::<u64>(), ..Size::uniform(ENTRY_SIZE + bytes as u64) }
}

fn names_size(previous: Option<&[u8]>, names: &[u8]) -> usize {
    if previous == Some(names) && names.len() <= SHARED_NAMES_MAX { 0 } else { names.len() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use types::Rng;

    use super::*;

    #[test]
    fn entries_act_like_a_map_and_their_size_depends_on_content_alone() {
        let (mut rng, mut entries, mut model) = (Rng::new(1), Entries::default(), BTreeMap::new());
        let owned =
            |(id, fields): (StreamId, Fields)| (id, fields.iter().map(<[u8]>::to_vec).collect::<Vec<_>>());
        for step in 0..3_000 {
            let id = StreamId {
                ms: if step % 2 == 0 { step / 4 } else { rng.below(step / 4 + 1) },
                sequence: rng.below(3),
            };
            if rng.below(3) == 0 {
                assert_eq!(entries.remove(id), model.remove(&id).is_some());
            } else {
                let fields = vec![
                    vec![1; rng.below(3) as usize],
                    vec![7; *rng.pick(&[0, 1, 5, 9, 200, 5_000]).unwrap()],
                ];
                entries.insert(id, fields.iter().map(Vec::as_slice));
                model.insert(id, fields);
            }
            assert_eq!(
                entries.back_from(id).next().map(|it| it.0),
                model.range(..=id).next_back().map(|it| *it.0)
            );
        }
        let first = *model.keys().nth(300).unwrap();
        assert_eq!((entries.count_below(first, usize::MAX), entries.count_below(first, 7)), (300, 7));
        entries.remove_first(300);
        let model = model.split_off(&first);
        assert!(entries.skipping(100).map(owned).eq(model.clone().into_iter().skip(100)));
        let mut rebuilt = Entries::default();
        model.iter().for_each(|(id, fields)| rebuilt.insert(*id, fields.iter().map(Vec::as_slice)));
        assert_eq!((entries.len, entries.size), (rebuilt.len, rebuilt.size));
    }
}
