//! What several groups have handed to one link during a round, to be written with one call.

use std::collections::VecDeque;

use bytes::Bytes;
use types::Rope;

use crate::signal::{Channel, Signal};

/// Shorter frames are copied together. Each would otherwise take a slice of the call, and under TLS a record.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// The next round reuses this much of the buffer.
const KEPT_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Staged {
    frames: VecDeque<Rope>,
    frame_bytes: usize,
    /// Follows `frames`.
    tail: Vec<u8>,
    /// The last signal of this connection. It holds for all frames until the next.
    signal: Option<(Signal, Channel)>,
}

impl Staged {
    pub(crate) fn len(&self) -> usize {
        self.frame_bytes + self.tail.len()
    }

    /// Adds a signal and its frames. Frames need no signal of their own if the last one was the same.
    pub(crate) fn add(&mut self, signal: Signal, channel: Channel, frames: &[Rope]) {
        let last = self.signal.replace((signal, channel));
        if last == self.signal && !frames.is_empty() {
            self.push(|_| (), frames);
        } else {
            self.push(|out| signal.encode(channel, out), frames);
        }
    }

    pub(crate) fn forget_signal(&mut self) {
        self.signal = None;
    }

    fn push(&mut self, header: impl FnOnce(&mut Vec<u8>), frames: &[Rope]) {
        header(&mut self.tail);
        for frame in frames {
            if frame.len() <= COPIED_BYTES_MAX {
                frame.pieces().for_each(|piece| self.tail.extend_from_slice(piece));
            } else {
                self.end_tail();
                self.frame_bytes += frame.len();
                self.frames.push_back(frame.clone());
            }
        }
    }

    /// If there are only short frames, offers them to `write` without a copy. It returns how many bytes it took, and the rest stays.
    pub(crate) fn write_in_place(&mut self, write: impl FnOnce(&[u8]) -> usize) {
        if self.frames.is_empty() && !self.tail.is_empty() {
            let written = write(&self.tail);
            self.tail.drain(..written);
            self.tail.shrink_to(KEPT_BYTES_MAX);
        }
    }

    pub(crate) fn take(&mut self) -> VecDeque<Rope> {
        self.end_tail();
        self.frame_bytes = 0;
        std::mem::take(&mut self.frames)
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.frame_bytes += self.tail.len();
            // One copy of the right size costs less than growing a new buffer in every round.
            self.frames.push_back(Bytes::copy_from_slice(&self.tail).into());
            self.tail.clear();
            self.tail.shrink_to(KEPT_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_in_place_leaves_its_rest_and_never_overtakes_a_long_frame() {
        let mut staged = Staged::default();
        staged.push(|out| out.extend(b"abc"), &[]);
        staged.write_in_place(|_| 1);
        let long = Rope::from(vec![7; COPIED_BYTES_MAX + 1]);
        staged.push(|_| (), &[long.clone(), Rope::from("d")]);
        staged.write_in_place(<[u8]>::len);
        assert_eq!(staged.take(), [Rope::from("bc"), long, Rope::from("d")]);
    }

    #[test]
    fn short_frames_are_joined_and_all_keep_their_order() {
        let (mut staged, short, long) =
            (Staged::default(), Rope::from("s"), Rope::from(vec![7; COPIED_BYTES_MAX + 1]));
        staged.push(|out| out.push(b'1'), std::slice::from_ref(&short));
        staged.push(|out| out.push(b'2'), &[long.clone(), short]);
        assert_eq!(staged.len(), 4 + long.len());
        assert_eq!(staged.take(), [Rope::from("1s2"), long, Rope::from("s")]);
        assert_eq!(staged.len(), 0);
    }

    #[test]
    fn only_frames_that_continue_the_last_signal_go_without_one() {
        let is_signalled = |staged: &mut Staged, signal, cluster, count: usize| {
            staged.add(signal, Channel { cluster, ..Channel::NONE }, &vec![Rope::from("f"); count]);
            staged.take().iter().map(Rope::len).sum::<usize>() > count
        };
        let staged = &mut Staged::default();
        let bulk = |sent| Signal::Bulk { sent };
        assert!(is_signalled(staged, bulk(0), 1, 1));
        assert!(!is_signalled(staged, bulk(0), 1, 2));
        assert!(is_signalled(staged, bulk(0), 2, 1), "another group");
        assert!(is_signalled(staged, bulk(9), 2, 1), "another total");
        staged.forget_signal();
        assert!(is_signalled(staged, bulk(9), 2, 1));
        assert!((0..2).all(|_| is_signalled(staged, Signal::Open, 2, 0)));
    }
}
