//! Appending batches and making them durable.

use bytes::Bytes;
use types::{Buggify, Rope, Slot, SlotState, assert_invariant, buggify, planted};

use super::api::{LogOp, WriteLogError};
use super::continuation::{Continuation, JournalMark};
use super::description::{BatchOp, Description};
use super::sector::SECTOR_LEN;
use super::segment::{self, GROWTH_BYTES, HEADER_SECTORS};
use super::state::{Location, after};
use super::{Entry, Log};
use crate::{Disk, DiskError, DiskFile};

/// Bytes of records that are written as one batch at most.
pub(super) const BATCH_BYTES_MAX: u64 = 1 << 30;

/// The first size of a log that [starts small](super::LogOptions::starts_small).
const SMALL_BYTES: u64 = 64 << 10;

/// The next batch reuses the lists of a batch that had at most this many operations.
const KEPT_OPS_MAX: usize = 16;

/// What was appended since the last sync: the next batch on disk.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub ops: Vec<BatchOp>,
    pub records: Vec<Rope>,
    /// Bytes of `records`.
    pub records_len: usize,
    /// How many of `ops` were handed to the journal.
    pub journaled: usize,
    /// Whether it sets the meta record, or replaces or forgets records other than by compaction.
    pub rewrites: bool,
    /// Whether anything was appended: also a batch that only sets the meta record.
    any: bool,
    /// What the log was before.
    before: Option<Before>,
}

#[derive(Debug)]
struct Before {
    first: Slot,
    last: Slot,
    tail_damaged: bool,
}

impl<D: Disk> Log<D> {
    /// Appends changes that take effect together or not at all. They are visible at once, and durable when the
    /// next [`sync`](Log::sync) returns.
    ///
    /// # Errors
    /// [`WriteLogError::TooLarge`] refuses a batch and leaves the log as it was.
    ///
    /// # Panics
    /// If a put would leave a gap or falls below the first slot (`LogContiguous`). Nothing of the batch is appended then.
    pub fn append(&mut self, ops: &[LogOp]) -> Result<(), WriteLogError> {
        if self.failed {
            return Err(WriteLogError::Failed);
        }
        let bounds = self.check(ops)?;
        let state = &self.state;
        self.pending.before.get_or_insert(Before {
            first: state.first,
            last: state.last,
            tail_damaged: state.tail_damaged,
        });
        self.pending.any |= !ops.is_empty();
        ops.iter().for_each(|op| self.take(op));
        self.assert_bounds(bounds);
        Ok(())
    }

    /// Replaces the meta record by one that a crash may lose. The next batch stores it.
    pub fn set_meta_lazily(&mut self, meta: Bytes) {
        self.state.meta = SlotState::Ok(meta);
    }

    /// Makes everything appended durable, with one write and one sync of a file. The log needs no journal afterwards.
    ///
    /// # Errors
    /// [`WriteLogError::Disk`]. What is on the disk is then unknown for ever: the log refuses everything
    /// afterwards, and must be opened again. A sync that failed may not be tried again, because the system may
    /// have dropped the data ("Can Applications Recover from fsync Failures?", USENIX ATC 2020).
    pub fn sync(&mut self) -> Result<(), WriteLogError> {
        self.sync_with(None)
    }

    /// As [`sync`](Log::sync), and says with `mark` that later records may be in a journal.
    ///
    /// # Errors
    /// As there.
    pub fn sync_with(&mut self, mark: Option<JournalMark>) -> Result<(), WriteLogError> {
        if self.failed {
            return Err(WriteLogError::Failed);
        }
        if !self.pending.any && mark.is_none() && self.continuation.is_none() {
            return Ok(());
        }
        self.pending.ops.extend(mark.map(|mark| BatchOp::Mark { mark, next: after(self.state.last) }));
        self.continuation = mark.map(|JournalMark { stream, .. }| {
            let was_marked = self.continuation.is_some_and(|before| before.stream == stream);
            Continuation { stream, may_journal: was_marked && !self.pending.rewrites }
        });
        self.failed = true;
        planted!(FailureIsForgotten in self.options => self.failed = false);
        self.write_batch()?;
        self.failed = false;
        Ok(())
    }

