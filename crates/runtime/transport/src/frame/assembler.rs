//! Cuts what a connection reads into frames, and copies each byte once.
//!
//! Every frame gets a buffer of its own. Cached entries refer to it, and a shared buffer would let one quiet group's entry keep the frames of
//! busy groups in memory.

use bytes::Bytes;

use super::{FrameError, HEADER_LEN, first_body, read_header};

/// A frame's buffer is at most this many times what has arrived of the frame, so a bare header claims no memory.
const GROWTH_MAX: usize = 16;

/// The frame that one connection is in the middle of.
#[derive(Debug, Default)]
pub(crate) struct Assembler {
    /// With its header.
    partial: Vec<u8>,
}

impl Assembler {
    /// Takes the next bytes of the stream, and adds the kind and payload of each frame that they complete to `bodies`.
    ///
    /// # Errors
    /// [`FrameError`]: the connection is of no more use.
    pub(crate) fn feed(&mut self, mut input: &[u8], bodies: &mut Vec<Bytes>) -> Result<(), FrameError> {
        while !input.is_empty() {
            if self.partial.is_empty()
                && let Some(body) = first_body(input)?
            {
                bodies.push(Bytes::copy_from_slice(body));
                input = &input[HEADER_LEN + body.len()..];
                continue;
            }
            input = self.extend(input)?;
            if first_body(&self.partial)?.is_some() {
                bodies.push(Bytes::from(std::mem::take(&mut self.partial)).slice(HEADER_LEN..));
            }
        }
        Ok(())
    }

    /// Takes the rest of the header from `input`, or else of the body. Returns what is left.
    fn extend<'a>(&mut self, input: &'a [u8]) -> Result<&'a [u8], FrameError> {
        let body_len = read_header(&self.partial)?.map_or(0, |header| header.len);
        let frame_len = HEADER_LEN + body_len;
        let (taken, rest) = input.split_at(input.len().min(frame_len - self.partial.len()));
        let room_max = GROWTH_MAX * (self.partial.len() + taken.len());
        // It grows long before it is full, so only the first eighth of a frame is ever moved.
        if self.partial.capacity() < frame_len.min(room_max / 2) {
            self.partial.reserve_exact(frame_len.min(room_max) - self.partial.len());
        }
        self.partial.extend_from_slice(taken);
        Ok(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{FRAME_LEN_MAX, frame_header, protocol_frame};

    #[test]
    fn frames_come_out_whole_however_they_are_cut() {
        let frames = [0, 3, 100_000, 1].map(|len| protocol_frame(&Bytes::from(vec![7; len])).joined());
        let stream = frames.concat();
        for piece_len in [1, 5, HEADER_LEN, 4_096, stream.len()] {
            let (mut assembler, mut bodies) = (Assembler::default(), Vec::new());
            stream.chunks(piece_len).for_each(|piece| assembler.feed(piece, &mut bodies).unwrap());
            assert_eq!(bodies, frames.each_ref().map(|frame| frame.slice(HEADER_LEN..)));
        }
    }

    #[test]
    fn a_frame_is_not_moved_after_its_first_eighth() {
        let frame = protocol_frame(&Bytes::from(vec![7; 1 << 20])).joined();
        let (mut assembler, mut bodies) = (Assembler::default(), Vec::new());
        let (first, rest) = frame.split_at(frame.len().div_ceil(8));
        first.chunks(1_000).for_each(|piece| assembler.feed(piece, &mut bodies).unwrap());
        let place = assembler.partial[HEADER_LEN..].as_ptr();
        rest.chunks(1_000).for_each(|piece| assembler.feed(piece, &mut bodies).unwrap());
        assert_eq!(bodies[0].as_ptr(), place);
    }

    #[test]
    fn a_header_claims_little_memory_and_its_damage_is_noticed_at_once() {
        let mut header = frame_header(FRAME_LEN_MAX as u32, 0);
        let mut assembler = Assembler::default();
        assembler.feed(&[&header[..], &[0]].concat(), &mut Vec::new()).unwrap();
        assert!(assembler.partial.capacity() <= GROWTH_MAX * (HEADER_LEN + 1));

        header[1] ^= 1;
        let mut assembler = Assembler::default();
        assembler.feed(&header[..5], &mut Vec::new()).unwrap();
        assert!(assembler.feed(&header[5..], &mut Vec::new()).is_err());
    }
}
