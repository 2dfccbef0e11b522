//! Answers from the cache, revalidates what is stale, and fills the cache. `Cache-Status` (RFC 9211) tells which.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header};
use hyper::body::Body;
use sim_hooks::{knob, planted, reached};

use super::content::Content;
use super::context::{Client, Outgoing, Trail};
use super::forward::forward;
use crate::cache::{BODY_BYTES_MAX, Directives, Entry, Flight, Key, Turn};
use crate::message::Refusal;
use crate::routing::ActiveRoute;
use crate::upstream::Recorder;
use crate::util::now;

knob! {
    /// How long a miss waits for another request's fetch, as nginx's `proxy_cache_lock_timeout`.
    const COLLAPSE_WAIT: Duration = Duration::from_secs(5), simulated: Duration::from_millis(1)..=Duration::from_millis(200);
}
/// A fetch may be cancelled, or bring another variant. Waiting more often would put the requests in a queue.
const COLLAPSE_ROUNDS: u32 = 2;
/// In a key. No header value holds it.
const BEFORE_PATH: u8 = b'\n';
const CONDITIONS: [header::HeaderName; 2] = [header::IF_NONE_MATCH, header::IF_MODIFIED_SINCE];

/// Ranges, and preconditions that only the origin can judge, pass the cache by.
pub(super) fn can_look_up(request: &Outgoing) -> bool {
    let bypassing = [header::RANGE, header::IF_MATCH, header::IF_UNMODIFIED_SINCE];
    matches!(request.head.method, Method::GET | Method::HEAD)
        && request.upgrade.is_none()
        && request.body.as_ref().is_some_and(Body::is_end_stream)
        && !bypassing.iter().any(|name| request.head.headers.contains_key(name))
}

/// The scheme and host that the backend is told of are part of the key, even where a trusted proxy has set them.
pub(super) fn key(client: &Client, route: &ActiveRoute, request: &Outgoing) -> Key {
    let value = |name: &str| request.head.headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
    let path = request.head.uri.path_and_query().map_or("/", |path| path.as_str());
    let origin = [
        client.peer.scheme().as_bytes(),
        value("x-forwarded-proto"),
        value("x-forwarded-host"),
        request.target.authority.as_bytes(),
    ];
    let mut uri = origin.join(&b' ').to_ascii_lowercase();
    uri.push(BEFORE_PATH);
    uri.extend_from_slice(path.as_bytes());
    Key { generation: route.cache_generation, pool: request.pool, uri }
}

/// Forgets the URI of a successful write, and those of the same host that its response names (RFC 9111 §4.4).
pub(super) fn invalidate(client: &Client, route: &ActiveRoute, key: &Key, host: &str, response: &HeaderMap) {
    let origin = key.uri.split_inclusive(|byte| *byte == BEFORE_PATH).next().unwrap_or_default();
    let named = [header::LOCATION, header::CONTENT_LOCATION].into_iter().filter_map(|name| {
        let url = Uri::try_from(response.get(name)?.as_bytes()).ok()?;
        let path = url
            .path_and_query()
            .filter(|_| url.host().is_none_or(|other| other.eq_ignore_ascii_case(host)))?;
        Some([origin, path.as_str().as_bytes()].concat())
    });
    for uri in named.chain([key.uri.clone()]) {
        for pool in 0..route.pools.len() {
            client.shared.cache.invalidate(&Key { generation: key.generation, pool, uri: uri.clone() });
        }
    }
}

pub(super) async fn serve(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    trail: &mut Trail,
) -> Result<Response<Content>, Refusal> {
    let (cache, key) = (&client.shared.cache, key(client, route, request));
    let directives = Directives::of_request(&request.head.headers);
    let may_collapse = request.head.method == Method::GET && directives.allow_sharing();
    let (mut rounds, mut flight) = (if may_collapse { COLLAPSE_ROUNDS } else { 0 }, None);
    loop {
        if let Some(entry) =
            look_up(client, &key, request).filter(|entry| entry.satisfies(&directives, now()))
        {
            route.stats.cache_hits.add(1);
            return Ok(labelled(respond(&entry, request), "althing; hit"));
        }
        if directives.only_if_cached {
            return Err(Refusal::NotCached);
        }
        if rounds == 0 {
            return fetch(client, route, request, (key, flight), trail).await;
        }
        match cache.flights.join(&key) {
            // The cache is read once more, because another worker's fetch may just have ended.
            Turn::Fetch(own) => (rounds, flight) = (0, own),
            Turn::Wait(mut ended) => {
                reached!("a cache miss waits for another request's fetch");
                rounds = tokio::time::timeout(COLLAPSE_WAIT.get(), ended.changed())
                    .await
                    .map_or(0, |_| rounds - 1);
            }
        }
    }
}

