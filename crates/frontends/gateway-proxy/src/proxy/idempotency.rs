//! `Idempotency-Key` (draft-ietf-httpapi-idempotency-key-header): a backend runs a request at most once, and repeats get its
//! response from the store.
//!
//! ```text
//!   claim the key in the store ─▶ forward ─▶ store the response ─▶ answer
//! ```
//!
//! A gateway that dies after the claim leaves the outcome unknown, so the key answers 409 until it expires.
//!
//! What certainly identifies the caller is part of the key. What only may do so, such as cookies, is part of the fingerprint: a
//! difference there is refused, since running the request could repeat it, and replaying it could reveal another's response.
//!
//! A login with Negotiate or NTLM does not show who the caller is, and its credentials differ in a retry. Such a request claims the key
//! as an anonymous one does, so it still runs at most once. Its response is not stored, and it gets no stored one (PrivateLogin).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use gateway_control::wire::{Claim, ClaimRequest, FinishRequest, StoredResponse};
use gateway_control::{Link, digest};
use gateway_routes::Idempotency;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use sim_hooks::{planted, reached};
use tokio::sync::OwnedSemaphorePermit;
use trace_spans::{Kind, Span};

use super::caller::{self, Credentials};
use super::content::Content;
use super::context::{Client, Outgoing, Trail};
use super::forward::forward;
use crate::message::{Refusal, is_stream, names_connection_scheme};
use crate::routing::{ActiveRoute, RouteSlot};
use crate::upstream::Recorder;
use crate::util::network_of;

const KEY_BYTES_MAX: usize = 255;
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// In Base64 and with its headers, a response must fit one request to the store.
const RESPONSE_BYTES_MAX: usize = 512 << 10;
/// The end of a claim is retried this often, so that it outlasts an election.
const FINISH_RETRIES: u32 = 30;
const FINISH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The store accounts for the space of a route's keys by so many groups of client addresses.
const CLIENT_GROUPS: u64 = 256;

pub(super) struct Key {
    caller: String,
    /// Empty where `Authorization` says all, so that the fingerprints of earlier releases still match.
    credentials: Credentials,
    digest: String,
    ttl: Duration,
}

/// The request's key, if the route and the method use one. Keys of different routes and credentials never meet.
pub(super) fn key(route: &ActiveRoute, request: &Outgoing) -> Result<Option<Key>, Refusal> {
    let applies =
        |_: &&Idempotency| matches!(request.head.method, Method::POST | Method::PATCH) && !request.is_grpc;
    let Some(&Idempotency { required, ttl, .. }) = route.settings.idempotency.as_ref().filter(applies) else {
        return Ok(None);
    };
    let mut values = request.head.headers.get_all("idempotency-key").into_iter().map(HeaderValue::as_bytes);
    let key = match (values.next(), values.next()) {
        (None, _) if required => return Err(Refusal::BadRequest("this route requires an Idempotency-Key")),
        (None, _) => return Ok(None),
        (Some([b'"', key @ .., b'"'] | key), None) if (1..=KEY_BYTES_MAX).contains(&key.len()) => key,
        _ => return Err(Refusal::BadRequest("send one Idempotency-Key of 1 to 255 bytes")),
    };
    let lines = request.head.headers.get_all(header::AUTHORIZATION).into_iter().map(HeaderValue::as_bytes);
    let authorization = lines.filter(|line| !names_connection_scheme(line));
    let mut credentials = caller::identity(&route.settings, request);
    let caller = digest(credentials.iter().map(Vec::as_slice));
    credentials.extend(caller::hints(&route.settings, &request.head.headers));
    // Otherwise an anonymous request would match what an earlier release has stored for any caller.
    credentials.extend(caller::is_expected(&route.settings).then(Vec::new));
    planted!(CallersShareResponses => credentials.clear());
    planted!(CallersShareResponses => let caller = digest([]));
    Ok(Some(Key {
        caller,
        credentials,
        digest: digest([route.settings.name.as_bytes(), key].into_iter().chain(authorization)),
        ttl,
    }))
}

