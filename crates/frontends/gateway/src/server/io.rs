//! A client's stream as hyper sees it.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::memory::{Pool, Reservation};
use crate::proxy::Activity;
use crate::util::Stream;

/// Enough for most request heads.
const PREFIX_BYTES_MAX: usize = 2048;

/// hyper doubles its buffer whenever a read fills it, and keeps it while an upload stalls. Shorter reads keep it at 32 KiB.
const SMALL_READ_BYTES_MAX: usize = (32 << 10) - 1;
/// What the buffer of a connection without that limit can grow to, with the copy that a request may hold.
const LARGE_BUFFER_BYTES: usize = 384 << 10;
/// Of all such connections together.
pub(super) const READ_BUFFERS_BYTES_MAX: usize = 24 << 20;

pub(super) struct ClientIo {
    pub(super) stream: Stream,
    /// The bytes that were read to tell the HTTP version, or while the connection was parked. They are delivered first.
    pub(super) prefix: Bytes,
    /// Told of all traffic on HTTP/1. On HTTP/2 bytes say nothing, because pings alone would keep a connection open.
    pub(super) activity: Option<Arc<Activity>>,
    pub(super) read_buffers: Arc<Pool>,
    /// Allows long reads, until the connection is parked.
    pub(super) large_buffer: Option<Reservation>,
}

impl ClientIo {
    /// Waits until the stream has bytes or has ended, without holding a buffer.
    pub(super) fn poll_prefix(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            let mut space = [MaybeUninit::uninit(); PREFIX_BYTES_MAX];
            let mut buffer = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
            self.prefix = Bytes::copy_from_slice(buffer.filled());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_stream(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // HTTP/2's buffer does not grow with its reads.
        let is_long = buf.remaining() > SMALL_READ_BYTES_MAX && self.activity.is_some();
        if is_long && self.large_buffer.is_none() {
            self.large_buffer = self.read_buffers.try_reserve(LARGE_BUFFER_BYTES);
        }
        if !is_long || self.large_buffer.is_some() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let mut start = ReadBuf::new(buf.initialize_unfilled_to(SMALL_READ_BYTES_MAX));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut start))?;
        let count = start.filled().len();
        buf.advance(count);
        Poll::Ready(Ok(()))
    }

    fn note_sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(_)), Some(activity)) = (&written, &self.activity) {
            activity.sent();
        }
        self.note_pending(written)
    }

    fn note_pending<T>(&self, output: Poll<T>) -> Poll<T> {
        if let (Poll::Pending, Some(activity)) = (&output, &self.activity) {
            activity.output_pending();
        }
        output
    }
}

impl AsyncRead for ClientIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.prefix.is_empty() {
            ready!(self.poll_stream(cx, buf))?;
        } else {
            let count = self.prefix.len().min(buf.remaining());
            buf.put_slice(&self.prefix.split_to(count));
        }
        if let Some(activity) = &self.activity {
            activity.received(&buf.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.note_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.note_pending(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.note_pending(closed)
    }
}
