//! Gives the names in a head their [`Spellings`], as hyper writes it to an HTTP/1 stream.
//!
//! hyper takes a message only once it has written the body of the one before, and offers a head in one piece, before any body. So the
//! first slice of the next write has the head. A copy is written in its place, which differs in nothing but the case of names.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use types::sync::lock;

use crate::message::Spellings;

/// Enough for a head and a chunk with its frame. hyper offers further slices again.
const SLICES_MAX: usize = 8;

/// What the sender of a message shares with its connection's stream.
#[derive(Default)]
pub(crate) struct NextHead {
    is_due: AtomicBool,
    spellings: Mutex<Spellings>,
}

pub(crate) struct SpeltWrites<S> {
    pub(crate) stream: S,
    next: Arc<NextHead>,
    /// Stands for as many bytes of hyper's output, until the stream has taken it.
    spelt: Vec<u8>,
}

impl NextHead {
    /// Call it right before hyper gets the message.
    pub(crate) fn spell(&self, spellings: Spellings) {
        *lock(&self.spellings) = spellings;
        self.is_due.store(true, Relaxed);
    }
}

impl<S: AsyncWrite + Unpin> SpeltWrites<S> {
    pub(crate) fn new(stream: S, next: Arc<NextHead>) -> SpeltWrites<S> {
        SpeltWrites { stream, next, spelt: Vec::new() }
    }

    fn is_passing(&self) -> bool {
        self.spelt.is_empty() && !self.next.is_due.load(Relaxed)
    }

    #[inline(never)]
    fn poll_write_spelt(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let Some((first, further)) = slices.split_first() else { return Poll::Ready(Ok(0)) };
        // hyper offers again what a write has left. Should it ever offer other bytes, those count.
        if !first.get(..self.spelt.len()).is_some_and(|again| again.eq_ignore_ascii_case(&self.spelt)) {
            self.spelt.clear();
        }
        if self.next.is_due.load(Relaxed) {
            self.next.is_due.store(false, Relaxed);
            let spellings = std::mem::take(&mut *lock(&self.next.spellings));
            spellings.apply(&first[self.spelt.len()..], &mut self.spelt);
        }
        let mut output = [IoSlice::new(&first[self.spelt.len()..]); SLICES_MAX];
        let count = SLICES_MAX.min(2 + further.len());
        output[0] = IoSlice::new(&self.spelt);
        output[2..count].copy_from_slice(&further[..count - 2]);
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, &output[..count]))?;
        self.spelt = self.spelt.get(written..).unwrap_or_default().to_vec();
        Poll::Ready(Ok(written))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SpeltWrites<S> {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SpeltWrites<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_passing() {
            return Pin::new(&mut self.stream).poll_write(cx, bytes);
        }
        self.poll_write_spelt(cx, &[IoSlice::new(bytes)])
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_passing() {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        }
        self.poll_write_spelt(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[sim_test::test]
    async fn a_head_is_spelt_and_its_body_is_not_wherever_a_write_is_cut_short() {
        let head = "HTTP/1.1 200 OK\r\nx-a: 1\r\n\r\n";
        for room in 1..=2 * head.len() {
            let ((near, mut far), next) = (tokio::io::duplex(room), Arc::new(NextHead::default()));
            let (mut near, mut received) = (SpeltWrites::new(near, next.clone()), String::new());
            let write = async {
                next.spell(Spellings::default());
                let mut slices = [IoSlice::new(head.as_bytes()); 2];
                let mut rest = &mut slices[..];
                while !rest.is_empty() {
                    let written = near.write_vectored(rest).await?;
                    IoSlice::advance_slices(&mut rest, written);
                }
                near.shutdown().await
            };
            tokio::try_join!(write, far.read_to_string(&mut received)).unwrap();
            assert_eq!(received, format!("HTTP/1.1 200 OK\r\nX-A: 1\r\n\r\n{head}"), "{room}");
        }
    }
}