pub(super) async fn serve(
    client: &Arc<Client>,
    route: &Arc<ActiveRoute>,
    request: &mut Outgoing,
    key: Key,
    trail: &mut Trail,
) -> Result<Response<Content>, Refusal> {
    let mut body = request.body.take().unwrap_or_default();
    let memory = &client.shared.spool_space.memory;
    body.buffer(REQUEST_BYTES_MAX, memory).await?;
    let head = std::mem::replace(&mut request.head, Request::new(()).into_parts().0);
    let (host, uri) = (request.target.host().to_owned(), head.uri.to_string());
    let Some(payload) = body.bytes() else {
        let is_too_large = body.least_bytes() > REQUEST_BYTES_MAX as u64;
        body.discard();
        return Err(match is_too_large {
            true => Refusal::TooLarge("a request with an Idempotency-Key has at most 1 MiB"),
            false => Refusal::ShortOfMemory,
        });
    };
    let content = [head.method.as_str().as_bytes(), host.as_bytes(), uri.as_bytes(), payload];
    let group = balancing::hash(network_of(request.client_ip).to_string().as_bytes()) % CLIENT_GROUPS;
    // The slot comes first. Otherwise each request that a full route refuses would cost two writes, and delay those that it serves.
    let slot = route.try_enter(request.client_ip);
    let claim = ClaimRequest {
        key: key.digest,
        caller: Some(key.caller),
        fingerprint: digest(content.into_iter().chain(key.credentials.iter().map(Vec::as_slice))),
        owner: format!("{}/{group}/{:032x}", route.settings.name, rand::random::<u128>()),
        ttl_seconds: u32::try_from(key.ttl.as_secs().max(1)).unwrap_or(u32::MAX),
        read_only: slot.is_none(),
    };
    let (client, route, mut request) = (
        client.clone(),
        route.clone(),
        Outgoing {
            head,
            spellings: std::mem::take(&mut request.spellings),
            body: Some(body),
            target: request.target.clone(),
            upgrade: None,
            ..*request
        },
    );
    // A task of its own goes on if the client leaves, so that the client's retry finds the response.
    let trace = trace_spans::current();
    let task = tokio::spawn(async move {
        let (_draining_waits, mut trail) = (client.shared.stats.connections.enter(), Trail::default());
        (run_once(&client, &route, &mut request, claim, slot, &mut trail, trace).await, trail)
    });
    let result;
    (result, *trail) = task.await.map_err(|_| Refusal::BackendFailed)?;
    result
}

async fn run_once(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    claim: ClaimRequest,
    slot: Option<RouteSlot>,
    trail: &mut Trail,
    trace: Option<trace_spans::Context>,
) -> Result<Response<Content>, Refusal> {
    let Some(under_way) = client.shared.keyed_requests.begin() else {
        return Err(Refusal::StoreUnavailable);
    };
    let link = &client.shared.link;
    let mut finish = FinishRequest {
        key: claim.key.clone(),
        caller: claim.caller.clone(),
        owner: claim.owner.clone(),
        response: None,
    };
    let step = |name| Span::new("gateway", name, Kind::Client).below(trace.as_ref());
    let claimed = step("claim idempotency key").scope(pin!(link.claim(claim))).await;
    match claimed {
        Ok(Claim::Granted) => {}
        Ok(Claim::Unclaimed) => return Err(route.overloaded()),
        Ok(Claim::Mismatch) => return Err(Refusal::KeyMismatch),
        Ok(Claim::Running) => return Err(Refusal::KeyInUse),
        Ok(Claim::Finished { .. }) if request.is_private => return Err(Refusal::NotReplayable),
        Ok(Claim::Finished { response }) => {
            route.stats.replays.add(1);
            return replay(response).ok_or(Refusal::NotReplayable);
        }
        Err(error) => {
            reached!("the claim of an idempotency key has an unknown outcome");
            // The claim may have been committed all the same.
            tokio::spawn(keep_finishing(link.clone(), finish));
            trail.cause = Some(error);
            return Err(Refusal::StoreUnavailable);
        }
    }
    let result = match forward(client, route, request, trail, slot).await {
        Ok(response) if request.is_private || was_not_run(&response) => Ok(response),
        Ok(response) if is_stream(response.headers()) => {
            return Ok(pass_stream(client, finish, response, under_way));
        }
        Ok(response) => read_ahead(response).await,
        Err(refusal) => Err(refusal),
    };
    finish.response = match &result {
        Ok(response) if was_not_run(response) => None,
        Ok(response) if request.is_private => Some(withheld()),
        Ok(response) => Some(stored(response)),
        Err(refusal) => trail.was_sent.then(|| stored(&refusal.response(false).map(Content::from))),
    };
    if step("store response").scope(pin!(link.finish(finish.clone()))).await.is_err() {
        tokio::spawn(keep_finishing(link.clone(), finish));
    }
    result
}

