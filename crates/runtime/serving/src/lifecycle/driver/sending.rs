//! Writes a port's output, and ends its connection.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use sim_hooks::{planted, reached};
use tokio::io::AsyncWriteExt;
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::ConnectionDriver;
use crate::Stream;
use crate::lifecycle::close;
use crate::lifecycle::closing::CloseMode;
use crate::lifecycle::socket::{HELD_BYTES_MAX, LINGER_MAX, LINGER_QUIET};
use crate::routes::Pending;

/// What has been sent is removed from an output that is never empty, once that is this much and the larger half.
const SENT_BYTES_MAX: usize = 256 << 10;

/// How long TLS's last record may wait for room in the socket.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The client's socket has room for an output of this size, so it has arrived soon after it was sent.
const SMALL_OUTPUT_BYTES: usize = 4 << 10;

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

    /// Call it before the last reply is sent, and [`close`](Self::close) right after. The client then sees the end of the stream as soon
    /// as the reply. A pool that looks for that before each request connects again without an error.
    pub fn close_with_next_reply(&mut self) {
        self.closing.choose(CloseMode::WithReply);
    }

    /// Ends a connection whose client may write without waiting for replies, and so may not notice the end of the stream.
    ///
    /// What it sends until the socket closes joins the input, of which the port must run the writes that ask for no reply
    /// (NoSwallowedWrite). From then on the client [has left](Self::has_left), and output is discarded.
    pub async fn close_keeping_input(&mut self) {
        let is_small = self.last_output_bytes <= SMALL_OUTPUT_BYTES;
        let linger = async {
            self.socket.stream.shutdown().await.ok(); // a read meets the error again
            while self.socket.read_ahead.len() < HELD_BYTES_MAX
                && let Ok(1..) = timeout(LINGER_QUIET, self.socket.read_ahead()).await
            {}
        };
        timeout(if is_small { LINGER_QUIET } else { LINGER_MAX }, linger).await.ok();
        // After an ordinary close, the client's next write would succeed and be lost. But a reset would destroy a long reply.
        self.drop_socket(if is_small { CloseMode::Reset } else { CloseMode::AtOnce });
    }

    /// The same at once, for a connection on which nothing has been sent. The client sees a reset, and no end of the stream.
    pub fn reset_keeping_input(&mut self) {
        self.drop_socket(CloseMode::Reset);
    }

    fn drop_socket(&mut self, mode: CloseMode) {
        while self.socket.read_ahead.len() < HELD_BYTES_MAX
            && let Some(1..) = unconstrained(self.socket.read_ahead()).now_or_never()
        {}
        self.closing.choose(mode);
        self.socket.stream = Box::new(tokio::io::empty());
        self.socket.has_given_up = true;
        self.has_ended = true;
        planted!(StopSwallowsQuietWrites => self.socket.read_ahead.clear());
        reached!("input that arrives while its connection closes is kept", if !self.socket.read_ahead.is_empty());
        self.take_read_ahead();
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
        if self.sent > 0 {
            self.last_output_bytes = std::mem::take(&mut self.sent);
        }
        Poll::Ready(Ok(()))
    }
}
