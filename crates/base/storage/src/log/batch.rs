//! Batches in a segment: writing one, and finding one among sectors that may be torn or damaged.

use std::iter::once;

use bytes::Bytes;
use types::{Rope, Wire};

use super::description::{Description, Layout};
use super::sector::{self, CONTENT_LEN, Label, Part, SECTOR_LEN, Sector};
use super::segment::{HEADER_SECTORS, Image};
use super::state::Location;
use crate::DIRECT_ALIGNMENT;

/// A log does not keep a larger buffer between batches.
const KEPT_BYTES_MAX: usize = 8 * SECTOR_LEN;

/// Turns batches into sectors. It keeps its buffers, so a small batch allocates nothing.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    description: Vec<u8>,
    low: u64,
    sectors: Vec<u8>,
}

impl Encoder {
    /// Begins a batch, and returns how many sectors it takes.
    pub fn begin(&mut self, description: &Description) -> Layout {
        self.description.clear();
        self.description.reserve(CONTENT_LEN);
        description.encode(&mut self.description);
        self.low = description.low();
        let len = u32::try_from(self.description.len()).expect("a batch is limited in bytes");
        Layout::new(len, description.data_len)
    }

    /// Lays the batch out as the sectors from `start` on, and returns its stamp and bytes. `synced_sectors` is the length that the
    /// file has durably.
    pub fn finish(
        &mut self,
        segment: u64,
        start: u64,
        number: u64,
        records: &[Rope],
        synced_sectors: u64,
    ) -> (u32, &[u8]) {
        let stamp = crc32c::crc32c(&self.description);
        append_file_length(&mut self.description, synced_sectors);
        let (head, out) = (&self.description[..], &mut self.sectors);
        let head_sectors = head.len().div_ceil(CONTENT_LEN);
        let data_sectors = records.iter().map(Rope::len).sum::<usize>().div_ceil(CONTENT_LEN);
        let padding = make_room(out, (2 * head_sectors + data_sectors) * SECTOR_LEN);
        let label = |part| Label { part, index: 0, batch: number, low: self.low, stamp };
        let data = start + head_sectors as u64;
        sector::seal_all(segment, start, label(Part::Head), once(head), out);
        sector::seal_all(segment, data, label(Part::Data), records.iter().flat_map(Rope::pieces), out);
        sector::seal_all(segment, data + data_sectors as u64, label(Part::Tail), once(head), out);
        (stamp, &self.sectors[padding..])
    }

    /// Whether its buffers are small enough to keep.
    pub fn is_small(&self) -> bool {
        self.sectors.capacity() <= KEPT_BYTES_MAX
    }
}

/// Empties `out`, and reserves room for `len` bytes. Returns how many bytes of padding it has put before them.
///
/// A large batch is aligned, so that the disk can write it without a copy. For a small one, padding would double what each log keeps.
fn make_room(out: &mut Vec<u8>, len: usize) -> usize {
    out.clear();
    if len <= KEPT_BYTES_MAX {
        out.reserve(len);
        return 0;
    }
    // A new buffer, since growing the old one would copy it.
    *out = Vec::with_capacity(len + DIRECT_ALIGNMENT);
    let padding = out.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    out.resize(padding, 0);
    padding
}

/// Pads a description, and ends the padding with the file's length if there is room. Readers that do not know of it ignore it.
fn append_file_length(description: &mut Vec<u8>, sectors: u64) {
    if let Some(at) = file_length_at(description.len()) {
        description.resize(at, 0);
        u32::try_from(sectors).unwrap_or(0).encode(description);
    }
}

/// Where the file's length stands, counted from the start of a description of `len` bytes.
fn file_length_at(len: usize) -> Option<usize> {
    len.next_multiple_of(CONTENT_LEN).checked_sub(size_of::<u32>()).filter(|at| *at >= len)
}

/// A batch found in a segment: its description is intact, its records may not be.
#[derive(Debug)]
pub(super) struct Found {
    pub number: u64,
    /// Its first sector.
    pub start: u64,
    pub layout: Layout,
    pub low: u64,
    pub stamp: u32,
    pub description: Description,
}

/// A record in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Intact(Bytes),
    /// Sectors of it were never written, and none is damaged.
    Torn,
    Bad,
}

