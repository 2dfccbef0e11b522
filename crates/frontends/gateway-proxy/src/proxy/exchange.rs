//! The record of one request, from its head to the end of its response. Dropping it counts, logs and traces the request.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response, Uri, Version, header};
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;
use trace_spans::{ProxiedRequest, Span, Tick, TraceId};
use types::Time;

use super::activity::Head;
use super::content::Content;
use super::context::{Client, Trail};
use super::gzip::Gzip;
use super::site::ResponseEdits;
use crate::access_log::{AccessLog, Caller, Entry, HttpEntry};
use crate::memory::guarded;
use crate::message::{self, Ids, Refusal};
use crate::routing::ActiveRoute;
use crate::stats::{Served, UNANSWERED_AFTER};
use crate::util::now;

/// The status of a request whose client left before the response, as in nginx.
const CLIENT_CLOSED: u16 = 499;
/// After a part of this size, the next is fetched only once it has been sent. hyper would queue several for a slow client.
const LARGE_PART_BYTES: usize = 16 << 10;

pub(super) struct Exchange {
    pub(super) client: Arc<Client>,
    began: Time,
    pub(super) span: Span,
    pub(super) progress: Progress,
    pub(super) client_ip: IpAddr,
    pub(super) refusal: Option<Refusal>,
    method: Method,
    uri: Uri,
    /// Kept only for the access log.
    host: Option<HeaderValue>,
    caller: Option<Box<Caller>>,
    status: u16,
    /// The announced length of the request's body.
    pub(super) bytes_in: u64,
    bytes: u64,
    is_event_stream: bool,
    /// Whether the response waits for the client to take more.
    is_blocked: bool,
}

/// What the stages of a request read and fill in.
pub(super) struct Progress {
    pub(super) ids: Ids,
    /// Whether it has both `Content-Length` and `Transfer-Encoding`.
    pub(super) has_two_lengths: bool,
    pub(super) raw_head: Option<Head>,
    pub(super) route: Option<Arc<ActiveRoute>>,
    pub(super) trail: Trail,
    pub(super) edits: Option<Box<ResponseEdits>>,
}

pub(crate) struct ResponseBody {
    content: Content,
    gzip: Option<Box<Gzip>>,
    /// Closes when the latest large part is dropped.
    sent: Option<oneshot::Receiver<()>>,
    exchange: Box<Exchange>,
}

impl Exchange {
    pub(super) fn begin(client: Arc<Client>, head: &mut Parts) -> Box<Exchange> {
        let began = now();
        let (ids, span) = Ids::of_request(&mut head.headers, began);
        let raw_head = client.activity.begin_request();
        let has_two_lengths = message::has(&head.headers, &header::TRANSFER_ENCODING)
            && raw_head.as_ref().is_some_and(Head::has_content_length);
        Box::new(Exchange {
            began,
            span,
            progress: Progress {
                ids,
                has_two_lengths,
                raw_head,
                route: None,
                edits: None,
                trail: Trail::default(),
            },
            method: head.method.clone(),
            uri: head.uri.clone(),
            host: client.shared.access_log.as_ref().and_then(|_| head.headers.get(header::HOST).cloned()),
            caller: client.shared.access_log.as_ref().map(|_| Box::new(Caller::of(&head.headers))),
            client_ip: client.peer.client_ip(&head.headers, &client.shared.trusted_proxies),
            refusal: None,
            status: CLIENT_CLOSED,
            bytes_in: 0,
            bytes: 0,
            is_event_stream: false,
            is_blocked: false,
            client,
        })
    }

    pub(super) fn respond(
        mut self: Box<Self>,
        mut response: Response<Content>,
        version: Version,
    ) -> Response<ResponseBody> {
        let Progress { ids, trail, edits, route, .. } = &mut self.progress;
        if let Some(traceparent) = trail.spans.later_traceparent() {
            ids.traceparent = traceparent;
        }
        ids.write(response.headers_mut());
        let gzip = edits
            .take()
            .zip(route.as_ref())
            .and_then(|(edits, route)| edits.apply(&route.settings, &mut response));
        if let Some(route) =
            route.as_ref().filter(|it| it.settings.has_nginx_defaults && version != Version::HTTP_2)
        {
            let site = route.settings.site.as_deref().unwrap_or(&self.client.shared.blank_site);
            let received = std::mem::take(&mut response.body_mut().spellings);
            self.client.next_head.spell(received.for_response(site));
        }
        // A refused gRPC call has the HTTP status 200, which would hide it from the metrics.
        self.status = self.refusal.map_or(response.status(), Refusal::status).as_u16();
        self.is_event_stream =
            response.body().size_hint().exact().is_none() && message::is_event_stream(response.headers());
        if self.is_event_stream {
            self.release_head();
        }
        self.set_blocked(true);
        response.map(|content| ResponseBody { gzip, content, sent: None, exchange: self })
    }

