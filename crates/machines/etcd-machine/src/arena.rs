//! Rows of history are many, small, and written and dropped together: they share their memory.

use bytes::{Bytes, BytesMut};

/// Memory taken at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// Makes [`Bytes`] that stand one behind the other. Whoever keeps one keeps its whole chunk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arena {
    chunk: BytesMut,
    /// Where the next one is being written.
    draft: Vec<u8>,
}

impl Arena {
    /// Starts over in the same memory, if nobody keeps anything that stands there.
    pub(crate) fn start_over(&mut self) {
        let _is_free = self.chunk.try_reclaim(CHUNK_BYTES); // or it goes on with what is left
    }

    /// What `write` appends to an empty buffer.
    pub(crate) fn make(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        self.draft.clear();
        write(&mut self.draft);
        if self.chunk.capacity() < self.draft.len() {
            self.chunk = BytesMut::with_capacity(CHUNK_BYTES.max(self.draft.len()));
        }
        self.chunk.extend_from_slice(&self.draft);
        self.chunk.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_it_makes_stays_whatever_comes_after() {
        let mut arena = Arena::default();
        let lengths = [0, 1, 300, CHUNK_BYTES - 1, 300, CHUNK_BYTES + 1, 5];
        let made = lengths.map(|len| arena.make(|out| out.resize(len, len as u8)));
        for (len, bytes) in lengths.iter().zip(&made) {
            assert_eq!(*bytes, vec![*len as u8; *len]);
        }
        let next = |of: &Bytes| of.as_ptr().wrapping_add(of.len());
        assert_eq!(next(&made[1]), made[2].as_ptr(), "no allocation of their own");
    }

    #[test]
    fn memory_is_used_again_once_nobody_keeps_what_stands_there() {
        let mut arena = Arena::default();
        let mut make = |byte| {
            arena.start_over();
            arena.make(|out| out.resize(CHUNK_BYTES / 2, byte))
        };
        let first = make(1);
        let place = first.as_ptr();
        assert_ne!(make(2).as_ptr(), place);
        assert_eq!(first, vec![1; CHUNK_BYTES / 2]);
        drop(first);
        assert_eq!(make(3).as_ptr(), place);
    }
}
