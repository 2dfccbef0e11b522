//! Writes a port's output, and ends its connection.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::ConnectionDriver;
use crate::Stream;
use crate::lifecycle::close;
use crate::routes::Pending;

/// What has been sent is removed from an output that is never empty, once that is this much and the larger half.
const SENT_BYTES_MAX: usize = 256 << 10;

/// How long TLS's last record may wait for room in the socket.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

impl ConnectionDriver<'_> {
    /// Ready when all of `output` has been sent; it is empty then. The port may append to it between two calls.
    ///
    /// # Errors
    /// Those of the stream.
    #[inline]
    pub fn poll_send(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>) -> Poll<io::Result<()>> {
        if self.sent > SENT_BYTES_MAX.max(output.len() / 2) {
            output.drain(..std::mem::take(&mut self.sent));
        }
        self.poll_send_with(cx, output, &[])
    }

    /// Sends `output`, and then `value` from where it is stored.
    ///
    /// # Errors
    /// Those of the stream, or the client has not taken both within `time_max`.
    #[inline]
    pub async fn send(&mut self, output: &mut Vec<u8>, value: &[u8], time_max: Duration) -> io::Result<()> {
        // The socket nearly always has room, and a timer costs a look at the clock.
        if let Poll::Ready(sent) = poll_fn(|cx| Poll::Ready(self.poll_send_with(cx, output, value))).await {
            return sent;
        }
        self.hold(output.capacity());
        Box::pin(timeout(time_max, poll_fn(|cx| self.poll_send_with(cx, output, value)))).await?
    }

    /// For a port that writes chunks of its own before its output: the stream, and how much of the first chunk or else of the output
    /// has been sent. The next [`poll_send`](Self::poll_send) flushes the stream.
    pub fn writer(&mut self) -> (&mut dyn Stream, &mut usize) {
        self.needs_flush = true;
        (&mut *self.socket.stream, &mut self.sent)
    }

    /// How much of the output has been sent.
    #[inline]
    pub fn sent(&self) -> usize {
        self.sent
    }

    /// Whether the stream may still hold bytes that it has taken.
    #[inline]
    pub fn needs_flush(&self) -> bool {
        self.needs_flush
    }

    /// Ends the connection after its last reply, so that the reply is not destroyed by a reset.
    pub fn close(self) -> Pending<'static, ()> {
        let mut stream = self.socket.stream;
        if !self.has_ended {
            return close(stream);
        }
        // No input can be left unread, so there is no need to linger.
        Box::pin(async move { _ = timeout(SHUTDOWN_TIMEOUT, stream.shutdown()).await })
    }

    #[inline]
    fn poll_send_with(
        &mut self,
        cx: &mut Context<'_>,
        output: &mut Vec<u8>,
        value: &[u8],
    ) -> Poll<io::Result<()>> {
        let polled = self.poll_write_all(cx, output, value);
        // Whatever was read meanwhile waits too (StaleIsChecked).
        self.is_fresh &= polled.is_ready();
        polled
    }

    #[inline]
    fn poll_write_all(
        &mut self,
        cx: &mut Context<'_>,
        output: &mut Vec<u8>,
        value: &[u8],
    ) -> Poll<io::Result<()>> {
        let mut stream = Pin::new(&mut *self.socket.stream);
        while self.sent < output.len() + value.len() {
            let written = if value.is_empty() {
                stream.as_mut().poll_write(cx, &output[self.sent..])
            } else if self.sent < output.len() {
                stream.as_mut().poll_write_vectored(cx, &[&output[self.sent..], value].map(IoSlice::new))
            } else {
                stream.as_mut().poll_write(cx, &value[self.sent - output.len()..])
            };
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
            self.needs_flush = true;
        }
        if self.needs_flush {
            ready!(stream.poll_flush(cx))?;
            self.needs_flush = false;
        }
        // Only after the flush, or the next call would send the value again.
        output.clear();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }
}
