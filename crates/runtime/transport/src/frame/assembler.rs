//! Cuts what a connection reads into frames, and copies each byte once.
//!
//! Every frame gets a buffer of its own. Cached entries refer to it, and a shared buffer would let one quiet group's entry keep the frames of
//! busy groups in memory.

use bytes::Bytes;

use super::{FrameError, HEADER_LEN, first_body, read_header};

/// How far a frame's buffer is allocated ahead of its bytes. Nearly all frames are shorter, so they are never moved, and a bare header
/// claims little memory. Beyond it the buffer doubles.
const AHEAD_BYTES_MAX: usize = 4 << 20;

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
        let missing = HEADER_LEN + body_len - self.partial.len();
        let (taken, rest) = input.split_at(missing.min(input.len()));
        if self.partial.capacity() < self.partial.len() + taken.len() {
            self.partial.reserve_exact(missing.min(AHEAD_BYTES_MAX.max(self.partial.len())));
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
    fn a_frame_is_not_moved_while_it_arrives() {
        let frame = protocol_frame(&Bytes::from(vec![7; 1 << 20])).joined();
        let (mut assembler, mut bodies) = (Assembler::default(), Vec::new());
        assembler.feed(&frame[..100], &mut bodies).unwrap();
        let place = assembler.partial[HEADER_LEN..].as_ptr();
        frame[100..].chunks(1_000).for_each(|piece| assembler.feed(piece, &mut bodies).unwrap());
        assert_eq!(bodies[0].as_ptr(), place);
    }

    #[test]
    fn a_header_claims_little_memory_and_its_damage_is_noticed_at_once() {
        let mut header = frame_header(FRAME_LEN_MAX as u32, 0);
        let mut assembler = Assembler::default();
        assembler.feed(&[&header[..], &[0]].concat(), &mut Vec::new()).unwrap();
        assert!(assembler.partial.capacity() <= HEADER_LEN + AHEAD_BYTES_MAX);

        header[1] ^= 1;
        let mut assembler = Assembler::default();
        assembler.feed(&header[..5], &mut Vec::new()).unwrap();
        assert!(assembler.feed(&header[5..], &mut Vec::new()).is_err());
    }
}
