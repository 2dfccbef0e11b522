//! Encoded bytes that refer to their large byte strings, instead of holding copies of them.

use std::iter::once;

use bytes::{Buf, Bytes};

/// A shorter byte string is copied. That costs less than a piece of its own, and keeps no other buffer alive.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// A sequence of bytes in one or more pieces. Cheap to clone, and with one piece it allocates nothing.
#[derive(Clone, Debug, Default)]
pub struct Rope {
    /// Empty only if all of it is.
    first: Bytes,
    /// No piece is empty.
    rest: Vec<Bytes>,
}

/// Builds a [`Rope`], for [`Wire::encode_shared`](crate::Wire::encode_shared).
#[derive(Debug)]
pub struct RopeWriter {
    copied: Vec<u8>,
    /// Each with its position among the copied bytes.
    shared: Vec<(usize, Bytes)>,
}

impl Rope {
    /// The length of all pieces.
    #[inline]
    pub fn len(&self) -> usize {
        self.first.len() + self.rest.iter().map(Bytes::len).sum::<usize>()
    }

    /// Whether it has no bytes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    /// The first piece.
    #[inline]
    pub fn first(&self) -> &[u8] {
        &self.first
    }

    /// The pieces, in order.
    #[inline]
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        once(&self.first).chain(&self.rest).map(|piece| &piece[..])
    }

    /// All bytes in one buffer. They are copied only if there are several pieces.
    pub fn joined(&self) -> Bytes {
        if self.rest.is_empty() {
            return self.first.clone();
        }
        let mut joined = Vec::with_capacity(self.len());
        self.pieces().for_each(|piece| joined.extend_from_slice(piece));
        joined.into()
    }

    /// Removes the first `count` bytes.
    ///
    /// # Panics
    /// If it has fewer.
    pub fn advance(&mut self, mut count: usize) {
        while count >= self.first.len() && !self.rest.is_empty() {
            count -= self.first.len();
            self.first = self.rest.remove(0);
        }
        self.first.advance(count);
    }

    fn push(&mut self, piece: Bytes) {
        if self.is_empty() {
            self.first = piece;
        } else if !piece.is_empty() {
            self.rest.push(piece);
        }
    }
}

impl<T: Into<Bytes>> From<T> for Rope {
    #[inline]
    fn from(bytes: T) -> Rope {
        Rope { first: bytes.into(), rest: Vec::new() }
    }
}

/// Ropes are equal if their bytes are, however those are divided.
impl PartialEq for Rope {
    fn eq(&self, other: &Rope) -> bool {
        self.pieces().flatten().eq(other.pieces().flatten())
    }
}

impl Eq for Rope {}

impl RopeWriter {
    /// Has room for `own_bytes`, and for a byte string of `payload_bytes` if that will be copied.
    #[inline]
    pub fn new(own_bytes: usize, payload_bytes: usize) -> RopeWriter {
        let copied_payload = if payload_bytes < SHARED_BYTES_MIN { payload_bytes } else { 0 };
        RopeWriter { copied: Vec::with_capacity(own_bytes + copied_payload), shared: Vec::new() }
    }

    /// The bytes that are not shared. What is appended to them follows all that was written so far.
    #[inline]
    pub fn copied(&mut self) -> &mut Vec<u8> {
        &mut self.copied
    }

    /// Appends `bytes`, by reference if they are long.
    #[inline]
    pub fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.copied.extend_from_slice(bytes);
        } else {
            self.shared.push((self.copied.len(), bytes.clone()));
        }
    }

    /// What was written after the first `header_len` bytes, none of which may be shared.
    #[inline]
    pub fn pieces_after(&self, header_len: usize) -> impl Iterator<Item = &[u8]> {
        let starts = once(header_len).chain(self.shared.iter().map(|(at, _)| *at));
        let last_start = self.shared.last().map_or(header_len, |(at, _)| *at);
        let pairs = starts
            .zip(&self.shared)
            .flat_map(|(start, (end, bytes))| [&self.copied[start..*end], &bytes[..]]);
        pairs.chain(once(&self.copied[last_start..]))
    }

    /// Returns all that was written.
    pub fn finish(self) -> Rope {
        let copied = Bytes::from(self.copied);
        if self.shared.is_empty() {
            return copied.into();
        }
        let mut rope = Rope::default();
        let mut start = 0;
        for (end, bytes) in self.shared {
            rope.push(copied.slice(start..end));
            rope.push(bytes);
            start = end;
        }
        rope.push(copied.slice(start..));
        rope
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Wire;

    fn written(strings: &Vec<Bytes>) -> RopeWriter {
        let mut out = RopeWriter::new(0, 0);
        strings.encode_shared(&mut out);
        out
    }

    fn strings() -> Vec<Bytes> {
        let lens = [SHARED_BYTES_MIN, 3, SHARED_BYTES_MIN - 1, 2 * SHARED_BYTES_MIN];
        (1..).zip(lens).map(|(fill, len)| Bytes::from(vec![fill; len])).collect()
    }

    #[test]
    fn a_rope_has_the_usual_encoding_and_refers_only_to_long_strings() {
        let strings = strings();
        let writer = written(&strings);
        assert_eq!(Vec::from_iter(writer.pieces_after(2)).concat(), strings.to_bytes()[2..]);
        let rope = writer.finish();
        assert_eq!(rope.joined(), strings.to_bytes());
        assert_eq!(rope, Rope::from(strings.to_bytes()));
        let is_shared = |string: &Bytes| rope.pieces().any(|piece| piece.as_ptr() == string.as_ptr());
        assert_eq!(Vec::from_iter(strings.iter().map(is_shared)), [true, false, false, true]);
    }

    #[test]
    fn advancing_leaves_the_rest_and_no_empty_first_piece() {
        let whole = written(&strings()).finish();
        for count in [0, 1, 8, 9, 8 + SHARED_BYTES_MIN, whole.len() - 1, whole.len()] {
            let mut rope = whole.clone();
            rope.advance(count);
            assert_eq!(rope.joined(), whole.joined()[count..]);
            assert_eq!(rope.is_empty(), count == whole.len());
        }
    }
}
