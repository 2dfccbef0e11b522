//! A stream that runs hooks around the reads and writes of another.
//!
//! A hook may change what is read, but only observes or delays what is written. So the order of written bytes, short writes and
//! vectored writes are handled here alone.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a [`HookedIo`] adds to its stream.
pub trait Hooks: Unpin {
    /// Reads from `stream`, or from what the hook holds.
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>>;

    /// Holds a write back while it is pending.
    fn poll_before_write(&mut self, _cx: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Gets exactly the bytes that the stream has accepted, in their order.
    fn on_written(&mut self, _bytes: &[u8]) {}

    /// A write, flush or shutdown has to wait for the stream.
    fn on_blocked(&mut self) {}
}

/// A stream with [`Hooks`].
#[derive(Debug)]
pub struct HookedIo<S, H> {
    /// Using it directly bypasses the hooks.
    pub stream: S,
    /// The hooks, with their state.
    pub hooks: H,
}

impl<S, H: Hooks> HookedIo<S, H> {
    /// Adds `hooks` to `stream`.
    pub fn new(stream: S, hooks: H) -> HookedIo<S, H> {
        HookedIo { stream, hooks }
    }

    fn note_blocked<T>(&mut self, polled: Poll<T>) -> Poll<T> {
        if polled.is_pending() {
            self.hooks.on_blocked();
        }
        polled
    }
}

impl<S: AsyncRead + Unpin, H: Hooks> AsyncRead for HookedIo<S, H> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let HookedIo { stream, hooks } = self.get_mut();
        hooks.poll_read(Pin::new(stream), cx, buf)
    }
}

impl<S: AsyncWrite + Unpin, H: Hooks> AsyncWrite for HookedIo<S, H> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.hooks.poll_before_write(cx));
        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);
        let written = ready!(self.note_blocked(polled))?;
        self.hooks.on_written(&buf[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.hooks.poll_before_write(cx));
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        let written = ready!(self.note_blocked(polled))?;
        let mut left = written;
        for buf in bufs {
            let count = left.min(buf.len());
            if count > 0 {
                self.hooks.on_written(&buf[..count]);
            }
            left -= count;
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.note_blocked(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.note_blocked(polled)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[derive(Default)]
    struct Recorder {
        written: Vec<u8>,
        was_blocked: bool,
    }

    impl Hooks for Recorder {
        fn poll_read(
            &mut self,
            stream: Pin<&mut impl AsyncRead>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            stream.poll_read(cx, buf)
        }

        fn on_written(&mut self, bytes: &[u8]) {
            self.written.extend_from_slice(bytes);
        }

        fn on_blocked(&mut self) {
            self.was_blocked = true;
        }
    }

    #[sim_test::test]
    async fn the_hooks_see_what_the_peer_gets_wherever_a_write_is_cut_short() {
        let parts = [&b"first"[..], b"", b"second", b"3"];
        for room in 1..=13 {
            let (near, mut far) = duplex(room);
            let mut io = HookedIo::new(near, Recorder::default());
            let (mut slices, mut read) = (parts.map(IoSlice::new), Vec::new());
            let write = async {
                let mut rest = &mut slices[..];
                while !rest.is_empty() {
                    let written = io.write_vectored(rest).await.unwrap();
                    IoSlice::advance_slices(&mut rest, written);
                }
                io.write_all(b"!").await.unwrap();
                io.shutdown().await.unwrap();
            };
            tokio::join!(write, far.read_to_end(&mut read)).1.unwrap();
            assert_eq!(read, b"firstsecond3!");
            assert_eq!((io.hooks.written, io.hooks.was_blocked), (read, room < 13), "{room}");
        }
    }
}
