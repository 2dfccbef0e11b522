//! The part of the life cycle that no port can leave out, because it lies below the stream that the port is given.
//!
//! ```text
//!   Passing ──input that may have waited──▶ Holding ──the stream ends──▶ Marked: the port gets the input, and judges it
//!      ▲                                       │ the client is still there
//!      └────────────── Releasing ◀─────────────┘
//! ```
//!
//! The end of a stream comes after its input, so the input is read ahead to find it. That also works on a tunnel, and for a client
//! that left more input than the socket had room for. If no port looks at the mark, the input is dropped instead, and reads fail.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use budget::memory::Buffer;
use bytes::{Buf, BytesMut};
use sim_hooks::{planted, reached};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::coop::has_budget_remaining;
use tokio::time::{Sleep, sleep, timeout};

use super::closing::CloseMode;
use super::pause::{GAP_MAX, PauseDetector};
use super::{Abandonment, Closing, Lifecycle, RoundTime};
use crate::listener::{Accepted, Socket, Stream};
use crate::routes::Pending;

/// How long input is held in search of the end of its stream. The rest of a long request needs a few round trips to arrive.
pub(super) const HOLD: Duration = Duration::from_millis(100);

/// More than the buffers of both ends of a connection hold, so a client that sends more is still there.
pub(super) const HELD_BYTES_MAX: usize = 16 << 20;
const READ_BYTES: usize = 16 << 10;

/// A closing connection's input is discarded until there has been none for `LINGER_QUIET`, and at most for `LINGER_MAX`.
pub(super) const LINGER_QUIET: Duration = Duration::from_millis(250);
pub(super) const LINGER_MAX: Duration = Duration::from_secs(2);

/// A client's connection, below TLS.
pub(crate) struct ClientSocket {
    /// `None` only while it is dropped.
    stream: Option<Transport>,
    closing: Closing,
    lifecycle: Lifecycle,
    reader: Reader,
    input: Input,
    abandonment: Abandonment,
    /// Takes the stream if it is dropped during a stop.
    closer: Option<oneshot::Sender<Box<dyn Stream>>>,
}

/// What carries a connection. Only TCP has a choice of how to close.
pub(crate) enum Transport {
    Tcp(TcpStream),
    Other(Box<dyn Stream>),
}

enum Input {
    /// The port has not read yet. It may wait for its keyspace first, which the client cannot tell from a pause.
    Unread {
        since: Instant,
    },
    Passing,
    Holding(Box<Held>),
    Releasing(Box<Held>),
    /// The stream ends after these bytes.
    Marked(Box<Held>),
    Dropped,
}

struct Held {
    bytes: BytesMut,
    budget: Buffer,
    until: Pin<Box<Sleep>>,
}

/// Tells the reader of a socket whether what it finds there may have waited through a pause.
#[derive(Debug)]
struct Reader {
    /// The pauses that it has dealt with.
    pauses: u64,
    /// Whether it found the socket empty the last time. Then anything that arrived during a pause wakes it right after the pause.
    is_waiting: bool,
}

/// Tells which of a listener's connections have waited in its accept queue through a pause, or while the member started.
#[derive(Debug)]
pub(crate) struct AcceptQueue {
    lifecycle: Lifecycle,
    /// Holds until the queue is found empty.
    is_stale: bool,
}

impl ClientSocket {
    /// `is_stale` says that its first input may have waited already.
    pub(crate) fn new(
        stream: Transport,
        lifecycle: Lifecycle,
        is_stale: bool,
        abandonment: Abandonment,
    ) -> ClientSocket {
        let pauses = &lifecycle.member.pauses;
        // The reader deals with the pauses that are counted from now on, so the earlier ones are asked for afterwards.
        let reader = Reader::new(pauses);
        let is_stale = is_stale || lifecycle.was_just_paused();
        planted!(PauseSparesAcceptQueue => let is_stale = is_stale && !pauses.is_recent());
        let input = if is_stale {
            Input::Holding(Held::new(&[]))
        } else if pauses.is_started() {
            Input::Unread { since: Instant::now() }
        } else {
            Input::Passing
        };
        let closing = Closing::default();
        ClientSocket { stream: Some(stream), closing, reader, input, abandonment, closer: None, lifecycle }
    }

