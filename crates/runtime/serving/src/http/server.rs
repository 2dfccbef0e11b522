//! Serves HTTP/1 and HTTP/2 on one connection.
//!
//! Nothing here is generic, because hyper and h2 would be compiled again for each type of stream, future and body.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use sim_hooks::planted;
use tokio::time::timeout;

use super::authority_io::AuthorityRepair;
use super::backlog::{Backlog, RequestBody};
use super::body::{Body, ResponseBody, from_network, full_body};
use super::guarded_io::ConnectionGuard;
use super::half_close::{Exchange, is_read, is_runtime_behind};
use super::merging_io::{FRAME_CHARGE_BYTES, FrameMerging};
use crate::coalescing_io::CoalescingIo;
use crate::connection::Peer;
use crate::hooked_io::HookedIo;
use crate::lifecycle::{LAST_REQUEST_WAIT, Shutdown, WRITE_DROPPED, count_abandoned_writes};
use crate::listener::Stream;
use crate::routes::Pending;

/// HTTP/2 flow control: what a client may send before it must wait, for a stream and for its connection.
///
/// h2 charges each unread frame up to [`FRAME_CHARGE_BYTES`] against half of the connection's window, and closes the connection when
/// that is spent. So a stream's window must fill first, even with the smallest messages: then a burst waits. [`FrameMerging`] keeps the
/// charge of many streams low.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// The prefix of an empty gRPC message.
const MESSAGE_BYTES_MIN: u32 = 5;
const _: () = assert!(
    STREAM_WINDOW_BYTES / MESSAGE_BYTES_MIN * FRAME_CHARGE_BYTES as u32 <= CONNECTION_WINDOW_BYTES / 2
);

/// The limits and timeouts of an HTTP connection.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The most concurrent HTTP/2 streams.
    pub max_concurrent_streams: u32,
    /// When silent HTTP/2 clients are pinged and dropped; `None`: never.
    pub keepalive: Option<Keepalive>,
    /// The shortest time between a client's pings; `None`: no limit.
    pub ping_interval_min: Option<Duration>,
    /// How long a client may take to show which HTTP version it speaks.
    pub handshake_timeout: Duration,
    /// How long an HTTP/1 client may take to send the headers of a request.
    pub header_timeout: Duration,
}

/// HTTP/2 pings from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// How long a connection is silent before it is pinged (`--grpc-keepalive-interval`).
    pub interval: Duration,
    /// How long the answer may take before the connection is closed (`--grpc-keepalive-timeout`).
    pub timeout: Duration,
}

/// Answers the requests of one connection.
pub type Responder =
    Box<dyn Fn(Request<RequestBody>) -> Pending<'static, Response<ResponseBody>> + Send + Sync>;

/// A responder that works with the body type of routes.
pub fn responder(
    answer: impl Fn(Request<Body>) -> Pending<'static, Response<Body>> + Send + Sync + 'static,
) -> Responder {
    Box::new(move |request| {
        let response = answer(request.map(from_network));
        Box::pin(async move { response.await.map(ResponseBody::Boxed) })
    })
}

/// Passes each request to `respond`, with the [`Peer`] as an extension, until the connection ends. After `shutdown`, the requests in
/// flight are still answered, and so is one that is on its way.
pub fn serve(
    stream: Box<dyn Stream>,
    peer: Peer,
    settings: Settings,
    shutdown: Shutdown,
    respond: Responder,
) -> Pending<'static, ()> {
    Box::pin(serve_until(stream, peer, settings, shutdown, respond, Box::pin(std::future::pending())))
}