/// What stands behind the last batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Residue {
    /// Behind the last sector that is not zero.
    pub end: u64,
    /// Whether the first sector is zero.
    pub starts_with_zero: bool,
    /// Whether some sector is neither zero nor of the expected batch.
    pub bad: bool,
    /// The lowest slot that the expected batch touches, if one of its sectors is intact.
    pub low: Option<u64>,
}

impl Found {
    /// Behind its last sector.
    pub fn end(&self) -> u64 {
        self.start + self.layout.total()
    }

    /// The first sector of its records.
    pub fn data(&self) -> u64 {
        self.start + self.layout.head
    }

    /// The sectors that hold its description, both copies of it.
    pub fn description_places(&self) -> impl Iterator<Item = u64> {
        (self.start..self.data()).chain(self.data() + self.layout.data..self.end())
    }

    /// The same with what they should hold.
    pub fn description_sectors(&self, segment: u64) -> Vec<(u64, Vec<u8>)> {
        let bytes = self.description.to_bytes();
        let copies = [(Part::Head, self.start), (Part::Tail, self.data() + self.layout.data)];
        let mut sectors = Vec::new();
        for (part, start) in copies {
            let mut out = Vec::new();
            let label = Label { part, index: 0, batch: self.number, low: self.low, stamp: self.stamp };
            sector::seal_all(segment, start, label, once(&bytes[..]), &mut out);
            sectors.extend((start..).zip(out.chunks(SECTOR_LEN).map(<[u8]>::to_vec)));
        }
        sectors
    }
}

impl Image {
    /// Finds batch `number` at or behind `at`, from either copy of its description.
    pub fn batch(&self, at: u64, number: u64) -> Option<Found> {
        for place in at..self.sectors() {
            let Sector::Valid(label, content) = self.sector(place) else { continue };
            if label.batch > number {
                return None;
            }
            let begins = label.index == 0 && matches!(label.part, Part::Head | Part::Tail);
            if label.batch == number
                && begins
                && let Some(found) = self.assemble(place, label, content)
            {
                return Some(found);
            }
        }
        None
    }

    /// Reads a whole description of which one first sector has been found, sector by sector from whichever copy
    /// is intact.
    fn assemble(&self, place: u64, label: Label, content: &[u8]) -> Option<Found> {
        let (len, layout) = Layout::peek(content).ok()?;
        let start = match label.part {
            Part::Head => place,
            _ => place.checked_sub(layout.head + layout.data)?,
        };
        // A file is made long enough before, and by the same sync as, what is written into it.
        if start < HEADER_SECTORS || start + layout.total() > self.sectors() {
            return None;
        }
        let mut bytes = Vec::new();
        for index in 0..layout.head {
            let copies = [(Part::Head, start), (Part::Tail, start + layout.head + layout.data)];
            let intact = copies.into_iter().find_map(|(part, from)| {
                let wanted = Label { part, index: u32::try_from(index).ok()?, ..label };
                self.labelled(from + index, wanted)
            })?;
            bytes.extend_from_slice(intact);
        }
        bytes.truncate(len as usize);
        if crc32c::crc32c(&bytes) != label.stamp {
            return None;
        }
        let description = Description::from_bytes(Bytes::from(bytes)).ok()?;
        let Label { batch, low, stamp, .. } = label;
        Some(Found { number: batch, start, layout, low, stamp, description })
    }

    fn labelled(&self, at: u64, wanted: Label) -> Option<&[u8]> {
        match self.sector(at) {
            Sector::Valid(label, content) if label == wanted => Some(content),
            _ => None,
        }
    }

    /// The first intact sector at or behind `at` of a batch later than `number`, and that batch's number. There is
    /// one only if batch `number` was synced before.
    pub fn later(&self, at: u64, number: u64) -> Option<(u64, u64)> {
        (at..self.sectors()).find_map(|place| match self.sector(place) {
            Sector::Valid(label, _) if label.batch > number => Some((place, label.batch)),
            _ => None,
        })
    }

