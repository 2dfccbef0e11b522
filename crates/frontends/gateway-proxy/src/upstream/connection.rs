//! One connection to a backend, and when it may carry another request.

use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use gateway_routes::Reuse;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Version, header};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serving::HookedIo;
use types::Time;

use super::dialer::ConnectError;
use super::driver::Driver;
use super::events::EventReader;
use super::lenient::{Leniency, LenientReads};
use super::loan::{BackendStream, LentStream, Loan};
use super::private::Owner;
use crate::message::{SentBody, Spellings, asks_to_close, elements, has};
use crate::read_limit::LimitedReads;
use crate::socket::SocketHandle;
use crate::spelt_writes::{NextHead, SpeltWrites};
use crate::util::now;

/// The most that hyper buffers of a response, which also bounds its headers.
const BUFFER_BYTES_MAX: usize = 128 << 10;
const HEADERS_MAX: usize = 256;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// HTTP/2's maximum, so that the streams of slow clients cannot stall the others on a shared connection.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
const STREAMS_MAX: usize = 1_000;
const SETTINGS_CHECK_EVERY: Duration = Duration::from_millis(1);
/// Shorter than any common server's idle time-out. Also the margin to a time-out that a server announces.
const SAFE_IDLE: Duration = Duration::from_secs(1);
const UNWATCHED_IDLE_MAX: Duration = Duration::from_millis(500);
/// A request body up to this size fits the backend's receive buffer, even if nobody reads it.
const UNREAD_BYTES_MAX: u64 = 32 << 10;
static KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

/// What a request needs of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Demand {
    /// The worker thread that asks.
    pub(crate) lane: usize,
    pub(crate) is_http2: bool,
    /// Whether the request can be sent again if the backend closes the connection at that moment.
    pub(crate) is_repeatable: bool,
    pub(crate) reuse: Reuse,
}

/// An HTTP/1.1 connection, or one stream of an HTTP/2 connection. It is boxed, because each request moves it from its pool to a
/// response and back.
pub(crate) struct Connection {
    sender: Sender,
    pub(super) peer: SocketAddr,
    /// That of its latest request.
    pub(super) demand: Demand,
    opened_at: Time,
    pub(crate) is_reused: bool,
    /// Set while a private connection is in use.
    pub(super) owner: Option<Box<Owner>>,
}

enum Sender {
    Http1(Box<Http1>),
    Http2(http2::SendRequest<SentBody>, Arc<Streams>),
    /// An HTTP/1 connection while it carries an event stream. `None` only while it turns back.
    Events(Option<Box<Events>>),
}

struct Events {
    reader: EventReader,
    announced_idle: Option<Duration>,
    socket: SocketHandle,
    is_last: bool,
}

struct Http1 {
    sender: http1::SendRequest<SentBody>,
    driver: Driver,
    idle_since: Time,
    announced_idle: Option<Duration>,
    socket: SocketHandle,
    leniency: Arc<Leniency>,
    next_head: Arc<NextHead>,
    loan: Arc<Loan>,
}

/// Held once by the pool and once by each stream, so its reference count tells how many are open.
struct Streams {
    limit: AtomicUsize,
    /// A [`Time`].
    used_at: AtomicU64,
}

pub(crate) struct SendError {
    pub(crate) error: hyper::Error,
    /// The request, if no byte of it was sent.
    pub(crate) unsent: Option<Box<Request<SentBody>>>,
}

impl Connection {
    pub(super) async fn open(
        stream: LimitedReads,
        socket: SocketHandle,
        peer: SocketAddr,
        demand: Demand,
    ) -> Result<Box<Connection>, ConnectError> {
        let sender = if demand.is_http2 {
            open_http2(TokioIo::new(stream)).await?
        } else {
            Sender::Http1(Http1::new(HookedIo::new(stream, LenientReads::default()), socket))
        };
        Ok(Box::new(Connection { sender, peer, demand, opened_at: now(), is_reused: false, owner: None }))
    }

