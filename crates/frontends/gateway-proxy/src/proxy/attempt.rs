//! One attempt: a connection to one backend, the request, and the head of its response.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use balancing::Outcome;
use bytes::{Bytes, BytesMut};
use gateway_routes::{Protocol, Route};
use http::uri::{PathAndQuery, Uri};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::body::{Body, Incoming};
use types::Time;
use types::sync::lock;

use super::context::{Client, Outgoing};
use super::timer::Timer;
use crate::message::{self, Refusal, RequestBody, SentBody, Spellings, Upload};
use crate::upstream::{ConnectError, Connection, Demand, Lease};
use crate::util::now;

/// The response to an idempotent request is held back until its body is there, if that is this small and comes this soon.
const READ_AHEAD_BYTES_MAX: u64 = 64 << 10;
const READ_AHEAD_WAIT: Duration = Duration::from_millis(250);
static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

pub(super) struct Attempt<'a> {
    client: &'a Client,
    route: &'a Route,
    lease: Lease,
    origin: Origin,
    /// Boxed like the reply, because each future on the way would otherwise hold and copy it.
    request: Box<Request<SentBody>>,
    /// Of its names, on a route with nginx's defaults.
    spellings: Option<Spellings>,
    /// The protocols that it offers to switch to.
    offer: Option<Box<HeaderValue>>,
    deadline: Option<Time>,
    /// What the deadline is renewed by.
    timeout: Option<Duration>,
}

/// Whom a connection would belong to, and whether the request needs a private one.
#[derive(Clone, Copy)]
struct Origin {
    client_ip: IpAddr,
    is_private: bool,
}

/// An attempt that has been reported to its pool.
pub(super) struct Finished {
    pub(super) lease: Lease,
    pub(super) result: Result<Box<Reply>, Failure>,
    /// What it says about the backend.
    pub(super) outcome: Outcome,
}