    /// Whether the file has lost its end, and batches may have stood there: it is shorter than a batch says that it durably was.
    /// Batches leave no gaps, so a cut that leaves zeros at the end has taken only zeros.
    pub fn is_cut_short(&self) -> bool {
        let ends_in_use = self.sector(self.sectors().saturating_sub(1)) != Sector::Zero;
        let synced_sectors = || (HEADER_SECTORS..self.sectors()).rev().find_map(|at| self.synced_sectors(at));
        ends_in_use && synced_sectors().is_some_and(|synced| synced > self.sectors())
    }

    /// Whether a batch begins in `sectors` and ends beyond the file. It would be found if the file grew.
    pub fn has_batch_beyond_end(&self, mut sectors: std::ops::Range<u64>) -> bool {
        sectors.any(|at| match self.sector(at) {
            Sector::Valid(Label { part: Part::Head, index: 0, .. }, content) => {
                Layout::peek(content).is_ok_and(|(_, layout)| at + layout.total() > self.sectors())
            }
            Sector::Valid(..) | Sector::Zero | Sector::Bad => false,
        })
    }

    /// The length that the file had durably before the batch that begins at `at`, if one does and says so.
    fn synced_sectors(&self, at: u64) -> Option<u64> {
        let Sector::Valid(label @ Label { part: Part::Head, index: 0, .. }, content) = self.sector(at) else {
            return None;
        };
        let offset = file_length_at(Layout::peek(content).ok()?.0 as usize)?;
        let index = u32::try_from(offset / CONTENT_LEN).ok()?;
        let last = self.labelled(at + u64::from(index), Label { index, ..label })?;
        Some(u32::from_le_bytes(*last.last_chunk()?).into()).filter(|sectors| *sectors > 0)
    }

    /// Reads one record of a batch.
    pub fn record(&self, found: &Found, place: &Location) -> Record {
        let (mut bytes, mut zeros) = (Vec::new(), false);
        for index in record_sectors(place) {
            let label =
                Label { part: Part::Data, index, batch: found.number, low: found.low, stamp: found.stamp };
            let at = place.data + u64::from(index);
            match self.labelled(at, label) {
                Some(content) => bytes.extend_from_slice(content),
                None if self.sector(at) == Sector::Zero => zeros = true,
                None => return Record::Bad,
            }
        }
        if zeros {
            return Record::Torn;
        }
        cut_record(place, &bytes).map_or(Record::Bad, Record::Intact)
    }

    /// Looks at everything from `at` on, where batch `number` is expected and cannot be found.
    pub fn residue(&self, at: u64, number: u64) -> Residue {
        let mut residue =
            Residue { end: at, starts_with_zero: self.sector(at) == Sector::Zero, ..Residue::default() };
        for place in at..self.sectors() {
            match self.sector(place) {
                Sector::Zero => continue,
                Sector::Valid(label, _) if label.batch == number => residue.low = Some(label.low),
                Sector::Valid(..) | Sector::Bad => residue.bad = true,
            }
            residue.end = place + 1;
        }
        residue
    }
}

/// The sectors of a batch's data that hold a record, counted from the first.
pub(super) fn record_sectors(place: &Location) -> std::ops::Range<u32> {
    let sector_len = CONTENT_LEN as u64;
    let end = (u64::from(place.offset) + u64::from(place.len)).div_ceil(sector_len);
    match place.len {
        0 => 0..0,
        _ => place.offset / CONTENT_LEN as u32..u32::try_from(end).unwrap_or(u32::MAX),
    }
}

/// Cuts a record out of the contents of its sectors; `None` if its checksum does not hold.
pub(super) fn cut_record(place: &Location, contents: &[u8]) -> Option<Bytes> {
    let start = if place.len == 0 { 0 } else { place.offset as usize % CONTENT_LEN };
    let bytes = contents.get(start..start + place.len as usize)?;
    (crc32c::crc32c(bytes) == place.crc).then(|| Bytes::copy_from_slice(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_batch_is_padded_and_it_begins_at_an_aligned_address() {
        let mut out = vec![1; 3];
        assert_eq!((make_room(&mut out, KEPT_BYTES_MAX), out.len()), (0, 0));
        let padding = make_room(&mut out, KEPT_BYTES_MAX + SECTOR_LEN);
        out.resize(padding + KEPT_BYTES_MAX + SECTOR_LEN, 1);
        assert!(out[padding..].as_ptr().addr().is_multiple_of(DIRECT_ALIGNMENT));
    }
}