    /// Checks the preconditions of `ops` without applying them. Returns the first and the last slot that they will leave.
    fn check(&self, ops: &[LogOp]) -> Result<(Slot, Slot), WriteLogError> {
        let (mut first, mut last) = (self.state.first, self.state.last);
        let mut bytes = self.pending.records_len as u64;
        for op in ops {
            match op {
                LogOp::SetMeta(meta) => bytes += meta.len() as u64,
                LogOp::Put(slot, record) => {
                    assert_invariant!(
                        first <= *slot && *slot <= after(last),
                        LogContiguous,
                        "writing slot {slot} to a log that holds slots {first} to {last}"
                    );
                    last = last.max(*slot);
                    bytes += record.len() as u64;
                }
                LogOp::TruncateFrom(slot) => last = last.min(slot.prev().max(first.prev())),
                LogOp::CompactTo(slot) => {
                    first = first.max(after(*slot));
                    last = last.max(*slot);
                }
                LogOp::ResetTo { at } => (first, last) = (after(*at), *at),
            }
        }
        if bytes > BATCH_BYTES_MAX {
            return Err(WriteLogError::TooLarge { bytes, bytes_max: BATCH_BYTES_MAX });
        }
        Ok((first, last))
    }

    /// The postcondition of an append. A record that outlived a truncation or a compaction could be read back as if it were valid.
    fn assert_bounds(&self, (first, last): (Slot, Slot)) {
        let state = &self.state;
        assert_invariant!(
            (state.first, state.last) == (first, last),
            RecordsWithinBounds,
            "the log holds slots {} to {}, and its operations leave {first} to {last}",
            state.first,
            state.last
        );
        let (lowest, highest) = (state.records.first_key_value(), state.records.last_key_value());
        for (slot, _) in lowest.into_iter().chain(highest) {
            assert_invariant!(
                first <= *slot && *slot <= last,
                RecordsWithinBounds,
                "slot {slot} has a record, and the log holds slots {first} to {last}"
            );
        }
    }

    fn take(&mut self, op: &LogOp) {
        self.pending.rewrites |= match op {
            LogOp::Put(slot, _) => *slot <= self.state.last,
            LogOp::CompactTo(_) => false,
            LogOp::SetMeta(_) | LogOp::TruncateFrom(_) | LogOp::ResetTo { .. } => true,
        };
        let op = match op {
            LogOp::SetMeta(meta) => {
                self.state.meta = SlotState::Ok(meta.clone());
                return;
            }
            LogOp::Put(slot, record) => {
                let index = self.pending.ops.len();
                self.state.put(*slot, Entry::Pending { index, record: record.clone() });
                self.pending.records.push(record.clone());
                self.pending.records_len += record.len();
                put(*slot, record)
            }
            LogOp::TruncateFrom(slot) => {
                self.state.truncate_from(*slot);
                BatchOp::TruncateFrom(*slot)
            }
            LogOp::CompactTo(slot) => {
                self.state.compact_to(*slot);
                BatchOp::CompactTo(*slot)
            }
            LogOp::ResetTo { at } => {
                self.state.reset_to(*at);
                BatchOp::ResetTo(*at)
            }
        };
        self.pending.ops.push(op);
    }

    fn write_batch(&mut self) -> Result<(), WriteLogError> {
        let mut pending = std::mem::take(&mut self.pending);
        let description = self.describe(&mut pending);
        let low = description.low();
        let mut encoder = std::mem::take(&mut self.encoder);
        let layout = encoder.begin(&description);
        pending.ops = description.ops;
        let total = layout.total();
        let compacts = pending.ops.iter().any(|op| matches!(op, BatchOp::CompactTo(_)));
        self.make_segment(total, compacts && self.state.records.is_empty())?;
        // A file grows only for a batch, whose sync makes that durable.
        let synced_sectors = self.segments[&self.current].bytes / SECTOR_LEN as u64;
        self.grow_for(total)?;
        let (stamp, bytes) =
            encoder.finish(self.current, self.next_sector, self.chain.next, &pending.records, synced_sectors);
        assert_invariant!(
            bytes.len() as u64 == total * SECTOR_LEN as u64,
            SyncStoresAll,
            "a batch of {} bytes was allocated {total} sectors",
            bytes.len()
        );
        let removes = pending.ops.iter().any(|op| matches!(op, BatchOp::CompactTo(_) | BatchOp::ResetTo(_)));
        planted!(RemovalBeforeSync in self.options => if removes { self.remove_unused_segments()? });
        let offset = self.next_sector * SECTOR_LEN as u64;
        self.write_current(offset, bytes)?;
        let data = self.next_sector + layout.head;
        self.next_sector += total;
        self.chain.push(low, stamp);
        self.settle(&pending, data);
        self.announce_next_segment();
        if encoder.is_small() {
            self.encoder = encoder;
        }
        if pending.ops.len() <= KEPT_OPS_MAX {
            pending.ops.clear();
            pending.records.clear();
            self.pending.ops = pending.ops;
            self.pending.records = pending.records;
        }
        let tidies = buggify!(self.options.buggify, "storage.remove.unasked");
        if tidies || (removes && !buggify!(self.options.buggify, "storage.remove.later")) {
            self.remove_unused_segments()?;
        }
        Ok(())
    }