async fn fetch(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    (key, flight): (Key, Option<Flight>),
    trail: &mut Trail,
) -> Result<Response<Content>, Refusal> {
    let (cache, is_get) = (&client.shared.cache, request.head.method == Method::GET);
    let (fill, found) = (cache.begin_fill(&key), look_up(client, &key, request));
    let mut stale = found.filter(|entry| is_get && !entry.validators().is_empty());
    let own_conditions =
        stale.as_ref().map(|entry| swap_conditions(&mut request.head.headers, entry.validators()));
    let requested_at = now();
    let mut response = forward(client, route, request, trail, None).await?;
    if let Some(own) = own_conditions {
        swap_conditions(&mut request.head.headers, own);
    }
    let is_unmodified = response.status() == StatusCode::NOT_MODIFIED;
    if stale.take_if(|entry| is_unmodified && !entry.is_selected_by(response.headers())).is_some() {
        drop(response);
        response = forward(client, route, request, trail, None).await?;
    }
    let times = (requested_at, now(), SystemTime::now());
    let fits = response.body().size_hint().lower() <= BODY_BYTES_MAX as u64;
    let admit = |entry: &Entry| {
        let is_kept = fits
            && !request.is_private
            && entry.is_storable(&request.head.headers)
            && suits_caller(entry, request);
        cache.flights.note(&key, is_kept && entry.satisfies(&Directives::default(), now()));
        is_kept
    };
    if let Some(stale) = stale.filter(|_| response.status() == StatusCode::NOT_MODIFIED) {
        let entry = stale.refreshed(&request.head.headers, response.headers(), times);
        let answer = respond(&entry, request);
        match admit(&entry) {
            true => cache.insert(fill, key, entry),
            false => cache.invalidate(&key),
        }
        return Ok(labelled(answer, "althing; fwd=stale; fwd-status=304"));
    }
    let entry = is_get
        .then(|| Entry::new(&request.head.headers, response.status(), response.headers(), times))
        .filter(admit)
        .map(|entry| entry.with_spellings(&response.body().spellings));
    let Content { buffered, backend, .. } = response.body_mut();
    if let Some((entry, backend)) = entry.zip(backend.as_mut())
        && let Some(reservation) = cache.memory.try_reserve(buffered.len())
    {
        let cache = Arc::clone(cache);
        let on_end = move |body: Bytes| {
            cache.insert(fill, key, entry.with_body(body));
            drop(flight);
        };
        backend.0.record(Recorder {
            bytes_max: BODY_BYTES_MAX,
            copy: buffered.to_vec(),
            reservation,
            on_end: Box::new(on_end),
        });
    }
    Ok(labelled(response, "althing; fwd=miss"))
}

fn respond(entry: &Entry, request: &Outgoing) -> Response<Content> {
    let response = entry.respond(&request.head, now());
    response.map(|buffered| Content { buffered, spellings: entry.spellings.clone(), ..Content::default() })
}

/// The stored response that suits this caller. No other is revalidated either: a backend often compares validators before it looks at
/// who asks.
fn look_up(client: &Client, key: &Key, request: &Outgoing) -> Option<Arc<Entry>> {
    client.shared.cache.get(key, &request.head.headers).filter(|entry| suits_caller(entry, request))
}

/// Whether a response can be shared between this request and those of other callers.
fn suits_caller(entry: &Entry, request: &Outgoing) -> bool {
    let headers = &request.head.headers;
    let is_identified = request.is_personal || headers.contains_key(header::AUTHORIZATION);
    let has_cookie = headers.contains_key(header::COOKIE);
    planted!(CacheIgnoresCookies => let has_cookie = false);
    (!is_identified || entry.is_for_everybody())
        && (!request.has_moved_credentials || entry.is_public())
        && (!has_cookie || entry.is_public() || entry.varies_by(&header::COOKIE))
}

/// Replaces a request's conditions, and returns the old ones.
fn swap_conditions(headers: &mut HeaderMap, new: HeaderMap) -> HeaderMap {
    let mut old = HeaderMap::new();
    for name in CONDITIONS {
        old.extend(headers.get_all(&name).iter().map(|value| (name.clone(), value.clone())));
        headers.remove(name);
    }
    headers.extend(new);
    old
}

fn labelled(mut response: Response<Content>, status: &'static str) -> Response<Content> {
    response.headers_mut().append("cache-status", HeaderValue::from_static(status));
    response
}