    /// Copies what is kept of the request's head, so that the connection's read buffer can be freed.
    fn release_head(&mut self) {
        self.uri = self.uri.to_string().parse().unwrap_or_else(|_| self.uri.clone());
        self.host = self.host.take().and_then(|host| HeaderValue::from_bytes(host.as_bytes()).ok());
        self.progress.raw_head = None;
    }

    fn set_blocked(&mut self, is_blocked: bool) {
        self.client.activity.set_blocked(std::mem::replace(&mut self.is_blocked, is_blocked), is_blocked);
    }

    fn log(&self, log: &AccessLog, caller: &Caller, duration: Duration) {
        let Exchange { method, uri, host, progress: Progress { ids, route, trail, .. }, .. } = self;
        let http = HttpEntry {
            request_id: ids.request_id.to_str().unwrap_or_default(),
            traceparent: ids.traceparent.to_str().unwrap_or_default(),
            method: method.as_str(),
            host: uri.host().or_else(|| host.as_ref()?.to_str().ok()).unwrap_or_default(),
            path: uri.path(),
            status: self.status,
            caller,
        };
        log.write(&Entry {
            http: Some(http),
            client: self.client_ip,
            route: route.as_ref().map(|route| route.settings.name.as_str()),
            backend: trail.backend.as_ref().map(|backend| backend.authority.as_str()),
            attempts: trail.attempts,
            bytes: self.bytes,
            duration_us: duration.as_micros(),
            error: self.refusal.map(Refusal::code),
            cause: trail.cause.as_deref(),
        });
    }

    /// Returns the trace, if it is recorded.
    fn end_span(&mut self, now: Time) -> Option<TraceId> {
        let Progress { ids, route, trail, .. } = &self.progress;
        match self.refusal {
            Some(refusal) if refusal.status().is_server_error() => self.span.fail(refusal.code()),
            _ if self.status >= 500 => self.span.fail(format_args!("status {}", self.status)),
            _ => {}
        }
        trail.spans.visit(now, ids.first_attempt, |attempts| {
            self.span.end_proxied(
                Tick(now.0),
                &ProxiedRequest {
                    method: self.method.as_str(),
                    route: route.as_ref().map(|route| route.settings.name.as_str()),
                    path: self.uri.path(),
                    status: self.status,
                    client: self.client_ip,
                    refusal: self.refusal.map(Refusal::code),
                    attempts,
                },
            )
        })
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.client.activity.end_request(self.is_blocked);
        let now = now();
        let served = Served {
            is_tcp: false,
            client: self.client_ip,
            status: self.status,
            refusal: self.refusal,
            duration: now.since(self.began),
            bytes_in: self.bytes_in,
            bytes_out: self.bytes,
            is_event_stream: self.is_event_stream,
            trace: self.end_span(now),
        };
        let shared = &self.client.shared;
        match &self.progress.route {
            Some(route) => {
                route.stats.requests.record(&served);
                if self.progress.trail.waiting_since.is_some_and(|since| now.since(since) >= UNANSWERED_AFTER)
                {
                    route.stats.unanswered.add(now);
                }
            }
            None => shared.stats.unrouted.record(&served),
        }
        if let Some((log, caller)) = shared.access_log.as_ref().zip(self.caller.as_ref()) {
            self.log(log, caller, served.duration);
        }
    }
}

impl ResponseBody {
    pub(super) fn is_event_stream(&self) -> bool {
        self.exchange.is_event_stream
    }

    pub(super) fn client(&self) -> &Arc<Client> {
        &self.exchange.client
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let ResponseBody { content, gzip, sent, exchange } = &mut *self;
        // The response stays blocked meanwhile, so that a client that reads nothing is cut off.
        if let Some(receiver) = sent {
            ready!(Pin::new(receiver).poll(cx)).ok();
            *sent = None;
        }
        let mut polled = match gzip {
            Some(gzip) => gzip.poll_frame(content, cx),
            None => Pin::new(&mut *content).poll_frame(cx),
        };
        exchange.set_blocked(polled.is_ready());
        match &polled {
            Poll::Ready(Some(Ok(frame))) => exchange.bytes += frame.data_ref().map_or(0, Bytes::len) as u64,
            Poll::Ready(Some(Err(error))) => {
                exchange.refusal = Some(Refusal::BackendFailed);
                exchange.progress.trail.cause = Some(error.to_string());
            }
            Poll::Ready(None) | Poll::Pending => {}
        }
        if let Poll::Ready(Some(Ok(frame))) = &mut polled
            && let Some(data) =
                frame.data_mut().filter(|data| data.len() >= LARGE_PART_BYTES && !content.is_end_stream())
        {
            let (sending, receiver) = oneshot::channel();
            (*data, *sent) = (guarded(std::mem::take(data), sending), Some(receiver));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.gzip.is_none() && self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.gzip.is_some() { SizeHint::default() } else { self.content.size_hint() }
    }
}
