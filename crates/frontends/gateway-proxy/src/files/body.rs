//! The body of a response that is read from a file as the client takes it.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::StaticFile;
use super::store::SMALL_READ_BYTES;
use crate::memory::{Pool, guarded};

const READ_BYTES_MAX: u64 = 128 << 10;

pub(crate) struct Pieces {
    file: Arc<StaticFile>,
    pieces: VecDeque<Piece>,
    memory: Arc<Pool>,
}

pub(super) enum Piece {
    Text(Bytes),
    Range(Range<u64>),
}

impl Pieces {
    pub(super) fn new(file: Arc<StaticFile>, pieces: VecDeque<Piece>, memory: Arc<Pool>) -> Pieces {
        Pieces { file, pieces, memory }
    }

    /// Reads the start of `range`, and queues the rest.
    fn read(&mut self, Range { start, end }: Range<u64>) -> io::Result<Bytes> {
        let (large, small) = (READ_BYTES_MAX.min(end - start), SMALL_READ_BYTES.min(end - start));
        let (length, reservation) = match self.memory.try_reserve(large as usize) {
            Some(reservation) => (large, reservation),
            None => (small, self.memory.reserve(small as usize)),
        };
        if start + length < end {
            self.pieces.push_front(Piece::Range(start + length..end));
        }
        Ok(guarded(self.file.read(start..start + length)?, reservation))
    }

    pub(super) fn length(&self) -> u64 {
        let length = |piece: &Piece| match piece {
            Piece::Text(text) => text.len() as u64,
            Piece::Range(range) => range.end - range.start,
        };
        self.pieces.iter().map(length).sum()
    }
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(self.pieces.pop_front().map(|piece| match piece {
            Piece::Text(text) => Ok(Frame::data(text)),
            Piece::Range(range) => self.read(range).map(Frame::data),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.length())
    }
}