pub(super) struct Reply {
    pub(super) response: Response<Incoming>,
    /// What has been read of its body.
    pub(super) buffered: Bytes,
    pub(super) spellings: Spellings,
    pub(super) connection: Box<Connection>,
    /// Whether it came over a private connection, or names a login for one.
    pub(super) is_private: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// Nothing was sent, so the body is given back.
    #[error("{0}")]
    Connect(ConnectError, SentBody),
    /// An HTTP/2 backend turned it away, as in an orderly shutdown. With a copy of a streamed body, if there is one.
    #[error("the backend did not process the request: {0}")]
    Unprocessed(hyper::Error, Option<Box<RequestBody>>),
    /// A reused connection closed without a response.
    #[error("{0}")]
    Stale(hyper::Error),
    #[error("{0}")]
    Broken(io::Error),
    #[error("the response has an unsupported transfer coding or upgrade")]
    Unsupported,
    #[error("no response in time")]
    TimedOut,
    #[error("the client did not send its body")]
    Client(Refusal),
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        client: &'a Client,
        route: &'a Route,
        outgoing: &mut Outgoing,
        lease: Lease,
        deadline: Option<Time>,
    ) -> Attempt<'a> {
        let is_http2 = outgoing.upgrade.is_none() && (outgoing.is_grpc || route.protocol == Protocol::Http2);
        let mut request = Box::write(Box::new_uninit(), Request::new(SentBody::of(&mut outgoing.body)));
        *request.method_mut() = outgoing.head.method.clone();
        *request.uri_mut() = outgoing.head.uri.clone();
        // hyper gets the original, whose spare capacity it reuses for the response.
        let copy = outgoing.head.headers.clone();
        *request.headers_mut() = std::mem::replace(&mut outgoing.head.headers, copy);
        if outgoing.lacks_forwarding {
            message::add_forwarding(
                request.headers_mut(),
                outgoing.head.version,
                &outgoing.target,
                &client.peer,
            );
        }
        if message::host(request.headers()).is_none_or(HeaderValue::is_empty) {
            let host = HeaderValue::from_str(&lease.backend.authority).ok();
            request.headers_mut().extend(host.map(|host| (header::HOST, host)));
        }
        if is_http2 {
            as_http2(&mut request, lease.uses_tls())
        } else {
            as_http1(&mut request, outgoing.upgrade.as_ref())
        }
        let site = route.site.as_deref().unwrap_or(&client.shared.blank_site);
        let spellings = (route.has_nginx_defaults && !is_http2).then(|| outgoing.spellings.for_request(site));
        let timeout = route.timeouts.response(outgoing.is_grpc);
        let offer = outgoing.upgrade.clone().map(Box::new);
        let origin = Origin { client_ip: outgoing.client_ip, is_private: outgoing.is_private };
        Attempt { client, route, lease, origin, request, spellings, offer, deadline, timeout }
    }

    pub(super) async fn run(self) -> Finished {
        let Attempt { client, route, mut lease, origin, request, spellings, offer, deadline, timeout } = self;
        let (upload, is_http2) = (request.body().upload(), request.version() == Version::HTTP_2);
        let is_idempotent = request.method().is_idempotent();
        let result = async {
            let sending = pin!(send(client, route, &lease, origin, request, spellings, offer.is_some()));
            let mut reply = within(client, deadline, timeout, upload.as_deref(), sending).await?;
            check_response(&mut reply.response, offer.as_deref())?;
            if is_idempotent {
                reply.buffered = read_ahead(&mut reply).await?;
            }
            Ok(reply)
        }
        .await;
        let outcome = match result.as_deref() {
            Ok(Reply { response, .. }) if is_server_failure(response) => Outcome::Failure,
            Ok(_) => Outcome::Success,
            // Any client can send a gRPC call to a backend of HTTP/1.1, and that must not take the backend out at once.
            Err(Failure::Connect(error, _))
                if is_http2 && route.protocol != Protocol::Http2 && error.is_of_handshake() =>
            {
                Outcome::Failure
            }
            Err(Failure::Connect(error, _)) => error.outcome(),
            Err(Failure::Unprocessed(..) | Failure::Stale(_) | Failure::Client(_)) => Outcome::Abandoned,
            Err(Failure::Broken(_) | Failure::Unsupported) => Outcome::Failure,
            Err(Failure::TimedOut) => lease.outcome_of_giving_up(Outcome::Failure),
        };
        match result.as_deref() {
            Ok(Reply { response, .. }) => lease.report(outcome, &response.status()),
            Err(failure) => lease.report(outcome, failure),
        }
        if is_http2 && matches!(result, Err(Failure::TimedOut)) {
            lease.backend.retire_http2();
        }
        Finished { lease, result, outcome }
    }
}

impl Finished {
    /// Whether another backend might do better.
    pub(super) fn is_worth_repeating(&self, route: &Route) -> bool {
        match self.result.as_deref() {
            Ok(Reply { response, .. }) => {
                route.retries_statuses && matches!(response.status().as_u16(), 502..=504)
            }
            Err(failure) => !matches!(failure, Failure::Client(_)),
        }
    }
}

impl Failure {
    pub(super) fn refusal(&self) -> Refusal {
        match self {
            Failure::Connect(error, _) => error.refusal(),
            Failure::Unprocessed(..) | Failure::Stale(_) | Failure::Broken(_) | Failure::Unsupported => {
                Refusal::BackendFailed
            }
            Failure::TimedOut => Refusal::BackendTimeout,
            Failure::Client(refusal) => *refusal,
        }
    }
}

