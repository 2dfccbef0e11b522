//! Output that is sent from where it is stored: large values, and the replies between them.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::AsyncWrite;

/// How many chunks one write is offered.
const SLICES_MAX: usize = 32;

/// What a connection must send before its output buffer.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    queue: VecDeque<Bytes>,
    bytes: usize,
}

impl Chunks {
    /// Their size, including what has been sent of the first.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Writes `value` as a bulk string behind `out`, whose bytes so far become a chunk.
    pub(crate) fn push_bulk(&mut self, out: &mut Vec<u8>, value: Bytes) {
        out.extend_from_slice(format!("${}\r\n", value.len()).as_bytes());
        self.bytes += out.len() + value.len();
        self.queue.extend([std::mem::replace(out, b"\r\n".to_vec()).into(), value]);
    }

    /// Ready when all have been written. `sent` is how much of the first has been, and is 0 then.
    #[cold]
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (dyn AsyncWrite + Unpin),
        sent: &mut usize,
    ) -> Poll<io::Result<()>> {
        while let Some(first) = self.queue.front() {
            if *sent >= first.len() {
                *sent -= first.len();
                self.bytes -= first.len();
                self.queue.pop_front();
                continue;
            }
            let mut slices: Vec<_> =
                self.queue.iter().take(SLICES_MAX).map(|chunk| IoSlice::new(chunk)).collect();
            slices[0].advance(*sent);
            match ready!(Pin::new(&mut *stream).poll_write_vectored(cx, &slices))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => *sent += count,
            }
        }
        self.queue = VecDeque::new();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn values_follow_a_half_sent_output_however_little_each_write_takes() {
        for room in 1..30 {
            let mut out = b"+OK\r\n".to_vec();
            let mut sent = 2;
            let mut chunks = Chunks::default();
            chunks.push_bulk(&mut out, "first".into());
            chunks.push_bulk(&mut out, "second".into());
            let (mut near, mut far) = tokio::io::duplex(room);
            let mut received = [0; 24];
            let write = poll_fn(|cx| chunks.poll_write(cx, &mut near, &mut sent));
            tokio::try_join!(write, far.read_exact(&mut received)).unwrap();
            assert_eq!([&received[..], &out].concat(), b"K\r\n$5\r\nfirst\r\n$6\r\nsecond\r\n");
            assert_eq!((chunks.bytes(), sent), (0, 0));
        }
    }
}
