//! Streams.

use std::fmt;

use super::groups::Groups;
use super::size::Size;
use super::stream_entries::Entries;

const STREAM_SIZE: u64 = 112;

/// The first block, and the nodes above it.
const INDEX_SIZE: u64 = 128;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId {
    pub(crate) ms: u64,
    pub(crate) sequence: u64,
}

types::wire_fields! { StreamId { ms, sequence } }

impl StreamId {
    pub(crate) const MIN: StreamId = StreamId { ms: 0, sequence: 0 };
    pub(crate) const MAX: StreamId = StreamId { ms: u64::MAX, sequence: u64::MAX };

    pub(crate) fn next(self) -> Option<StreamId> {
        match self.sequence.checked_add(1) {
            Some(sequence) => Some(StreamId { sequence, ..self }),
            None => Some(StreamId { ms: self.ms.checked_add(1)?, sequence: 0 }),
        }
    }

    pub(crate) fn previous(self) -> Option<StreamId> {
        match self.sequence.checked_sub(1) {
            Some(sequence) => Some(StreamId { sequence, ..self }),
            None => Some(StreamId { ms: self.ms.checked_sub(1)?, sequence: u64::MAX }),
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    /// Code that adds one must keep `last_id` and `entries_added` up to date.
    pub(crate) entries: Entries,
    pub(crate) last_id: StreamId,
    pub(crate) max_deleted_id: StreamId,
    pub(crate) entries_added: u64,
    pub(crate) groups: Groups,
}

impl Stream {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The first entry's id, or 0-0.
    pub(crate) fn first_id(&self) -> StreamId {
        self.entries.iter().next().map_or(StreamId::MIN, |(id, _)| id)
    }

    pub(crate) fn has_entry_after(&self, id: StreamId) -> bool {
        self.entries.after(id).next().is_some()
    }

    /// As `XDEL` does. Returns whether the entry existed.
    pub(crate) fn delete(&mut self, id: StreamId) -> bool {
        let existed = self.entries.remove(id);
        if existed {
            self.max_deleted_id = self.max_deleted_id.max(id);
        }
        existed
    }

    pub(super) fn size(&self) -> Size {
        let rest = STREAM_SIZE + self.groups.size();
        self.entries.size + Size { unpacked: rest, ..Size::uniform(rest + INDEX_SIZE) }
    }

    /// Whether `XDEL` may have removed an entry at or after `id`.
    pub(crate) fn has_gap_from(&self, id: StreamId) -> bool {
        self.len() > 0
            && self.max_deleted_id != StreamId::MIN
            && self.max_deleted_id >= self.first_id().max(id)
    }

    /// How many entries were ever added up to and including `id`, if that can be known.
    pub(crate) fn entries_added_through(&self, id: StreamId) -> Option<u64> {
        if self.entries_added == 0 || id == self.last_id || (self.len() == 0 && id < self.last_id) {
            return Some(self.entries_added);
        }
        let first = self.first_id();
        let has_no_gap = self.max_deleted_id == StreamId::MIN || self.max_deleted_id < first;
        let trimmed = self.entries_added.saturating_sub(self.len() as u64);
        (has_no_gap && id <= first && id < self.last_id).then(|| trimmed + u64::from(id == first))
    }
}
