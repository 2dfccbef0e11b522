//! The body of a response that is read from a file as the client takes it.
//!
//! The next part is read only when the last has been sent, so a slow client holds one, however much hyper would buffer.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use super::StaticFile;
use super::store::SMALL_READ_BYTES;
use crate::memory::{Pool, guarded};

const READ_BYTES_MAX: u64 = 128 << 10;

pub(crate) struct Pieces {
    file: Arc<StaticFile>,
    pieces: VecDeque<Piece>,
    memory: Arc<Pool>,
    /// Closes when the part that was read last is dropped.
    sent: Option<oneshot::Receiver<()>>,
}

pub(super) enum Piece {
    Text(Bytes),
    Range(Range<u64>),
}

impl Pieces {
    pub(super) fn new(file: Arc<StaticFile>, pieces: VecDeque<Piece>, memory: Arc<Pool>) -> Pieces {
        Pieces { file, pieces, memory, sent: None }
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
        let (sending, sent) = oneshot::channel::<()>();
        self.sent = Some(sent);
        Ok(guarded(self.file.read(start..start + length)?, (reservation, sending)))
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

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Pieces { sent, pieces, .. } = &mut *self;
        if let Some(receiver) = sent.as_mut().filter(|_| !pieces.is_empty()) {
            ready!(Pin::new(receiver).poll(cx)).ok();
            *sent = None;
        }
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