    /// Moves the operations of `pending` into its description.
    fn describe(&mut self, pending: &mut Pending) -> Description {
        let (first, last, tail_damaged) = match &pending.before {
            Some(before) => (before.first, before.last, before.tail_damaged),
            None => (self.state.first, self.state.last, self.state.tail_damaged),
        };
        Description {
            data_len: u32::try_from(pending.records_len).expect("a batch is limited in bytes"),
            prev_stamp: self.chain.stamp,
            tail_damaged,
            first,
            last,
            lows: self.chain.lows,
            meta: self.meta_to_write(),
            ops: std::mem::take(&mut pending.ops),
        }
    }

    fn meta_to_write(&mut self) -> SlotState<Bytes> {
        let meta = self.state.meta.clone();
        planted!(MetaAfterRecords in self.options => return std::mem::replace(&mut self.previous_meta, meta));
        planted!(MetaIsNotRepeated in self.options =>
            if std::mem::replace(&mut self.previous_meta, meta.clone()) == meta { return SlotState::Missing });
        meta
    }

    /// Starts a new segment if the batch does not fit. A batch that `empties` the log leaves a large segment too, so that it can be
    /// removed. One that was cut short is never extended: that would hide the cut.
    fn make_segment(&mut self, sectors: u64, empties: bool) -> Result<(), WriteLogError> {
        let bytes_max =
            if empties { self.options.segment_bytes.min(2 * GROWTH_BYTES) } else { self.current_bytes_max() };
        if empties {
            // Whoever empties a log may need the space.
            self.disk.discard_prepared();
            self.is_next_announced = false;
        }
        let is_too_short = std::mem::take(&mut self.is_too_short);
        let fits = (self.next_sector + sectors) * SECTOR_LEN as u64 <= bytes_max
            && !buggify!(self.options.buggify, "storage.roll.early")
            && !is_too_short;
        if !fits && self.next_sector > HEADER_SECTORS {
            let number = self.current + 1;
            let bytes = self.growth_bytes();
            let created =
                segment::create(&self.disk, self.identity, number, self.chain.next, bytes, &self.options)?;
            if let Some(full) = self.segments.get_mut(&self.current) {
                full.end_sector = self.next_sector;
            }
            self.is_prepared = created.bytes > bytes.max(HEADER_SECTORS * SECTOR_LEN as u64);
            self.is_next_announced = false;
            self.segments.insert(number, created);
            (self.current, self.next_sector) = (number, HEADER_SECTORS);
        }
        Ok(())
    }

