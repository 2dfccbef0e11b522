//! The path of one request.
//!
//! ```text
//!   check ─▶ route ─▶ addresses, rate limit, or all of `site` ─▶ cache ─▶ Idempotency-Key ─▶ forward ─▶ attempts ─▶ response or tunnel
//! ```

mod activity;
mod attempt;
mod attempt_spans;
mod buffering;
mod caching;
mod caller;
mod connection_login;
mod content;
mod context;
mod event_stream;
mod exchange;
mod forward;
mod gzip;
mod idempotency;
mod keyed_requests;
mod site;
mod tcp;
mod timer;
mod tunnel;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gateway_routes::path::DecodedPath;
use gateway_routes::{Protocol, Route, Upgrades};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::{Body, Incoming};
use hyper::service::Service;
use sim_hooks::planted;
use types::sync::lock;

pub(crate) use self::activity::{Activity, TICK, Verdict, idle_ticks};
use self::content::Content;
pub(crate) use self::context::{Client, Shared};
use self::context::{Outgoing, Trail};
use self::event_stream::ClientBody;
pub(crate) use self::event_stream::EventStream;
use self::exchange::{Exchange, Progress};
pub(crate) use self::keyed_requests::KeyedRequests;
use self::site::{HangUp, RequestEdits};
pub(crate) use self::tcp::serve_tcp;
use crate::message::{self, Refusal, RequestBody, Target, WEBSOCKET};
use crate::routing::{ActiveRoute, DOT_SEGMENT, HostRoutes};
use crate::util::now;

/// Answers the requests of one connection.
pub(crate) struct Handler(pub(crate) Arc<Client>);

/// Boxed, because hyper keeps room for it in every connection.
type Answer = Pin<Box<dyn Future<Output = Result<Response<ClientBody>, HangUp>> + Send>>;

impl Service<Request<Incoming>> for Handler {
    type Response = Response<ClientBody>;
    type Error = HangUp;
    type Future = Answer;

    fn call(&self, request: Request<Incoming>) -> Answer {
        handle(self.0.clone(), request)
    }
}