    /// Returns what the port chooses the way of closing with.
    pub(crate) fn closing(&mut self) -> Closing {
        self.closing = Closing::shared();
        self.closing.clone()
    }

    /// Returns what to run after the port's handler. It closes the socket in order if the port has dropped it during a stop (NoLostReply).
    pub(crate) fn closer(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let (sender, mut dropped) = oneshot::channel();
        self.closer = Some(sender);
        async move {
            if let Ok(stream) = dropped.try_recv() {
                close(stream).await;
            }
        }
    }

    fn stream(&mut self) -> Pin<&mut dyn Stream> {
        match self.stream.as_mut().expect("it is taken only by drop") {
            Transport::Tcp(stream) => Pin::new(stream),
            Transport::Other(stream) => Pin::new(&mut **stream),
        }
    }

    #[inline]
    fn writer(&mut self) -> Pin<&mut dyn Stream> {
        if self.closing.is(CloseMode::WithReply)
            && let Some(Transport::Tcp(stream)) = &self.stream
        {
            os::cork(stream.as_fd());
        }
        self.stream()
    }

    #[inline]
    fn poll_pass(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = self.stream().poll_read(cx, buf)?;
        // After the read, since the process may be frozen at any point before it.
        let found_at = polled.is_ready().then(RoundTime::now);
        planted!(RoundUsesOldClock => let found_at = found_at.map(RoundTime::previous));
        if !self.reader.may_have_waited(&self.lifecycle.member.pauses, found_at) {
            if let Some(time) = found_at {
                time.note();
            }
            return polled.map(Ok);
        }
        self.input = Input::Holding(Held::new(&buf.filled()[before..]));
        buf.set_filled(before);
        self.poll_after_pause(cx, buf)
    }

    #[cold]
    fn poll_after_pause(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // TLS may read twice for one round, and this can return later input than the first read did (`ClockAfterInput`).
        RoundTime::forget_noted();
        loop {
            self.input = match std::mem::replace(&mut self.input, Input::Dropped) {
                Input::Unread { since } if since.elapsed() > GAP_MAX => Input::Holding(Held::new(&[])),
                Input::Unread { .. } | Input::Passing => {
                    self.input = Input::Passing;
                    return self.poll_pass(cx, buf);
                }
                Input::Holding(mut held) => match held.poll_has_left(&mut self.stream(), cx) {
                    Poll::Pending => {
                        self.input = Input::Holding(held);
                        return Poll::Pending;
                    }
                    Poll::Ready(true) if self.abandonment.mark() => {
                        reached!("the input of a client that left during a pause is marked", if !held.bytes.is_empty());
                        Input::Marked(held)
                    }
                    Poll::Ready(true) => Input::Dropped,
                    Poll::Ready(false) => Input::Releasing(held),
                },
                Input::Releasing(held) if held.bytes.is_empty() => Input::Passing,
                Input::Releasing(held)
                    if self.reader.may_have_waited(&self.lifecycle.member.pauses, Some(RoundTime::now())) =>
                {
                    Input::Holding(Held::new(&held.bytes))
                }
                Input::Releasing(mut held) => {
                    reached!("the input of a client that waited through a pause is run");
                    held.release(buf);
                    self.input = Input::Releasing(held);
                    return Poll::Ready(Ok(()));
                }
                Input::Marked(mut held) => {
                    held.release(buf);
                    self.input = Input::Marked(held);
                    return Poll::Ready(Ok(()));
                }
                Input::Dropped => {
                    let why = "the client left while this process was paused";
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
                }
            };
        }
    }
}

impl Held {
    fn new(bytes: &[u8]) -> Box<Held> {
        Box::new(Held { bytes: bytes.into(), budget: Buffer::of(bytes.len()), until: Box::pin(sleep(HOLD)) })
    }

    fn release(&mut self, buf: &mut ReadBuf<'_>) {
        let count = self.bytes.len().min(buf.remaining());
        buf.put_slice(&self.bytes[..count]);
        self.bytes.advance(count);
    }

