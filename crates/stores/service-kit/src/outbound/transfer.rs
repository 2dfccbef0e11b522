//! Shows how much of a request has been sent, and closes the connection of one that is abandoned.
//!
//! The HTTP client takes a whole body into its buffer at once, and goes on sending it after the caller has left. So both must be done at
//! the connection.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::{Extensions, Request};
use hyper_util::client::legacy::connect::{CaptureConnection, Connected, capture_connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// By itself the kernel would accept megabytes, and a slow link would look like a stalled one.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The sending of one request. Dropping it closes the connection, so drop it before the request's future, which may pool that.
pub struct Transfer(Option<CaptureConnection>);

/// What a connection shares with the [`Transfer`] that uses it.
#[derive(Default)]
pub(super) struct Meter {
    /// Since the last response.
    sent_bytes: AtomicU64,
    is_abandoned: AtomicBool,
    writer: AtomicWaker,
}

/// An HTTP/1.1 connection with a [`Meter`].
pub(super) struct Metered {
    inner: Box<dyn Transport>,
    meter: Arc<Meter>,
}

/// A socket below any layers of TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Transport for TlsStream<Box<dyn Transport>> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0.socket()
    }
}

impl Transfer {
    /// Watches a request that is about to be given to an [`Outbound`](super::Outbound).
    pub fn of(request: &mut Request<Bytes>) -> Transfer {
        Transfer(Some(capture_connection(request)))
    }

    /// What the kernel has taken of the request, with its head. It is 0 again once the response begins.
    pub fn sent_bytes(&self) -> u64 {
        let meter = self.0.as_ref().and_then(|capture| meter_of(capture.connection_metadata().as_ref()?));
        meter.map_or(0, |meter| meter.sent_bytes.load(Ordering::Relaxed))
    }

    /// The response has begun, so the connection stays open.
    pub fn finish(mut self) {
        self.0 = None;
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if let Some(capture) = &self.0
            && let Some(connected) = capture.connection_metadata().as_ref()
            && let Some(meter) = meter_of(connected)
        {
            connected.poison();
            meter.is_abandoned.store(true, Ordering::Release);
            meter.writer.wake();
        }
    }
}

fn meter_of(connected: &Connected) -> Option<Arc<Meter>> {
    let mut extras = Extensions::new();
    connected.get_extras(&mut extras);
    extras.remove()
}

/// Makes what is written to `tcp` follow what the link has taken.
pub(super) fn paced(tcp: TcpStream) -> TcpStream {
    os::limit_unsent(tcp.as_fd(), UNSENT_BYTES_MAX);
    tcp
}

impl Metered {
    pub(super) fn new(inner: Box<dyn Transport>) -> Metered {
        Metered { inner, meter: Arc::default() }
    }

    /// The description in which a [`Transfer`] finds the meter.
    pub(super) fn connected(&self) -> Connected {
        Connected::new().extra(self.meter.clone())
    }

    fn unless_abandoned(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut Box<dyn Transport>>> {
        self.meter.writer.register(cx.waker());
        match self.meter.is_abandoned.load(Ordering::Acquire) {
            true => Err(io::ErrorKind::ConnectionAborted.into()),
            false => Ok(Pin::new(&mut self.inner)),
        }
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        // After an ordinary close, the kernel would still send its buffer when an outage ends.
        if self.meter.is_abandoned.load(Ordering::Acquire) {
            self.inner.socket().set_zero_linger().ok(); // or the connection has already failed
        }
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.unless_abandoned(cx)?.poll_read(cx, buffer))?;
        self.meter.sent_bytes.store(0, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.unless_abandoned(cx)?.poll_write(cx, bytes))?;
        self.meter.sent_bytes.fetch_add(written as u64, Ordering::Relaxed);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_abandoned(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_abandoned(cx)?.poll_shutdown(cx)
    }
}