fn handle(client: Arc<Client>, request: Request<Incoming>) -> Answer {
    let (head, body) = request.into_parts();
    let (version, is_grpc, bytes_in) = (head.version, message::is_grpc(&head), body.size_hint().lower());
    let body = RequestBody::new(body, is_grpc);
    let upload = body.upload();
    // Boxed, so that it is written once and never moved.
    let mut request = Box::write(Box::new_uninit(), Outgoing::new(head, body, client.peer.ip()));
    let mut exchange = Exchange::begin(client, &mut request.head);
    exchange.bytes_in = bytes_in;
    request.client_ip = exchange.client_ip;
    request.is_grpc = is_grpc;
    request.upgrade = message::offered_upgrade(&request.head);
    let asks_to_close = message::asks_to_close(&request.head.headers);
    Box::pin(async move {
        let Exchange { client, span, progress, .. } = &mut *exchange;
        let result = span.scope(pin!(process(client, &mut request, progress))).await;
        exchange.client_ip = request.client_ip;
        let mut response = result.unwrap_or_else(|mut refusal| {
            if refusal == Refusal::NoRoute && had_route(&exchange.client, &request) {
                refusal = Refusal::RouteMissing;
            }
            exchange.refusal = Some(refusal);
            refusal.response(is_grpc).map(Content::from)
        });
        let is_draining = exchange.client.shared.is_draining.load(Ordering::Relaxed);
        let is_last = is_draining || exchange.client.is_login_ending();
        if (is_last || exchange.refusal.is_some_and(Refusal::closes_connection))
            && version != Version::HTTP_2
            && response.status() != StatusCode::SWITCHING_PROTOCOLS
        {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // hyper leaves this to us on HTTP/2.
        if request.head.method == Method::HEAD {
            response.body_mut().buffered.clear();
            response.body_mut().other = None;
        }
        if upload.is_some_and(|upload| !lock(&upload).has_ended) {
            exchange.client.activity.answered_early();
        }
        if let Some(unread) = &mut request.body {
            unread.discard();
        }
        let hang_up = HangUp::of(&response);
        let response = exchange.respond(response, version);
        let response = match version {
            Version::HTTP_11 => ClientBody::share_if_event_stream(response, asks_to_close),
            _ => response.map(ClientBody::Own),
        };
        hang_up.map_or(Ok(response), Err)
    })
}

async fn process(
    client: &Arc<Client>,
    request: &mut Outgoing,
    progress: &mut Progress,
) -> Result<Response<Content>, Refusal> {
    if progress.has_two_lengths {
        return Err(Refusal::BadRequest("the request has both Content-Length and Transfer-Encoding"));
    }
    request.target = Target::take(&mut request.head)?;
    let route = match find(client, &request.target, request.head.uri.path())? {
        Found::Plain(route) => &*progress.route.insert(route),
        Found::Site { routes, route, path } => {
            return Box::pin(site::serve(client, &routes, route, path, request, progress)).await;
        }
        Found::Challenge(proof) => return Ok(Response::new(Bytes::from(proof).into())),
    };
    route.check_address(request.client_ip)?;
    message::prepare_request(&mut request.head, &request.target, &client.peer)?;
    if route.reads_forwarding {
        message::add_forwarding(
            &mut request.head.headers,
            request.head.version,
            &request.target,
            &client.peer,
        );
    } else {
        request.lacks_forwarding = true;
    }
    progress.ids.write_request(&mut request.head.headers);
    if route.settings.rate_limit.is_some() {
        Box::pin(route.check_rate(&client.shared.link, Some(&request.head), request.client_ip)).await?;
    }
    dispatch(client, route, request, None, &mut progress.trail).await
}

/// Gets the response to an admitted request from the cache, the store or a backend.
async fn dispatch(
    client: &Arc<Client>,
    route: &Arc<ActiveRoute>,
    request: &mut Outgoing,
    edits: Option<&mut RequestEdits>,
    trail: &mut Trail,
) -> Result<Response<Content>, Refusal> {
    request.upgrade.take_if(|offer| !allows_upgrade(&route.settings, offer));
    // Header rules come last, since they may replace what tells callers apart.
    let idempotency_key = idempotency::key(route, request)?;
    request.is_personal |= route.settings.cache && caller::is_personal(&route.settings, request);
    request.has_moved_credentials =
        route.settings.cache && caller::moves_credentials(&route.settings, request);
    let kept = request.affinity.and_then(|token| route.pool_with(token));
    request.pool = kept.unwrap_or_else(|| route.choose_pool(Some(&request.head), request.client_ip));
    if let Some(edits) = edits {
        edits.apply(request);
    }
    connection_login::follow(client, route, request);
    if route.settings.cache && client.login.get().is_none() && caching::can_look_up(request) {
        return Box::pin(caching::serve(client, route, request, trail)).await;
    }
    let changed = (route.settings.cache && !request.head.method.is_safe())
        .then(|| caching::key(client, route, request));
    let response = match idempotency_key {
        Some(key) => Box::pin(idempotency::serve(client, route, request, key, trail)).await?,
        None => forward::forward(client, route, request, trail, None).await?,
    };
    if let Some(key) = changed.filter(|_| response.status().as_u16() < 400) {
        caching::invalidate(client, route, &key, request.target.host(), response.headers());
    }
    Ok(response)
}

fn allows_upgrade(route: &Route, offer: &HeaderValue) -> bool {
    match route.upgrades {
        Upgrades::All => offer == WEBSOCKET || route.protocol == Protocol::Http,
        Upgrades::Websocket => offer == WEBSOCKET,
        Upgrades::None => false,
    }
}

enum Found {
    /// A route without site rules.
    Plain(Arc<ActiveRoute>),
    /// The host's routes, and the request's unless rules run before the choice.
    Site { routes: Arc<HostRoutes>, route: Option<Arc<ActiveRoute>>, path: DecodedPath<'static> },
    /// The answer to a certificate authority.
    Challenge(String),
}

fn find(client: &Client, target: &Target, sent: &str) -> Result<Found, Refusal> {
    let (host, table) = (target.host(), client.shared.table.load());
    if let Some(proof) = client.shared.certificates.answer_challenge(host, sent) {
        return Ok(Found::Challenge(proof));
    }
    let routes =
        table.as_ref().ok_or(Refusal::NotReady)?.of_host(client.listener, host).ok_or(Refusal::NoRoute)?;
    let path = DecodedPath::of_request(sent).ok_or(DOT_SEGMENT)?;
    let route = routes.first.is_none().then(|| routes.find(&path, Some(sent)).cloned()).transpose()?;
    Ok(match route {
        Some(route) if route.settings.site.is_none() => Found::Plain(route),
        route => Found::Site { routes: routes.clone(), route, path: path.into_owned() },
    })
}

/// Whether a route for the request's host and path has recently been changed or removed.
fn had_route(client: &Client, request: &Outgoing) -> bool {
    planted!(ScannersAreFailures => return true);
    let Some(table) = client.shared.table.load_full() else { return false };
    let path = request.head.uri.path();
    table.former.paths_of(now(), request.target.host()).any(|former| path.starts_with(former))
}
