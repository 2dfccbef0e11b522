//! Keeps hyper's HTTP/1 read buffer small unless a pool has room for a large one (BoundedBodies).
//!
//! hyper doubles the buffer whenever a read fills it, and keeps it while the transfer stalls. Shorter reads keep it at 32 KiB.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use serving::{HookedIo, Hooks};
use tokio::io::{AsyncRead, ReadBuf};

use crate::memory::{Pool, Reservation};
use crate::util::Stream;

const SMALL_READ_BYTES_MAX: usize = (32 << 10) - 1;
/// What the buffer of a connection without that limit can grow to, with the earlier ones that a body may hold.
const LARGE_BUFFER_BYTES: usize = 384 << 10;
/// Of all such connections of clients together, and again of those to backends.
pub(crate) const READ_BUFFERS_BYTES_MAX: usize = 24 << 20;

pub(crate) type LimitedReads = HookedIo<Stream, ReadLimit>;

pub(crate) struct ReadLimit {
    /// `None`: no limit.
    pool: Option<Arc<Pool>>,
    large_buffer: Option<Reservation>,
}

impl ReadLimit {
    pub(crate) fn new(pool: Option<Arc<Pool>>) -> ReadLimit {
        ReadLimit { pool, large_buffer: None }
    }

    /// hyper's buffer has been freed.
    pub(crate) fn release(&mut self) {
        self.large_buffer = None;
    }

    #[inline(never)]
    fn poll_large_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pool) = self.pool.as_ref().filter(|_| self.large_buffer.is_none()) {
            self.large_buffer = pool.try_reserve(LARGE_BUFFER_BYTES);
            if self.large_buffer.is_none() {
                let mut start = ReadBuf::new(buf.initialize_unfilled_to(SMALL_READ_BYTES_MAX));
                ready!(stream.poll_read(cx, &mut start))?;
                let count = start.filled().len();
                buf.advance(count);
                return Poll::Ready(Ok(()));
            }
        }
        stream.poll_read(cx, buf)
    }
}

impl Hooks for ReadLimit {
    #[inline]
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buf.remaining() > SMALL_READ_BYTES_MAX {
            return self.poll_large_read(stream, cx, buf);
        }
        stream.poll_read(cx, buf)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[sim_test::test]
    async fn only_as_many_connections_read_much_at_once_as_the_pool_holds() {
        let (pool, mut connections) = (Pool::new(LARGE_BUFFER_BYTES), Vec::new());
        for expected in [100_000, SMALL_READ_BYTES_MAX] {
            let (near, mut far) = tokio::io::duplex(100_000);
            far.write_all(&vec![1; 100_000]).await.unwrap();
            let mut near = HookedIo::new(near, ReadLimit::new(Some(pool.clone())));
            assert_eq!(near.read(&mut vec![0; 100_000]).await.unwrap(), expected);
            connections.push(near);
        }
        connections[0].hooks.release();
        assert_eq!(pool.used_bytes(), 0);
    }
}