async fn send(
    client: &Client,
    route: &Route,
    lease: &Lease,
    origin: Origin,
    mut request: Box<Request<SentBody>>,
    spellings: Option<Spellings>,
    is_upgrade: bool,
) -> Result<Box<Reply>, Failure> {
    let backend = &lease.backend;
    let demand = Demand {
        lane: client.lane,
        is_http2: request.version() == Version::HTTP_2,
        is_repeatable: route.retries > 0 && request.method().is_idempotent() && request.body().is_in_memory(),
        reuse: route.reuse,
    };
    let unsent = |error, request: Request<SentBody>| Failure::Connect(error, request.into_body());
    loop {
        let connected = match origin.is_private {
            true => Box::pin(private_connection(client, route, lease, origin.client_ip, demand)).await,
            false => match backend.reuse(lease.granted_at, demand) {
                Ok(connection) => Ok(connection),
                Err(peer) => {
                    let opening =
                        backend.connect(&client.shared.dialer, peer, demand, route.timeouts.connect);
                    Box::pin(lease.connecting(opening)).await
                }
            },
        };
        let mut connection = match connected {
            Ok(connection) => connection,
            Err(error) => return Err(unsent(error, *request)),
        };
        let failed = match connection.send(request, is_upgrade, spellings.clone()).await {
            Ok((response, spellings)) => {
                let is_private = origin.is_private || message::has_connection_challenge(response.headers());
                let mut reply =
                    Box::new(Reply { response, buffered: Bytes::new(), spellings, connection, is_private });
                if is_private {
                    keep_private(client, lease, origin, demand, &mut reply);
                }
                return Ok(reply);
            }
            Err(failed) => failed,
        };
        request = match failed.unsent {
            Some(request) if connection.is_reused => request,
            Some(request) => return Err(unsent(failed.error.into(), *request)),
            None if failed.is_unprocessed() => return Err(Failure::Unprocessed(failed.error, None)),
            None if connection.was_stale(&failed.error) => return Err(Failure::Stale(failed.error)),
            None => return Err(Failure::Broken(io::Error::other(failed.error))),
        };
    }
}

/// The client's own connection to the backend, or else a new one that becomes its own.
async fn private_connection(
    client: &Client,
    route: &Route,
    lease: &Lease,
    client_ip: IpAddr,
    demand: Demand,
) -> Result<Box<Connection>, ConnectError> {
    let own = &client.begin_login().backends;
    let mut connection = loop {
        let Some(mut idle) = own.take(lease, client_ip, demand.is_http2) else {
            let opening =
                lease.backend.connect_privately(&client.shared.dialer, demand, route.timeouts.connect);
            break lease.connecting(opening).await?;
        };
        if idle.becomes_ready().await {
            break idle;
        }
    };
    own.adopt(&mut connection, lease, client_ip);
    Ok(connection)
}

/// Takes a challenged connection out of its pool, and notes when the backend ends a private one.
fn keep_private(client: &Client, lease: &Lease, origin: Origin, demand: Demand, reply: &mut Reply) {
    let own = &client.begin_login().backends;
    // A pooled HTTP/2 connection has other clients' streams. It stays shared, and never gets the credentials.
    if !origin.is_private && !demand.is_http2 {
        own.adopt(&mut reply.connection, lease, origin.client_ip);
    }
    if message::asks_to_close(reply.response.headers()) {
        own.note_end();
    }
}

/// Waits for `work` until the deadline, which moves on while a streamed body makes progress. A failure while the body is the
/// client's to send is the client's.
async fn within<T>(
    client: &Client,
    mut deadline: Option<Time>,
    timeout: Option<Duration>,
    upload: Option<&Mutex<Upload>>,
    mut work: Pin<&mut impl Future<Output = Result<T, Failure>>>,
) -> Result<T, Failure> {
    let result = loop {
        let Some(at) = deadline else { break work.await };
        if let Some(result) = until(client, at, work.as_mut()).await {
            break result;
        }
        deadline = upload.zip(timeout).map(|(upload, timeout)| lock(upload).progressed_at + timeout);
        if deadline.is_none_or(|renewed| renewed <= now()) {
            break Err(Failure::TimedOut);
        }
    };
    result.map_err(|failure| match (upload.map(lock).as_deref(), failure) {
        (Some(Upload { failure: Some(refusal), .. }), _) => Failure::Client(*refusal),
        (Some(upload), Failure::TimedOut) if upload.awaits_client => Failure::Client(Refusal::RequestTimeout),
        (Some(upload), Failure::Unprocessed(error, _)) => {
            Failure::Unprocessed(error, upload.replay().map(Box::new))
        }
        (_, failure) => failure,
    })
}