    /// Reads ahead until the stream ends, or the client must be taken to be there.
    fn poll_has_left(&mut self, stream: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<bool> {
        loop {
            self.bytes.reserve(READ_BYTES);
            match pin!(stream.read_buf(&mut self.bytes)).poll(cx) {
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(true),
                Poll::Ready(Ok(_)) => self.budget.set(self.bytes.len()),
                Poll::Pending => return self.until.as_mut().poll(cx).map(|()| false),
            }
            if self.bytes.len() >= HELD_BYTES_MAX || self.budget.is_over_share() {
                return Poll::Ready(false);
            }
        }
    }
}

impl Reader {
    fn new(pauses: &PauseDetector) -> Reader {
        Reader { pauses: pauses.count(), is_waiting: true }
    }

    /// Call it after each attempt to read, with the time after that attempt if it has found anything.
    #[inline]
    fn may_have_waited(&mut self, pauses: &PauseDetector, found_at: Option<RoundTime>) -> bool {
        let count = found_at.map_or_else(|| pauses.count(), |time| pauses.count_at(time.since_boot()));
        let was_paused = std::mem::replace(&mut self.pauses, count) != count;
        let was_waiting = std::mem::replace(&mut self.is_waiting, found_at.is_none());
        was_paused && (pauses.is_recent() || !was_waiting)
    }
}

impl AcceptQueue {
    /// A member binds its ports long before it serves them. Only a process that watches for pauses cares.
    pub(crate) async fn open(lifecycle: Lifecycle) -> AcceptQueue {
        let is_stale = lifecycle.member.pauses.is_started();
        if is_stale {
            // Until the runtime has looked at a new socket, its queue seems empty.
            sleep(Duration::from_millis(1)).await;
        }
        AcceptQueue { lifecycle, is_stale }
    }

    /// Cancel safe.
    pub(crate) async fn accept(&mut self, socket: &Socket) -> io::Result<(Accepted, SocketAddr)> {
        let mut accept = pin!(socket.accept());
        poll_fn(|cx| {
            let polled = accept.as_mut().poll(cx);
            if polled.is_ready() {
                self.is_stale |= self.lifecycle.was_just_paused();
            } else if has_budget_remaining() {
                self.is_stale = false;
            }
            polled
        })
        .await
    }

    /// Whether the connection that was accepted last may have waited.
    pub(crate) fn is_stale(&self) -> bool {
        reached!("a connection has waited in the accept queue", if self.is_stale);
        self.is_stale
    }
}

/// Ends a connection after its last reply. Closing a socket with unread input would reset it, and destroy the replies in flight.
pub fn close(mut stream: Box<dyn Stream>) -> Pending<'static, ()> {
    Box::pin(async move {
        let linger = async {
            // It fails if the port has shut it down already.
            stream.shutdown().await.ok();
            let mut discarded = vec![0; READ_BYTES];
            while let Ok(Ok(1..)) = timeout(LINGER_QUIET, stream.read(&mut discarded)).await {
                reached!("a client sends more to a connection that is closing");
            }
        };
        timeout(LINGER_MAX, linger).await.ok();
    })
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.input {
            Input::Passing => self.poll_pass(cx, buf),
            _ => self.poll_after_pause(cx, buf),
        }
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| match stream {
            Transport::Tcp(stream) => stream.is_write_vectored(),
            Transport::Other(stream) => stream.is_write_vectored(),
        })
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(cx)
    }
}

impl Drop for ClientSocket {
    fn drop(&mut self) {
        if self.closing.is(CloseMode::Reset) {
            if let Some(Transport::Tcp(stream)) = &self.stream {
                stream.set_zero_linger().ok(); // or it is broken already
            }
        } else if self.lifecycle.is_stopping()
            && !self.closing.is(CloseMode::AtOnce)
            && let Some((closer, stream)) = self.closer.take().zip(self.stream.take())
        {
            let stream: Box<dyn Stream> = match stream {
                Transport::Tcp(stream) => Box::new(stream),
                Transport::Other(stream) => stream,
            };
            closer.send(stream).ok(); // or the handler has passed the connection on, and ended
        }
    }
}