    /// Makes the current file long enough for a batch of so many sectors.
    fn grow_for(&mut self, sectors: u64) -> Result<(), WriteLogError> {
        let end = (self.next_sector + sectors) * SECTOR_LEN as u64;
        let grown = match buggify!(self.options.buggify, "storage.grow.no_further") {
            true => end,
            false => self.grown_bytes(end),
        };
        match self.segments.get_mut(&self.current) {
            Some(segment) if segment.bytes < end => {
                segment.file.allocate(grown)?;
                if buggify!(self.options.buggify, "storage.grow.synced") {
                    segment.file.sync()?;
                }
                segment.bytes = grown;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Space comes back a segment at a time, so a small log has small segments. A large one has few files.
    fn segment_bytes_wanted(&self) -> u64 {
        let log_bytes: u64 = self.segments.values().map(|segment| segment.bytes).sum();
        (log_bytes / 4).max(4 * GROWTH_BYTES).min(self.options.segment_bytes)
    }

    /// Where the segment that is written ends.
    fn current_bytes_max(&self) -> u64 {
        if self.is_prepared { self.segments[&self.current].bytes } else { self.segment_bytes_wanted() }
    }

    /// Has the disk prepare the next segment once this one is half full. A batch that makes its file grow takes ten times as long as
    /// others, and all members meet that at the same entry, so a quorum does not hide it.
    fn announce_next_segment(&mut self) {
        if !self.is_next_announced && 2 * self.next_sector * SECTOR_LEN as u64 >= self.current_bytes_max() {
            self.is_next_announced = true;
            self.disk.prepare(self.segment_bytes_wanted().next_multiple_of(SECTOR_LEN as u64));
        }
    }

    /// The size to which a file grows that must hold `bytes`.
    pub(super) fn grown_bytes(&self, bytes: u64) -> u64 {
        let grown = bytes.next_multiple_of(self.growth_bytes());
        if self.options.starts_small { grown.min(bytes.next_power_of_two().max(SMALL_BYTES)) } else { grown }
    }

    fn growth_bytes(&self) -> u64 {
        if buggify!(self.options.buggify, "storage.grow.by_a_sector") {
            return SECTOR_LEN as u64;
        }
        let segment = self.options.segment_bytes.next_multiple_of(SECTOR_LEN as u64);
        GROWTH_BYTES.min(segment).max(SECTOR_LEN as u64)
    }

    fn write_current(&mut self, offset: u64, bytes: &[u8]) -> Result<(), WriteLogError> {
        let segment = self.segments.get_mut(&self.current).ok_or(WriteLogError::Failed)?;
        put_down(&mut segment.file, offset, bytes, &self.options.buggify)?;
        if buggify!(self.options.buggify, "storage.write.twice") {
            segment.file.write_at(offset, bytes)?;
        }
        planted!(SyncDoesNothing in self.options => return Ok(()));
        planted!(FailedSyncIsRetried in self.options =>
            return Ok(segment.file.sync().or_else(|_| segment.file.sync())?));
        segment.file.sync()?;
        if buggify!(self.options.buggify, "storage.sync.twice") {
            segment.file.sync()?;
        }
        Ok(())
    }

    /// The records of the batch are on disk now: remembers where, and frees their bytes.
    fn settle(&mut self, pending: &Pending, data: u64) {
        let mut offset = 0;
        for (at, op) in pending.ops.iter().enumerate() {
            let BatchOp::Put { slot, len, crc } = *op else { continue };
            let place = Location { segment: self.current, data, offset, len, crc };
            offset += len;
            // A later operation of the same batch may have replaced or removed this record.
            if let Some(entry) = self.state.record_mut(slot)
                && matches!(entry, Entry::Pending { index, .. } if *index == at)
            {
                *entry = Entry::Stored(place);
            }
        }
        assert_invariant!(
            offset as usize == pending.records_len,
            SyncStoresAll,
            "a batch describes {offset} bytes of records, and holds {}",
            pending.records_len
        );
    }

    /// Removes the oldest segments that hold no record any more. One at a time and durably, so that a crash can
    /// bring back the last one removed, but never leaves a gap.
    fn remove_unused_segments(&mut self) -> Result<(), WriteLogError> {
        let used = self.state.records.values().filter_map(|entry| match entry {
            Entry::Stored(place) => Some(place.segment),
            Entry::Pending { .. } => None,
        });
        let keep_from = used.min().unwrap_or(self.current);
        planted!(RemovalLeavesGap in self.options => {
            for number in self.segments.range(..keep_from).map(|(number, _)| *number).rev() {
                self.disk.remove(&segment::name(number))?;
                self.disk.sync_dir()?;
            }
            self.segments = self.segments.split_off(&keep_from);
        });
        while let Some(oldest) = self.segments.first_entry()
            && *oldest.key() < keep_from
        {
            let (number, _) = oldest.remove_entry();
            self.faulty = self.faulty.split_off(&(number + 1, 0));
            self.disk.remove(&segment::name(number))?;
            self.disk.sync_dir()?;
            if buggify!(self.options.buggify, "storage.remove.one") {
                break;
            }
        }
        Ok(())
    }
}

/// Writes a batch. Until the sync, the disk may store its sectors in any order.
fn put_down<F: DiskFile>(
    file: &mut F,
    offset: u64,
    bytes: &[u8],
    buggify: &Buggify,
) -> Result<(), DiskError> {
    if !buggify!(buggify, "storage.write.by_sector") {
        return file.write_at(offset, bytes);
    }
    let mut sectors: Vec<_> = (offset..).step_by(SECTOR_LEN).zip(bytes.chunks(SECTOR_LEN)).collect();
    if buggify!(buggify, "storage.write.last_sector_first") {
        sectors.reverse();
    }
    sectors.into_iter().try_for_each(|(offset, bytes)| file.write_at(offset, bytes))
}

fn put(slot: Slot, record: &Rope) -> BatchOp {
    let len = u32::try_from(record.len()).expect("a batch is limited in bytes");
    BatchOp::Put { slot, len, crc: record.pieces().fold(0, crc32c::crc32c_append) }
}