/// Like [`tokio::time::timeout_at`], with the client's spare timer.
async fn until<F: Future>(client: &Client, deadline: Time, mut work: Pin<&mut F>) -> Option<F::Output> {
    let spare = lock(&client.spare_timer).take();
    let mut timer = spare.unwrap_or_else(|| Timer::new(deadline));
    let output = poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => timer.poll_until(deadline, cx).map(|()| None),
    })
    .await;
    *lock(&client.spare_timer) = Some(timer);
    output
}

/// Many servers write a response's head and body separately. If one dies in between, the request can still be retried.
async fn read_ahead(reply: &mut Reply) -> Result<Bytes, Failure> {
    let (body, connection) = (reply.response.body_mut(), &mut reply.connection);
    let length =
        body.size_hint().exact().filter(|length| *length <= READ_AHEAD_BYTES_MAX).unwrap_or(0) as usize;
    let mut buffer = BytesMut::new();
    let in_one_piece = {
        let mut whole = pin!(async {
            while buffer.len() < length {
                let Some(Ok(data)) = poll_fn(|cx| connection.poll_frame(body, cx))
                    .await
                    .transpose()?
                    .map(|frame| frame.into_data())
                else {
                    break;
                };
                if data.len() == length {
                    return Ok(Some(data));
                }
                buffer.extend_from_slice(&data);
            }
            Ok(None)
        });
        // The body has usually come with the head, and needs no timer.
        match poll_fn(|cx| Poll::Ready(whole.as_mut().poll(cx))).await {
            Poll::Ready(whole) => whole,
            Poll::Pending => tokio::time::timeout(READ_AHEAD_WAIT, whole).await.unwrap_or(Ok(None)),
        }
    };
    Ok(in_one_piece.map_err(Failure::Broken)?.unwrap_or_else(|| buffer.freeze()))
}

fn as_http1(request: &mut Request<SentBody>, upgrade: Option<&HeaderValue>) {
    let has_length = request.body().size_hint().exact().is_some();
    let headers = request.headers_mut();
    if let Some(offer) = upgrade {
        headers.insert(header::UPGRADE, offer.clone());
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    }
    if message::has(headers, &header::TE) {
        headers.append(header::CONNECTION, HeaderValue::from_static("te"));
    }
    // Without this, hyper would drop the body of a GET.
    if !has_length && !headers.contains_key(header::CONTENT_LENGTH) {
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Moves `Host` into the URI. If it does not fit there, the header stays, and the backend judges.
fn as_http2(request: &mut Request<SentBody>, uses_tls: bool) {
    *request.version_mut() = Version::HTTP_2;
    let authority = request.headers().get(header::HOST).map_or(&[][..], HeaderValue::as_bytes);
    let path = request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    let scheme = if uses_tls { "https" } else { "http" };
    if let Ok(uri) = Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build() {
        *request.uri_mut() = uri;
        request.headers_mut().remove(header::HOST);
    }
}

/// A backend may switch only to a protocol of the request's `offer`.
fn check_response(response: &mut Response<Incoming>, offer: Option<&HeaderValue>) -> Result<(), Failure> {
    let mut switches_to = None;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let offer = offer.and_then(|offer| offer.to_str().ok()).unwrap_or_default();
        let is_offered = |name: &&str| offer.split(", ").any(|offered| offered.eq_ignore_ascii_case(name));
        let chosen = message::elements(response.headers(), header::UPGRADE).find(is_offered);
        switches_to =
            Some(chosen.and_then(|name| HeaderValue::from_str(name).ok()).ok_or(Failure::Unsupported)?);
    }
    message::prepare_response(response).map_err(|()| Failure::Unsupported)?;
    if let Some(protocol) = switches_to {
        response.headers_mut().insert(header::UPGRADE, protocol);
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    }
    Ok(())
}

/// 500, 502, 503 and 504, and gRPC's INTERNAL, UNAVAILABLE and DATA_LOSS if the call ends with its headers.
fn is_server_failure(response: &Response<Incoming>) -> bool {
    let headers = response.headers();
    let grpc_status = || message::has(headers, &GRPC_STATUS).then(|| headers[&GRPC_STATUS].as_bytes());
    matches!(response.status().as_u16(), 500 | 502..=504)
        || (response.body().is_end_stream() && matches!(grpc_status(), Some(b"13" | b"14" | b"15")))
}