/// As [`serve`]. Once `go_away` resolves, the client is told to send its further requests over a new connection.
pub(crate) async fn serve_until(
    stream: Box<dyn Stream>,
    mut peer: Peer,
    settings: Settings,
    shutdown: Shutdown,
    respond: Responder,
    go_away: Pending<'_, ()>,
) {
    let backlog = Backlog::default();
    // Handlers never see a marked write, so the peer of each request needs no copy of the mark.
    let abandonment = std::mem::take(&mut peer.abandonment);
    let exchange = Exchange::default();
    let stream =
        HookedIo::new(stream, ConnectionGuard::new(settings.handshake_timeout, settings.ping_interval_min));
    let stream = HookedIo::new(stream, AuthorityRepair::new());
    let stream = HookedIo::new(stream, FrameMerging::new(backlog.clone()));
    let io = TokioIo::new(CoalescingIo::new(HookedIo::new(stream, exchange.hooks())));
    let builder = builder(&settings);
    let is_http2 = AtomicBool::new(false);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        let is_http1 = request.version() < Version::HTTP_2;
        is_http2.store(!is_http1, Ordering::Relaxed);
        let exchange = is_http1.then(|| exchange.begin());
        let is_last = is_http1 && shutdown.is_requested();
        let is_marked = abandonment.is_marked();
        let is_write = (is_http1 || is_marked) && !is_read(&request);
        let response: Pending<'static, _> = if is_marked && is_write {
            Box::pin(std::future::ready(dropped(is_write)))
        } else {
            respond(request.map(|body| backlog.track(body)))
        };
        let was_paused = shutdown.lifecycle().has_noticed_pause();
        planted!(CancelledStreamRuns => let was_paused = false);
        async move {
            if was_paused {
                // Its cancellation may have arrived together with it. hyper looks for that only while the response is pending.
                tokio::task::yield_now().await;
            }
            let is_given_up = !is_marked
                && exchange.as_ref().is_some_and(Exchange::is_half_closed)
                && Box::pin(is_runtime_behind()).await;
            let mut response = if is_given_up { dropped(is_write) } else { response.await };
            // After a body that is too large, the rest may not be read, so the client must not send its next request behind it.
            if exchange
                .is_some_and(|it| it.end() || is_last || response.status() == StatusCode::PAYLOAD_TOO_LARGE)
            {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    let connection = builder.serve_connection_with_upgrades(io, service);
    tokio::pin!(connection);
    let mut ended = tokio::select! {
        result = connection.as_mut() => Some(result),
        () = shutdown.requested() => None,
        () = go_away => None,
    };
    if ended.is_none() && shutdown.is_requested() && !is_http2.load(Ordering::Relaxed) {
        // HTTP/1 has no GOAWAY. Only a response can announce the close, and a client whose request crosses the close gets an error.
        ended = timeout(LAST_REQUEST_WAIT, connection.as_mut()).await.ok();
    }
    let result = match ended {
        Some(result) => result,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        report(peer.address, &*error);
    }
}

/// The response to a request that is not run, because its client has left.
#[cold]
fn dropped(is_write: bool) -> Response<ResponseBody> {
    count_abandoned_writes(is_write.into());
    let cause = if is_write {
        WRITE_DROPPED
    } else {
        "this member is too busy for a client that has closed the connection"
    };
    let mut response = Response::new(ResponseBody::Boxed(full_body(format!("{cause}\n"))));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// A [`Handler::refusal`](crate::Handler::refusal) in HTTP/1.
pub fn refusal(cause: &str) -> String {
    format!(
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{cause}\n",
        cause.len() + 1
    )
}

fn builder(settings: &Settings) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(settings.max_concurrent_streams);
    if let Some(keepalive) = settings.keepalive {
        builder.http2().keep_alive_interval(keepalive.interval).keep_alive_timeout(keepalive.timeout);
    }
    builder.http1().timer(TokioTimer::new()).header_read_timeout(settings.header_timeout);
    builder
}

/// Logs a connection that ended with an error; at debug level if the client just disconnected.
fn report(peer: SocketAddr, error: &(dyn std::error::Error + 'static)) {
    let reason = types::with_sources(error);
    let went_away = error.downcast_ref::<hyper::Error>().is_some_and(is_ordinary)
        || error.source().is_some_and(|cause| cause.is::<std::io::Error>())
        || error.downcast_ref::<std::io::Error>().is_some();
    if went_away {
        tracing::debug!(%peer, reason, "a client went away");
    } else {
        if error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
            let cause = "another protocol than HTTP, such as TLS on a plain port, or Redis on the port of a missing keyspace";
            crate::refusals::note("an HTTP port", cause, crate::health::ErrorKind::Connection);
        }
        tracing::warn!(%peer, reason, "closed a client connection after an error in its HTTP or gRPC protocol");
    }
}

fn is_ordinary(error: &hyper::Error) -> bool {
    error.is_incomplete_message() || error.is_canceled() || error.is_closed() || error.is_timeout()
}
