//! Ends a connection whose peer has gone silent.
//!
//! The dialer pings, so both ends of a healthy connection keep receiving. Any byte counts, since a pong can wait behind much data.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A connection on which nothing arrives for this long has failed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(6);

/// Pings until the connection has failed.
pub(crate) async fn ping(mut pings: PingPong) {
    while pings.ping(Ping::opaque()).await.is_ok() {
        sleep(PING_INTERVAL).await;
    }
}

/// A socket that fails with `TimedOut` once its peer has been silent for too long.
pub(crate) struct Watchdog<S> {
    socket: S,
    silence_max: Duration,
    last_heard: Instant,
    timer: Pin<Box<Sleep>>,
    is_write_blocked: bool,
}

impl<S> Watchdog<S> {
    pub(crate) fn new(socket: S, silence_max: Duration) -> Watchdog<S> {
        let timer = Box::pin(sleep(silence_max));
        Watchdog { socket, silence_max, last_heard: Instant::now(), timer, is_write_blocked: false }
    }

    fn poll_silence<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            let deadline = self.last_heard + self.silence_max;
            if deadline <= Instant::now() {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the peer is silent")));
            }
            self.timer.as_mut().reset(deadline);
        }
    }

    /// `h2` may stop reading while it cannot write, so a blocked write needs the timer too. One that goes on shows that the peer reads.
    fn watch_write<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if std::mem::replace(&mut self.is_write_blocked, written.is_pending()) && written.is_ready() {
            self.last_heard = Instant::now();
        }
        if written.is_pending() { self.poll_silence(cx) } else { written }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watchdog<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Poll::Ready(read) = Pin::new(&mut self.socket).poll_read(cx, buffer) else {
            return self.poll_silence(cx);
        };
        self.last_heard = Instant::now();
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watchdog<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.watch_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.watch_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        self.watch_write(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.socket).poll_shutdown(cx);
        self.watch_write(cx, closed)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[sim_test::test]
    async fn a_silent_peer_fails_a_read_and_a_blocked_write() {
        let (near, _far) = duplex(8);
        let mut socket = Watchdog::new(near, Duration::from_millis(20));
        assert_eq!(socket.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(socket.write_all(&[0; 9]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[sim_test::test]
    async fn any_byte_restarts_the_wait() {
        let ((near, mut far), silence_max) = (duplex(8), Duration::from_millis(20));
        let mut socket = Watchdog::new(near, silence_max);
        sleep(2 * silence_max).await;
        far.write_u8(7).await.unwrap();
        let before = Instant::now();
        assert_eq!(socket.read_u8().await.unwrap(), 7);
        assert!(socket.read_u8().await.is_err());
        assert!(before.elapsed() >= silence_max);
    }
}
