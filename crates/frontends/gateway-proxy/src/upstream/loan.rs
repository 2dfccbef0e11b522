//! Lends a backend's stream to hyper, and takes it back where hyper would waste memory or a local port.
//!
//! - hyper keeps two buffers of 8 KiB while it reads a body. So it gets only the head of an event stream, and `events` reads the rest.
//! - The side that closes first keeps its port for a minute (TIME-WAIT). So after a connection's last request, the backend closes first.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use memchr::memmem::Finder;
use serving::HookedIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::runtime::Handle;
use types::sync::lock;

use super::lenient::LenientReads;
use crate::read_limit::LimitedReads;

/// How long a backend has to close. It is short, because a backend that ignores `Connection: close` may serve nobody else meanwhile.
const LINGER: Duration = Duration::from_millis(100);
const EVENT_STREAM: &[u8] = b"text/event-stream";

sim_hooks::process_local! {
    static EVENT_STREAM_FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(EVENT_STREAM));
}

pub(super) type BackendStream = HookedIo<LimitedReads, LenientReads>;

/// What the owner of a connection shares with its [`LentStream`].
#[derive(Default)]
pub(super) struct Loan {
    may_end_at_head: AtomicBool,
    is_last: AtomicBool,
    must_linger: AtomicBool,
    /// The stream, with the bytes that have been read of it and that hyper has not seen.
    returned: Mutex<Option<(BackendStream, Vec<u8>)>>,
}

/// Once the stream is returned, this reads as ended and cannot be written to.
pub(super) struct LentStream {
    stream: Option<BackendStream>,
    loan: Arc<Loan>,
    stage: Stage,
}

#[derive(PartialEq)]
enum Stage {
    Writing,
    /// The whole request has been sent, and no byte of its response has arrived.
    Flushed,
    Reading,
}

impl Loan {
    /// Allows the stream to be returned after the next response's head. The request must be whole in memory, so that it is flushed once.
    pub(super) fn allow_end_at_head(&self, is_allowed: bool) {
        self.may_end_at_head.store(is_allowed, Relaxed);
    }

    /// The stream, if the latest head was that of an event stream.
    pub(super) fn take_returned(&self) -> Option<(BackendStream, Vec<u8>)> {
        if self.may_end_at_head.load(Relaxed) { lock(&self.returned).take() } else { None }
    }

    /// The connection carries no request after the current one.
    pub(super) fn set_last(&self) {
        self.is_last.store(true, Relaxed);
    }

    pub(super) fn is_last(&self) -> bool {
        self.is_last.load(Relaxed)
    }

    /// The last response has been read to its end. Without this call the stream closes at once, which cancels the request.
    pub(super) fn let_backend_close(&self) {
        self.must_linger.store(true, Relaxed);
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if self.must_linger.load(Relaxed)
            && let Some((mut stream, _)) = lock(&self.returned).take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(tokio::time::timeout(LINGER, async move {
                // Whatever the read brings, the connection is over. A TLS backend may wait for our close_notify.
                stream.read_u8().await.ok();
                stream.shutdown().await.ok();
            }));
        }
    }
}

impl LentStream {
    pub(super) fn new(stream: BackendStream, loan: Arc<Loan>) -> LentStream {
        LentStream { stream: Some(stream), loan, stage: Stage::Reading }
    }

    #[cold]
    fn give_back(&mut self, unseen: &[u8]) {
        if let Some(stream) = self.stream.take() {
            *lock(&self.loan.returned) = Some((stream, unseen.to_vec()));
        }
    }

    fn begin_write(&mut self) -> io::Result<Pin<&mut BackendStream>> {
        self.stage = Stage::Writing;
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}

impl Drop for LentStream {
    fn drop(&mut self) {
        if self.loan.is_last() {
            // hyper may end before the response is handed over, and this stream must not pass for that of an event stream.
            if self.stream.is_some() {
                self.loan.allow_end_at_head(false);
            }
            self.give_back(&[]);
        }
    }
}

impl AsyncRead for LentStream {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let Some(stream) = &mut this.stream else { return Poll::Ready(Ok(())) };
        let before = buf.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        if std::mem::replace(&mut this.stage, Stage::Reading) == Stage::Flushed
            && this.loan.may_end_at_head.load(Relaxed)
            && let Some(head_bytes) = event_stream_head(&buf.filled()[before..])
        {
            this.give_back(&buf.filled()[before + head_bytes..]);
            buf.set_filled(before + head_bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LentStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().begin_write()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().begin_write()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let LentStream { stream, stage, .. } = self.get_mut();
        let Some(stream) = stream else { return Poll::Ready(Ok(())) };
        ready!(Pin::new(stream).poll_flush(cx))?;
        if *stage == Stage::Writing {
            *stage = Stage::Flushed;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let LentStream { stream, loan, .. } = self.get_mut();
        match stream {
            Some(stream) if !loan.is_last() => Pin::new(stream).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }
}

/// The size of the head, if `bytes` begin with the whole head of an event stream that announces neither a length nor trailers.
#[inline(never)]
fn event_stream_head(bytes: &[u8]) -> Option<usize> {
    if !matches!(bytes.get(..12), Some(b"HTTP/1.1 200" | b"HTTP/1.0 200")) {
        return None;
    }
    EVENT_STREAM_FINDER.find(bytes)?;
    let mut head_bytes = 0;
    let mut is_event_stream = false;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        head_bytes += line.len();
        if matches!(line, b"\r\n" | b"\n") {
            return is_event_stream.then_some(head_bytes);
        }
        let (name, value) = line.split_at(memchr::memchr(b':', line).map_or(0, |colon| colon + 1));
        if name.eq_ignore_ascii_case(b"content-length:") || name.eq_ignore_ascii_case(b"trailer:") {
            return None;
        }
        is_event_stream |=
            name.eq_ignore_ascii_case(b"content-type:") && value.trim_ascii_start().starts_with(EVENT_STREAM);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_head_of_an_endless_event_stream_ends_the_loan() {
        for (head, rest, is_found) in [
            ("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n", "3\r\na\n\n\r\n", true),
            ("HTTP/1.0 200 OK\ncontent-type:text/event-stream; charset=utf-8\n\n", "a\r\n\r\n", true),
            ("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n", "\r", false),
            ("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Length: 1\r\n\r\n", "a", false),
            ("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTrailer: A\r\n\r\n", "", false),
            ("HTTP/1.1 204 OK\r\nContent-Type: text/event-stream\r\n\r\n", "", false),
            ("HTTP/1.1 200 OK\r\n\r\n", "Content-Type: text/event-stream\r\n\r\n", false),
        ] {
            let found = event_stream_head([head, rest].concat().as_bytes());
            assert_eq!(found, is_found.then_some(head.len()), "{head}");
        }
    }
}
