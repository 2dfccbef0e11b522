//! One string or number of a packed row.
//!
//! ```text
//!   cell := varint(length << 2) bytes  |  varint(number << 1 | 1)  |  varint(-number << 2 | 2)
//! ```
//!
//! A string that is an integer in its canonical form is stored as that number, so equal strings always give equal cells.

use std::cmp::Ordering;
use std::ops::Deref;

use smallvec::SmallVec;

use crate::number::parse_i64;

/// The longest text that is stored as a number. Its magnitude leaves two bits for the tag.
const DIGITS_MAX: usize = 18;

/// Where a block is assembled.
pub(super) type Buffer = SmallVec<u8, 1024>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    Bytes(&'a [u8]),
    Number(i64),
}

/// An element of a collection: its stored bytes, or the digits of its stored number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Element<'a> {
    Bytes(&'a [u8]),
    Digits { len: u8, text: [u8; DIGITS_MAX] },
}

impl<'a> Cell<'a> {
    /// Fills the columns that a layout does not use.
    pub(super) const UNUSED: Cell<'static> = Cell::Number(0);

    #[inline]
    pub(super) fn of(bytes: &'a [u8]) -> Cell<'a> {
        if bytes.len() > DIGITS_MAX {
            Cell::Bytes(bytes)
        } else {
            parse_i64(bytes).map_or(Cell::Bytes(bytes), Cell::Number)
        }
    }

    /// The cell of a score, given as its big-endian bytes. Trailing zeros are left out.
    pub(super) fn of_score(bits: &'a [u8; 8]) -> Cell<'a> {
        let whole = f64::from_be_bytes(*bits) as i64;
        if whole.unsigned_abs() < 1 << 53 && (whole as f64).to_be_bytes() == *bits {
            return Cell::Number(whole);
        }
        Cell::Bytes(&bits[..8 - u64::from_le_bytes(*bits).leading_zeros() as usize / 8])
    }

    #[inline]
    pub(super) fn score(self) -> f64 {
        match self {
            Cell::Number(whole) => whole as f64,
            Cell::Bytes(trimmed) => f64::from_bits(match trimmed.first_chunk() {
                Some(bits) => u64::from_be_bytes(*bits),
                None => {
                    (1..).zip(trimmed).fold(0, |bits, (at, byte)| bits | u64::from(*byte) << (64 - 8 * at))
                }
            }),
        }
    }

    /// For a column that holds only counts.
    #[inline]
    pub(super) fn count(self) -> u64 {
        if let Cell::Number(number) = self { number.unsigned_abs() } else { 0 }
    }

    /// For a cell that [`of`](Cell::of) has made.
    #[inline]
    pub(super) fn element(self) -> Element<'a> {
        match self {
            Cell::Bytes(bytes) => Element::Bytes(bytes),
            Cell::Number(number) => {
                let (mut digits, mut text) = (itoa::Buffer::new(), [0; DIGITS_MAX]);
                let digits = digits.format(number).as_bytes();
                text[..digits.len()].copy_from_slice(digits);
                Element::Digits { len: digits.len() as u8, text }
            }
        }
    }

    #[inline]
    pub(super) fn write(self, out: &mut Buffer) {
        let mut head = match self {
            Cell::Bytes(bytes) => (bytes.len() as u64) << 2,
            Cell::Number(number @ 0..) => number.unsigned_abs() << 1 | 1,
            Cell::Number(negative) => negative.unsigned_abs() << 2 | 2,
        };
        while head >= 0x80 {
            out.push(head as u8 | 0x80);
            head >>= 7;
        }
        out.push(head as u8);
        if let Cell::Bytes(bytes) = self {
            out.extend_from_slice_copy(bytes);
        }
    }

    #[inline]
    pub(super) fn read(input: &mut &'a [u8]) -> Cell<'a> {
        let head = take_number(input);
        match head & 3 {
            0 => Cell::Bytes(take(input, (head >> 2) as usize)),
            2 => Cell::Number(-((head >> 2) as i64)),
            _ => Cell::Number((head >> 1) as i64),
        }
    }
}

impl Deref for Element<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Element::Bytes(bytes) => bytes,
            Element::Digits { len, text } => &text[..usize::from(*len)],
        }
    }
}

impl AsRef<[u8]> for Element<'_> {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Default for Element<'_> {
    fn default() -> Self {
        Element::Bytes(b"")
    }
}

impl Ord for Element<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl PartialOrd for Element<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Element<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Element<'_> {}

/// Reads a varint that this process wrote.
#[inline]
pub(super) fn take_number(input: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while let [byte, rest @ ..] = *input {
        (*input, number, shift) = (rest, number | ((*byte & 0x7f) as u64) << shift, shift + 7);
        if *byte < 0x80 {
            break;
        }
    }
    number
}

/// Reads a length and as many bytes.
pub(super) fn take_bytes<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    let len = take_number(input) as usize;
    take(input, len)
}

#[inline]
fn take<'a>(input: &mut &'a [u8], len: usize) -> &'a [u8] {
    let (bytes, rest) = input.split_at(len);
    *input = rest;
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_string_and_score_comes_back_as_it_was() {
        let stored = |cell: Cell<'_>| {
            let mut out = Buffer::new();
            cell.write(&mut out);
            out
        };
        for text in [
            "",
            "0",
            "-0",
            "007",
            "+1",
            "-1",
            "63",
            "64",
            "999999999999999999",
            "-99999999999999999",
            "9223372036854775807",
            "1.5",
        ] {
            assert_eq!(&*Cell::read(&mut &stored(Cell::of(text.as_bytes()))[..]).element(), text.as_bytes());
        }
        for score in [
            0.0,
            -0.0,
            1.0,
            -7.0,
            0.1,
            2e15,
            1e19,
            -1e19,
            f64::INFINITY,
            f64::NEG_INFINITY,
            f64::MIN_POSITIVE,
        ] {
            assert_eq!(
                Cell::read(&mut &stored(Cell::of_score(&score.to_be_bytes()))[..]).score().to_bits(),
                score.to_bits()
            );
        }
    }
}