    /// With `spellings`, HTTP/1 is spoken as nginx speaks it: the request's names keep their case, and the response may be sloppy.
    /// The response's own spellings are then returned with it.
    pub(crate) async fn send(
        &mut self,
        mut request: Box<Request<SentBody>>,
        is_upgrade: bool,
        spellings: Option<Spellings>,
    ) -> Result<(Response<Incoming>, Spellings), SendError> {
        let mut received = Spellings::default();
        let sent = match &mut self.sender {
            Sender::Http1(http1) => {
                let Http1 { sender, driver, announced_idle, socket, leniency, next_head, loan, .. } =
                    &mut **http1;
                let is_lenient = spellings.is_some();
                leniency.set(is_lenient);
                if let Some(spellings) = spellings {
                    next_head.spell(spellings);
                }
                let Reuse { idle, age } = self.demand.reuse;
                if (idle.is_zero() || age.is_zero()) && !is_upgrade && self.owner.is_none() {
                    request.headers_mut().append(header::CONNECTION, HeaderValue::from_static("close"));
                    loan.set_last();
                }
                loan.allow_end_at_head(request.body().is_in_memory() && request.method() != Method::HEAD);
                let is_small =
                    request.body().size_hint().exact().is_some_and(|bytes| bytes <= UNREAD_BYTES_MAX);
                if !is_small || is_upgrade {
                    socket.allow_stalls();
                    driver.detach();
                }
                let mut response = pin!(sender.try_send_request(*request));
                let sent = poll_fn(|cx| driver.poll_for(cx, false, |cx| response.as_mut().poll(cx))).await;
                if let Ok(response) = &sent {
                    *announced_idle = keep_alive(response.headers());
                    if is_lenient {
                        received = leniency.take_spellings();
                    }
                }
                sent
            }
            Sender::Http2(sender, _) => sender.try_send_request(*request).await,
            Sender::Events(_) => unreachable!("a connection is reused only after its response has ended"),
        };
        match sent {
            Ok(response) => {
                self.take_event_stream(&response);
                Ok((response, received))
            }
            Err(mut error) => {
                Err(SendError { unsent: error.take_message().map(Box::new), error: error.into_error() })
            }
        }
    }

    /// Frees hyper's state, if the stream has been returned after the head of `response`.
    fn take_event_stream(&mut self, response: &Response<Incoming>) {
        let Sender::Http1(http1) = &mut self.sender else { return };
        let Some((stream, input)) = http1.loan.take_returned() else { return };
        let headers = response.headers();
        self.sender = Sender::Events(Some(Box::new(Events {
            reader: EventReader::new(stream, input, has(headers, &header::TRANSFER_ENCODING)),
            announced_idle: http1.announced_idle,
            socket: std::mem::take(&mut http1.socket),
            is_last: http1.loan.is_last() || response.version() != Version::HTTP_11 || asks_to_close(headers),
        })));
    }

    /// The next frame of the body of this connection's response.
    pub(crate) fn poll_frame(
        &mut self,
        body: &mut Incoming,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut frame = |cx: &mut Context<'_>| Pin::new(&mut *body).poll_frame(cx);
        let polled = match &mut self.sender {
            Sender::Http1(http1) => http1.driver.poll_for(cx, true, frame),
            Sender::Http2(..) => frame(cx),
            Sender::Events(events) => {
                let Some(Events { reader, .. }) = events.as_deref_mut() else { return Poll::Ready(None) };
                let data = ready!(reader.poll_data(cx))?;
                if let Some(ended) = events.take_if(|_| data.is_none()) {
                    self.sender = Sender::Http1(ended.resume());
                }
                return Poll::Ready(data.map(|data| Ok(Frame::data(data))));
            }
        };
        polled.map_err(io::Error::other)
    }

    /// Lets an idle connection notice when its backend closes it.
    pub(super) fn watch(&mut self) {
        if let Sender::Http1(http1) = &mut self.sender {
            http1.driver.detach();
        }
    }

    /// The same, if it has been idle for a while.
    pub(super) fn watch_if_idle(&mut self, now: Time) {
        if matches!(&self.sender, Sender::Http1(http1) if now.since(http1.idle_since) >= UNWATCHED_IDLE_MAX) {
            self.watch();
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(http1) => http1.loan.is_last() || http1.sender.is_closed(),
            Sender::Http2(sender, _) => sender.is_closed(),
            Sender::Events(_) => false,
        }
    }

    /// Waits until a watched connection has sent the body of its previous request. Returns false if it has closed.
    pub(crate) async fn becomes_ready(&mut self) -> bool {
        match &mut self.sender {
            Sender::Http1(http1) => !http1.loan.is_last() && http1.sender.ready().await.is_ok(),
            Sender::Http2(sender, _) => !sender.is_closed(),
            Sender::Events(_) => false,
        }
    }

    /// Whether `error` may only mean that the backend closed this connection just as it was reused.
    pub(crate) fn was_stale(&self, error: &hyper::Error) -> bool {
        self.is_reused
            && match &self.sender {
                Sender::Http1(_) => !error.is_parse(),
                Sender::Http2(sender, _) => sender.is_closed(),
                Sender::Events(_) => false,
            }
    }

    /// Whether this pooled connection is open, and within the limits of `demand`.
    pub(super) fn suits(&self, now: Time, demand: &Demand) -> bool {
        now.since(self.opened_at) < demand.reuse.age
            && match &self.sender {
                Sender::Http1(http1) => {
                    let Http1 { sender, idle_since, announced_idle, .. } = &**http1;
                    let assumed = if demand.is_repeatable { Duration::MAX } else { SAFE_IDLE };
                    sender.is_ready()
                        && now.since(*idle_since) < demand.reuse.idle.min(announced_idle.unwrap_or(assumed))
                }
                Sender::Http2(sender, streams) => {
                    let is_recent = now.since(Time(streams.used_at.load(Relaxed))) < demand.reuse.idle;
                    !sender.is_closed() && (is_recent || Arc::strong_count(streams) > 1)
                }
                Sender::Events(_) => false,
            }
    }

