//! Output that is sent from where it is stored: large values, and the replies between them.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use budget::memory::{Churn, View, ViewOwner};
use bytes::Bytes;
use tokio::io::AsyncWrite;

/// How many chunks one write is offered.
const SLICES_MAX: usize = 32;

/// What a connection must send before its output buffer.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    /// Each with the number of its bytes that are not stored values.
    batches: VecDeque<(View<VecDeque<Bytes>>, usize)>,
    bytes: usize,
    copied_bytes: usize,
}

/// The chunks of one batch of replies.
#[derive(Default)]
pub(crate) struct BatchChunks {
    queue: VecDeque<Bytes>,
    copied_bytes: usize,
    shared_bytes: usize,
}

impl BatchChunks {
    /// Writes `value` as a bulk string behind `out`, whose bytes so far become a chunk.
    pub(crate) fn push_bulk(&mut self, out: &mut Vec<u8>, value: Bytes) {
        out.extend_from_slice(format!("${}\r\n", value.len()).as_bytes());
        self.copied_bytes += out.len();
        self.shared_bytes += value.len();
        self.queue.extend([std::mem::replace(out, b"\r\n".to_vec()).into(), value]);
    }
}

impl Chunks {
    /// Their size, including what has been sent of the first.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that they take besides the stored values.
    #[inline]
    pub(crate) fn copied_bytes(&self) -> usize {
        self.copied_bytes
    }

    /// Stored values take no memory until they are overwritten. So they are a view of their `replica`, which the budget may revoke.
    pub(crate) fn push(&mut self, batch: BatchChunks, replica: Option<Arc<Churn>>) {
        let BatchChunks { queue, copied_bytes, shared_bytes } = batch;
        if !queue.is_empty() {
            let view = View::of_part(ViewOwner::Reply, replica.as_slice(), shared_bytes as u64, queue);
            self.batches.push_back((view, copied_bytes));
            self.bytes += copied_bytes + shared_bytes;
            self.copied_bytes += copied_bytes;
        }
    }

    /// Ready when all have been written, or some were revoked. `sent` is how much of the first has been written, and is 0 in the end.
    #[cold]
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (dyn AsyncWrite + Unpin),
        sent: &mut usize,
    ) -> Poll<io::Result<()>> {
        while let Some((view, copied_bytes)) = self.batches.front() {
            ready!(view.with(|queue| poll_queue(queue, cx, stream, sent, &mut self.bytes))?)?;
            self.copied_bytes -= copied_bytes;
            self.batches.pop_front();
        }
        self.batches = VecDeque::new();
        Poll::Ready(Ok(()))
    }
}

/// Removes each chunk that has been written, and takes its size off `bytes`.
fn poll_queue(
    queue: &mut VecDeque<Bytes>,
    cx: &mut Context<'_>,
    stream: &mut (dyn AsyncWrite + Unpin),
    sent: &mut usize,
    bytes: &mut usize,
) -> Poll<io::Result<()>> {
    while let Some(first) = queue.front() {
        if *sent >= first.len() {
            *sent -= first.len();
            *bytes -= first.len();
            queue.pop_front();
            continue;
        }
        let mut slices: Vec<_> = queue.iter().take(SLICES_MAX).map(|chunk| IoSlice::new(chunk)).collect();
        slices[0].advance(*sent);
        match ready!(Pin::new(&mut *stream).poll_write_vectored(cx, &slices))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            count => *sent += count,
        }
    }
    Poll::Ready(Ok(()))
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
            for value in ["first", "second"] {
                let mut batch = BatchChunks::default();
                batch.push_bulk(&mut out, value.into());
                chunks.push(batch, None);
            }
            let (mut near, mut far) = tokio::io::duplex(room);
            let mut received = [0; 24];
            let write = poll_fn(|cx| chunks.poll_write(cx, &mut near, &mut sent));
            tokio::try_join!(write, far.read_exact(&mut received)).unwrap();
            assert_eq!([&received[..], &out].concat(), b"K\r\n$5\r\nfirst\r\n$6\r\nsecond\r\n");
            assert_eq!((chunks.bytes(), chunks.copied_bytes(), sent), (0, 0, 0));
        }
    }
}