/// Passes a stream on as it comes. The claim ends with the stream, which can be replayed if it was short and complete.
fn pass_stream(
    client: &Client,
    mut finish: FinishRequest,
    mut response: Response<Content>,
    under_way: OwnedSemaphorePermit,
) -> Response<Content> {
    let (link, head, (on_end, ended)) =
        (client.shared.link.clone(), stored(&response), tokio::sync::oneshot::channel::<Bytes>());
    if let Some(backend) = &mut response.body_mut().backend {
        let on_end = Box::new(|body| drop(on_end.send(body)));
        let reservation = client.shared.spool_space.memory.empty_reservation();
        backend.0.record(Recorder { bytes_max: RESPONSE_BYTES_MAX, copy: Vec::new(), reservation, on_end });
    }
    tokio::spawn(async move {
        finish.response =
            Some(StoredResponse { body: ended.await.ok().map(|body| STANDARD.encode(body)), ..head });
        let stored = link.finish(finish.clone()).await;
        drop(under_way);
        if stored.is_err() {
            keep_finishing(link, finish).await;
        }
    });
    response
}

async fn keep_finishing(link: Link, finish: FinishRequest) {
    for _ in 0..FINISH_RETRIES {
        tokio::time::sleep(FINISH_RETRY_DELAY).await;
        if link.finish(finish.clone()).await.is_ok() {
            return;
        }
    }
}

/// Reads the body into memory, as far as it can be stored.
async fn read_ahead(mut response: Response<Content>) -> Result<Response<Content>, Refusal> {
    let (content, mut buffer) = (response.body_mut(), BytesMut::new());
    while buffer.len() <= RESPONSE_BYTES_MAX && content.backend.is_some() {
        match content.frame().await {
            Some(Ok(frame)) => buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data)),
            Some(Err(_)) => return Err(Refusal::BackendFailed),
            None => content.backend = None,
        }
    }
    content.buffered = budget::memory::counted(buffer.freeze());
    Ok(response)
}

/// Cookies are left out: they are the first caller's.
fn stored(response: &Response<Content>) -> StoredResponse {
    let (headers, content) = (response.headers().iter(), response.body());
    let kept = headers.filter(|(name, _)| *name != header::SET_COOKIE && *name != header::TRAILER);
    StoredResponse {
        status: response.status().as_u16(),
        headers: kept.map(|(name, value)| (name.to_string(), STANDARD.encode(value))).collect(),
        body: content.backend.is_none().then(|| STANDARD.encode(&content.buffered)),
    }
}

/// Whether the backend says that it has not run the request, and expects another try or the next step of a login. That frees the key.
fn was_not_run(response: &Response<Content>) -> bool {
    match response.status() {
        StatusCode::UNAUTHORIZED
        | StatusCode::PROXY_AUTHENTICATION_REQUIRED
        | StatusCode::REQUEST_TIMEOUT
        | StatusCode::TOO_EARLY
        | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::SERVICE_UNAVAILABLE => response.headers().contains_key(header::RETRY_AFTER),
        _ => false,
    }
}

/// What is stored of a private response: only that there was one.
fn withheld() -> StoredResponse {
    StoredResponse { status: StatusCode::CONFLICT.as_u16(), headers: Vec::new(), body: None }
}

fn replay(stored: StoredResponse) -> Option<Response<Content>> {
    let mut response = Response::builder().status(stored.status);
    for (name, value) in stored.headers {
        response = response.header(name, STANDARD.decode(value).ok()?);
    }
    let body = Bytes::from(STANDARD.decode(stored.body?).ok()?);
    response.header("idempotent-replayed", "true").body(body.into()).ok()
}
