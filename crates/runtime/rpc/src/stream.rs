//! Bytes in both directions, under HTTP/2's flow control.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Join, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::error::Cause;
use crate::limits::{MESSAGE_BYTES_MAX, SEND_BUFFER_BYTES};

/// One end of a stream. Each direction ends on its own, and what arrives is always a prefix of what was written.
///
/// A writer waits while the reader is a window behind. Dropping the caller's end cancels the stream; dropping the handler's end sends
/// what was written first. If the stream breaks, writing fails, and reading fails or ends.
pub type Stream = Join<Box<dyn Input>, Box<dyn Output>>;

/// The reading half of a [`Stream`].
pub trait Input: AsyncRead + fmt::Debug + Send + Sync + Unpin {}
impl<T: AsyncRead + fmt::Debug + Send + Sync + Unpin> Input for T {}

/// The writing half of a [`Stream`].
pub trait Output: AsyncWrite + fmt::Debug + Send + Sync + Unpin {}
impl<T: AsyncWrite + fmt::Debug + Send + Sync + Unpin> Output for T {}

pub(crate) fn join(input: impl Input + 'static, output: impl Output + 'static) -> Stream {
    tokio::io::join(Box::new(input), Box::new(output))
}

/// Gives the sender its window back as the bytes are read.
#[derive(Debug)]
pub(crate) struct Reader {
    body: RecvStream,
    chunk: Bytes,
}

#[derive(Debug)]
pub(crate) struct Writer {
    body: SendStream<Bytes>,
    /// Tells [`Rpc::drained`](crate::Rpc::drained) that there may be more to send. `None` after the end.
    sending: Option<watch::Receiver<()>>,
    /// The caller's place among the open streams.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Reader {
    pub(crate) fn new(body: RecvStream) -> Reader {
        Reader { body, chunk: Bytes::new() }
    }
}

/// Reads what [`frame`] has written.
pub(crate) async fn read_message(input: &mut (impl AsyncRead + Unpin)) -> Result<Bytes, Cause> {
    let len = input.read_u32_le().await? as usize;
    if len > MESSAGE_BYTES_MAX {
        return Err(Cause::TooLarge);
    }
    let mut message = Vec::new();
    match input.take(len as u64).read_to_end(&mut message).await? == len {
        true => Ok(message.into()),
        false => Err(Cause::Malformed),
    }
}

/// A message is its length as a little-endian `u32`, and its bytes.
pub(crate) fn frame(message: &[u8]) -> Bytes {
    [&(message.len() as u32).to_le_bytes(), message].concat().into()
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.chunk.is_empty() {
            let Some(chunk) = ready!(self.body.poll_data(cx)) else { return Poll::Ready(Ok(())) };
            self.chunk = chunk.map_err(broken)?;
        }
        let len = self.chunk.len().min(buffer.remaining());
        buffer.put_slice(&self.chunk.split_to(len));
        self.body.flow_control().release_capacity(len).ok(); // or the stream is closed, and needs no window
        Poll::Ready(Ok(()))
    }
}

impl Writer {
    pub(crate) fn new(
        body: SendStream<Bytes>,
        sending: watch::Receiver<()>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Writer {
        Writer { body, sending: Some(sending), _permit: permit }
    }

    fn end(&mut self) {
        if self.sending.take().is_some() {
            self.body.send_data(Bytes::new(), true).ok(); // or the stream has ended already
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.body.reserve_capacity(bytes.len().min(SEND_BUFFER_BYTES));
        while self.body.capacity() == 0 && matches!(ready!(self.body.poll_capacity(cx)), Some(Ok(_))) {}
        let len = self.body.capacity().min(bytes.len());
        if len > 0 && self.body.send_data(Bytes::copy_from_slice(&bytes[..len]), false).is_ok() {
            return Poll::Ready(Ok(len));
        }
        Poll::Ready(match self.body.poll_reset(cx) {
            // The handler has finished. An error would make a caller give up before it has read the handler's last bytes.
            Poll::Ready(Ok(Reason::NO_ERROR)) => Ok(bytes.len()),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.end();
    }
}

fn broken(error: h2::Error) -> io::Error {
    let kind = error.get_io().map_or(io::ErrorKind::ConnectionReset, io::Error::kind);
    io::Error::new(kind, error)
}
