//! The self-checking sector: everything in a segment file is made of these.
//!
//! ```text
//!   0     1     4       8       16      24      28          508   512
//!   │part │ 0 0 │ index │ batch │  low  │ stamp │  content  │ crc │
//! ```
//!
//! - A sector of zeros is never valid: it was never written (its `part` would be 0).
//! - A valid sector was written for this place. Its checksum covers the segment's number and its own, so a misdirected write is detected.
//! - A valid sector names its batch and the attempt that wrote it (`batch`, `stamp`), so a stale one is detected. It also names the
//!   lowest slot that its batch touches, which bounds the damage if no other sector of the batch survives.

/// The unit that a disk writes whole or not at all.
pub(super) const SECTOR_LEN: usize = 512;

/// Bytes of a sector that are content.
pub(super) const CONTENT_LEN: usize = CRC_AT - CONTENT_AT;

/// No log has so many batches, so every batch has a next one.
const BATCH_END: u64 = 1 << 62;

const CONTENT_AT: usize = 28;
const CRC_AT: usize = 508;

/// The numbers of a segment and of a sector. A checksum covers them, but they are not stored.
const PLACE_LEN: usize = 16;

/// What a sector is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Part {
    /// The segment's header.
    Header = 1,
    /// A batch's description, first copy.
    Head = 2,
    /// A batch's records.
    Data = 3,
    /// A batch's description, second copy.
    Tail = 4,
}

/// Where a sector belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub part: Part,
    /// Counts the sectors of the part from 0.
    pub index: u32,
    /// The batch's number; in a header the number of the segment's first batch.
    pub batch: u64,
    /// The lowest slot whose record the batch writes or forgets; `u64::MAX` if none.
    pub low: u64,
    /// Checksum of the batch's description; 0 in a header.
    pub stamp: u32,
}

/// What stands in a sector's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sector<Content> {
    /// Never written, or erased.
    Zero,
    /// Something that was not written for this place.
    Bad,
    /// An intact sector and its content.
    Valid(Label, Content),
}

impl<Content> Sector<Content> {
    /// The same with its content made into something else.
    pub fn map<Other>(self, change: impl FnOnce(Content) -> Other) -> Sector<Other> {
        match self {
            Sector::Zero => Sector::Zero,
            Sector::Bad => Sector::Bad,
            Sector::Valid(label, content) => Sector::Valid(label, change(content)),
        }
    }
}

/// Appends a sector to `out`: `content`, at most `CONTENT_LEN` bytes, is padded with zeros.
pub(super) fn seal(segment: u64, number: u64, label: Label, content: &[u8], out: &mut Vec<u8>) {
    let start = begin(label, out);
    out.extend_from_slice(&content[..content.len().min(CONTENT_LEN)]);
    end(segment, number, start, out);
}

/// Appends as many sectors as the concatenation of `pieces` needs. The first is sector `number`, and their labels count from `first`.
/// Each byte is copied once, straight to its place.
pub(super) fn seal_all<'a>(
    segment: u64,
    number: u64,
    first: Label,
    mut pieces: impl Iterator<Item = &'a [u8]>,
    out: &mut Vec<u8>,
) {
    let mut next_piece = || pieces.find(|piece| !piece.is_empty()).unwrap_or_default();
    let mut piece = next_piece();
    for (index, number) in (first.index..).zip(number..) {
        if piece.is_empty() {
            return;
        }
        let start = begin(Label { index, ..first }, out);
        let mut room = CONTENT_LEN;
        while room > 0 && !piece.is_empty() {
            let (fitting, rest) = piece.split_at(piece.len().min(room));
            out.extend_from_slice(fitting);
            room -= fitting.len();
            piece = if rest.is_empty() { next_piece() } else { rest };
        }
        end(segment, number, start, out);
    }
}

/// Appends what stands before a sector's content. Returns where the sector starts.
#[inline]
fn begin(label: Label, out: &mut Vec<u8>) -> usize {
    let mut head = [0; CONTENT_AT];
    head[0] = label.part as u8;
    head[4..8].copy_from_slice(&label.index.to_le_bytes());
    head[8..16].copy_from_slice(&label.batch.to_le_bytes());
    head[16..24].copy_from_slice(&label.low.to_le_bytes());
    head[24..].copy_from_slice(&label.stamp.to_le_bytes());
    out.extend_from_slice(&head);
    out.len() - CONTENT_AT
}

/// Pads the sector that starts at `start`, and appends its checksum.
#[inline]
fn end(segment: u64, number: u64, start: usize, out: &mut Vec<u8>) {
    out.resize(start + CRC_AT, 0);
    let crc = checksum(segment, number, &out[start..]);
    out.extend_from_slice(&crc.to_le_bytes());
}

