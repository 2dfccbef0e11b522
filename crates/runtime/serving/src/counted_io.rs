//! A socket that counts its bytes, and lets other connections run between the parts of a long reply.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use budget::descriptors::Permit;
use metrics::Counter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::listener::Stream;

/// A connection yields after sending this much. Tokio's own budget counts calls, and would let it send hundreds of megabytes in one turn.
const TURN_BYTES: usize = 256 << 10;

/// Bytes on the wire of a server's client connections, TLS included.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Written to clients.
    pub sent_bytes: Counter,
    /// Read from clients.
    pub received_bytes: Counter,
}

pub(crate) struct CountedIo {
    stream: Box<dyn Stream>,
    traffic: Arc<Traffic>,
    /// Sent since it last yielded.
    turn_bytes: usize,
    /// Here, because an upgraded connection outlives its handler.
    _permit: Permit,
}

impl CountedIo {
    pub(crate) fn new(stream: Box<dyn Stream>, traffic: Arc<Traffic>, permit: Permit) -> CountedIo {
        CountedIo { stream, traffic, turn_bytes: 0, _permit: permit }
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.turn_bytes < TURN_BYTES {
            return Poll::Ready(());
        }
        self.turn_bytes = 0;
        // Unlike a plain wake-up, this has the runtime look at the other sockets first.
        pin!(tokio::task::yield_now()).poll(cx)
    }

    fn sent(&mut self, result: io::Result<usize>) -> Poll<io::Result<usize>> {
        if let Ok(bytes) = result {
            self.traffic.sent_bytes.add(bytes as u64);
            self.turn_bytes += bytes;
        }
        Poll::Ready(result)
    }
}

impl AsyncRead for CountedIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.traffic.received_bytes.add((buf.filled().len() - before) as u64);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CountedIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(cx));
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, buf));
        self.sent(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(cx));
        let result = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, bufs));
        self.sent(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use budget::descriptors::Port;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn another_task_runs_between_the_parts_of_a_long_reply() {
        let (traffic, permit) =
            (Arc::<Traffic>::default(), Port::new("test").admit(Ipv4Addr::LOCALHOST.into()).unwrap());
        let always_ready = tokio::io::join(tokio::io::empty(), tokio::io::sink());
        let mut stream = CountedIo::new(Box::new(always_ready), traffic.clone(), permit);
        let seen = traffic.clone();
        let neighbour = tokio::spawn(async move { seen.sent_bytes.get() });
        for _ in 0..8 {
            stream.write_all(&vec![0; TURN_BYTES / 2]).await.unwrap();
        }
        assert_eq!(
            (neighbour.await.unwrap(), traffic.sent_bytes.get()),
            (TURN_BYTES as u64, 4 * TURN_BYTES as u64)
        );
    }
}