    /// Another stream, if this is HTTP/2 and the backend allows one.
    pub(super) fn share(&self) -> Option<Box<Connection>> {
        let Sender::Http2(sender, streams) = &self.sender else { return None };
        let has_room = Arc::strong_count(streams) <= streams.limit.load(Relaxed).min(STREAMS_MAX);
        has_room.then(|| {
            Box::new(Connection {
                sender: Sender::Http2(sender.clone(), streams.clone()),
                is_reused: true,
                owner: None,
                ..*self
            })
        })
    }

    /// Notes the end of a response. Returns the sender of an HTTP/1.1 connection, which has to go back to the pool.
    pub(super) fn end_request(&mut self, ended_at: Time) -> Option<&mut http1::SendRequest<SentBody>> {
        match &mut self.sender {
            Sender::Events(_) => None,
            Sender::Http1(http1) if http1.loan.is_last() => {
                http1.loan.let_backend_close();
                None
            }
            Sender::Http1(http1) => {
                http1.idle_since = ended_at;
                if !http1.sender.is_ready() {
                    http1.driver.detach();
                }
                Some(&mut http1.sender)
            }
            Sender::Http2(_, streams) => {
                streams.used_at.fetch_max(ended_at.0, Relaxed);
                None
            }
        }
    }
}

impl SendError {
    /// Whether an HTTP/2 backend has said that it did not process the request (RFC 9113 §8.7).
    pub(crate) fn is_unprocessed(&self) -> bool {
        let cause = self.error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
        cause.filter(|cause| cause.is_remote()).is_some_and(|cause| {
            cause.reason()
                == Some(if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
        })
    }
}

impl Http1 {
    fn new(stream: BackendStream, socket: SocketHandle) -> Box<Http1> {
        let leniency = stream.hooks.shared();
        let loan = Arc::new(Loan::default());
        let next_head = Arc::new(NextHead::default());
        let io = TokioIo::new(SpeltWrites::new(LentStream::new(stream, loan.clone()), next_head.clone()));
        let handshake =
            http1::Builder::new().max_buf_size(BUFFER_BYTES_MAX).max_headers(HEADERS_MAX).handshake(io);
        let Poll::Ready(Ok((sender, connection))) =
            pin!(handshake).poll(&mut Context::from_waker(Waker::noop()))
        else {
            unreachable!("hyper's handshake for HTTP/1 only builds its state")
        };
        let driver = Driver::new(Box::pin(connection.with_upgrades()));
        Box::new(Http1 {
            sender,
            driver,
            idle_since: now(),
            announced_idle: None,
            socket,
            leniency,
            next_head,
            loan,
        })
    }
}

impl Events {
    /// Lends the stream to hyper again, after the body has ended.
    fn resume(self) -> Box<Http1> {
        let (stream, is_reusable) = self.reader.finish();
        let mut http1 = Http1::new(stream, self.socket);
        http1.announced_idle = self.announced_idle;
        if self.is_last || !is_reusable {
            http1.loan.set_last();
        }
        http1
    }
}

async fn open_http2(io: TokioIo<LimitedReads>) -> Result<Sender, ConnectError> {
    let (sender, mut connection) = http2::Builder::new(TokioExecutor::new())
        .initial_max_send_streams(0)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(BUFFER_BYTES_MAX as u32)
        .handshake::<_, SentBody>(io)
        .await?;
    // A request beyond the backend's limit would queue behind streams that may never end. hyper has no event for SETTINGS.
    while connection.current_max_send_streams() == 0 {
        if let Ok(ended) = tokio::time::timeout(SETTINGS_CHECK_EVERY, &mut connection).await {
            return Err(ended.map_or_else(ConnectError::Http, |()| ConnectError::NoHttp2));
        }
    }
    let streams =
        Arc::new(Streams { limit: connection.current_max_send_streams().into(), used_at: now().0.into() });
    let watched = Arc::downgrade(&streams);
    tokio::spawn(poll_fn(move |cx| {
        if let Some(streams) = watched.upgrade() {
            streams.limit.store(connection.current_max_send_streams(), Relaxed);
        }
        Pin::new(&mut connection).poll(cx)
    }));
    Ok(Sender::Http2(sender, streams))
}

/// How long a connection can safely be idle, by `Keep-Alive: timeout=N`.
fn keep_alive(headers: &HeaderMap) -> Option<Duration> {
    has(headers, &KEEP_ALIVE).then_some(())?;
    let seconds =
        elements(headers, &KEEP_ALIVE).find_map(|element| element.strip_prefix("timeout=")?.parse().ok())?;
    let timeout = Duration::from_secs(seconds);
    Some(timeout - SAFE_IDLE.min(timeout / 2))
}
