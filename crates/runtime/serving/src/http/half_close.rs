//! Decides what it means that an HTTP client has closed its sending side.
//!
//! hyper takes the end of the stream for a client that has left, and drops its request. But `nc -N` and `socat` close as soon as they have
//! sent. A client that closes without having waited has not given up, so the end of its stream is kept from hyper for a while.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::Request;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use types::sync::lock;

use crate::hooked_io::Hooks;

/// A client that closes within this time of its request has not waited for the response.
const AT_ONCE: Duration = Duration::from_millis(50);

/// How long its request may then take. The client may be gone after all, and must not stay in a lock's queue or keep a watch.
const GRACE: Duration = Duration::from_secs(1);

/// The ends of the paths of etcd's reads and probes, which use `POST`.
const POSTED_READS: [&str; 4] = ["/kv/range", "/maintenance/status", "KV/Range", "Maintenance/Status"];

/// What a connection's HTTP/1 requests share with its stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Exchange(Arc<Mutex<Stage>>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    Asked(Instant),
    HalfClosed,
}

/// Delays the end of a stream that has come at once after a request.
#[derive(Debug)]
pub(super) struct DelayedEnd {
    exchange: Exchange,
    until: Option<Pin<Box<Sleep>>>,
}

/// Whether a request can do no harm if it runs late.
pub(super) fn is_read<B>(request: &Request<B>) -> bool {
    request.method().is_safe() || POSTED_READS.iter().any(|end| request.uri().path().ends_with(end))
}

/// Whether the runtime is so busy that a client may have waited, and given up, before its request was read. The request and the end of
/// its stream are then found together too.
pub(super) async fn is_runtime_behind() -> bool {
    let began = Instant::now();
    tokio::task::yield_now().await;
    began.elapsed() > AT_ONCE
}

impl Exchange {
    pub(super) fn hooks(&self) -> DelayedEnd {
        DelayedEnd { exchange: self.clone(), until: None }
    }

    /// The head of a request has been read.
    pub(super) fn begin(&self) -> Exchange {
        *lock(&self.0) = Stage::Asked(Instant::now());
        self.clone()
    }

    pub(super) fn is_half_closed(&self) -> bool {
        *lock(&self.0) == Stage::HalfClosed
    }

    /// The response is ready. Returns whether it must close the connection, since hyper has not seen the client's close.
    pub(super) fn end(self) -> bool {
        std::mem::take(&mut *lock(&self.0)) == Stage::HalfClosed
    }

    /// The stream has ended. Returns whether that is to be kept from hyper.
    fn note_end(&self) -> bool {
        let mut stage = lock(&self.0);
        let is_at_once = matches!(*stage, Stage::Asked(at) if at.elapsed() <= AT_ONCE);
        if is_at_once {
            *stage = Stage::HalfClosed;
        }
        is_at_once
    }
}

impl Hooks for DelayedEnd {
    #[inline]
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.until.is_none() {
            let room = buf.remaining();
            ready!(stream.poll_read(cx, buf))?;
            if room == 0 || buf.remaining() < room || !self.exchange.note_end() {
                return Poll::Ready(Ok(()));
            }
        }
        self.until.get_or_insert_with(|| Box::pin(sleep(GRACE))).as_mut().poll(cx).map(Ok)
    }
}