/// Reads the sector `number` of a segment from its `SECTOR_LEN` bytes.
pub(super) fn open(segment: u64, number: u64, bytes: &[u8]) -> Sector<&[u8]> {
    if bytes.first() == Some(&0) && *bytes == [0; SECTOR_LEN][..bytes.len().min(SECTOR_LEN)] {
        return Sector::Zero;
    }
    let Some((payload, crc)) = bytes.split_at_checked(CRC_AT) else { return Sector::Bad };
    if checksum(segment, number, payload).to_le_bytes() != *crc {
        return Sector::Bad;
    }
    match label(payload) {
        Some(label) => Sector::Valid(label, content(bytes)),
        None => Sector::Bad,
    }
}

/// The content of a valid sector.
pub(super) fn content(sector: &[u8]) -> &[u8] {
    &sector[CONTENT_AT..CRC_AT]
}

/// Makes the checksum of a whole sector true.
#[cfg(development)]
pub(super) fn renew_checksum(segment: u64, number: u64, sector: &mut [u8]) {
    let crc = checksum(segment, number, &sector[..CRC_AT]);
    sector[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
}

fn checksum(segment: u64, number: u64, payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&place(segment, number)), payload)
}

fn place(segment: u64, number: u64) -> [u8; PLACE_LEN] {
    let mut place = [0; PLACE_LEN];
    place[..8].copy_from_slice(&segment.to_le_bytes());
    place[8..].copy_from_slice(&number.to_le_bytes());
    place
}

fn label(payload: &[u8]) -> Option<Label> {
    let part = match payload.first_chunk()? {
        [1, 0, 0, 0] => Part::Header,
        [2, 0, 0, 0] => Part::Head,
        [3, 0, 0, 0] => Part::Data,
        [4, 0, 0, 0] => Part::Tail,
        _ => return None,
    };
    let batch = u64::from_le_bytes(*payload.get(8..)?.first_chunk()?);
    if batch >= BATCH_END {
        return None;
    }
    Some(Label {
        part,
        index: u32::from_le_bytes(*payload.get(4..)?.first_chunk()?),
        batch,
        low: u64::from_le_bytes(*payload.get(16..)?.first_chunk()?),
        stamp: u32::from_le_bytes(*payload.get(24..)?.first_chunk()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LABEL: Label = Label { part: Part::Data, index: 3, batch: 77, low: 5, stamp: 0xabcd };

    #[test]
    fn a_sector_is_valid_only_as_written_and_where_written() {
        let mut bytes = Vec::new();
        seal(2, 9, LABEL, b"content", &mut bytes);
        assert_eq!(bytes.len(), SECTOR_LEN);
        let Sector::Valid(label, content) = open(2, 9, &bytes) else { panic!("not valid") };
        assert_eq!((label, &content[..8]), (LABEL, &b"content\0"[..]));

        assert_eq!(open(2, 10, &bytes), Sector::Bad, "misdirected within the segment");
        assert_eq!(open(3, 9, &bytes), Sector::Bad, "misdirected to another segment");
        assert_eq!(open(2, 9, &[0; SECTOR_LEN]), Sector::Zero);
        for bit in 0..SECTOR_LEN * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(2, 9, &flipped), Sector::Bad, "bit {bit}");
        }
    }

    #[test]
    fn pieces_fill_the_same_sectors_however_they_are_cut() {
        for len in [0, 1, CONTENT_LEN, 2 * CONTENT_LEN + 1] {
            let content = Vec::from_iter((0..len).map(|at| at as u8));
            let mut expected = Vec::new();
            for (offset, content) in (0u32..).zip(content.chunks(CONTENT_LEN)) {
                let label = Label { index: LABEL.index + offset, ..LABEL };
                seal(2, 9 + u64::from(offset), label, content, &mut expected);
            }
            for piece_len in [1, 7, CONTENT_LEN, CONTENT_LEN + 1] {
                let pieces = content.chunks(piece_len).flat_map(|piece| [&[][..], piece]);
                let mut sealed = Vec::new();
                seal_all(2, 9, LABEL, pieces, &mut sealed);
                assert_eq!(sealed, expected, "{len} bytes in pieces of {piece_len}");
            }
        }
    }

    #[test]
    fn a_batch_without_a_next_one_is_none() {
        for (batch, is_valid) in [(BATCH_END - 1, true), (BATCH_END, false), (u64::MAX, false)] {
            let mut bytes = Vec::new();
            seal(2, 9, Label { batch, ..LABEL }, b"content", &mut bytes);
            assert_eq!(matches!(open(2, 9, &bytes), Sector::Valid(..)), is_valid, "batch {batch}");
        }
    }
}
