//! Gets a response from a route's backends: the choice between primary and replicas, retries and hedging.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use balancing::{BackendId, Outcome, Permit, Query};
use budget::memory::{Buffer, admit_buffer};
use http::{Response, StatusCode};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use types::Time;
use types::sync::lock;

use super::attempt::{Attempt, Failure, Finished, Reply};
use super::content::Content;
use super::context::{Client, Outgoing, Trail};
use super::tunnel;
use crate::message::{Refusal, RequestBody, is_stream, request_key};
use crate::routing::{ActiveRoute, RouteSlot};
use crate::upstream::{BackendBody, Lease, Upstream};
use crate::util::now;

/// Bodies up to this size are read before a backend is chosen, and can be sent again.
pub(super) const REPLAY_BYTES_MAX: usize = 64 << 10;
/// How often a request that an HTTP/2 backend has turned away unprocessed is sent to it again, outside the retry budget.
const RESENDS_MAX: u32 = 20;

/// What the buffers of both connections hold of a response that is streamed to a slow client.
const DOWNLOAD_BYTES_MAX: u64 = 128 << 10;

/// The attempts of one request at one pool.
struct Call<'a> {
    client: &'a Client,
    route: &'a ActiveRoute,
    upstream: &'a Arc<Upstream>,
    request: &'a mut Outgoing,
    trail: &'a mut Trail,
    hash: u64,
    deadline: Option<Time>,
    /// Whether a backend may get the request although another has (RepeatOnlyIfSafe).
    is_repeatable: bool,
    permit: Option<Permit>,
    /// The backend of the latest attempt, until it joins `tried`. Most requests never need that list.
    latest: Option<BackendId>,
    tried: Vec<BackendId>,
}

/// Takes one of the route's slots, unless the request has a `slot` already.
pub(super) async fn forward(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    trail: &mut Trail,
    slot: Option<RouteSlot>,
) -> Result<Response<Content>, Refusal> {
    // A body of unknown length may be a stream that waits for the response, unless the method is idempotent.
    let is_idempotent = request.head.method.is_idempotent();
    let is_worth_reading = |body: &&mut RequestBody| {
        body.bytes().is_none() && (is_idempotent || body.size_hint().exact().is_some())
    };
    if let Some(body) = request.body.as_mut().filter(is_worth_reading) {
        Box::pin(body.buffer(REPLAY_BYTES_MAX, &client.shared.spool_space.memory)).await?;
    }
    let slot = slot.map_or_else(|| route.enter(request.client_ip), Ok)?;
    let finished = match (&route.replicas, &route.pools[..]) {
        (None, [only]) => Call::new(client, route, only, request, trail).run().await?,
        (None, _) => Box::pin(call_services(client, route, request, trail, Err(Refusal::NoBackend))).await?,
        (Some(_), _) => Box::pin(call_split(client, route, request, trail)).await?,
    };
    trail.token = Some(finished.lease.ticket.token);
    respond(client, route, request, finished, slot)
}

/// The request goes to its chosen service, and to the next if that cannot be reached. If all are empty, `finished` is the outcome.
async fn call_services(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    trail: &mut Trail,
    mut finished: Result<Finished, Refusal>,
) -> Result<Finished, Refusal> {
    for pool in route.pools_from(request.pool) {
        match Call::new(client, route, pool, request, trail).run().await {
            // An empty service must not hide why the one before it failed.
            Err(Refusal::NoBackend) => {}
            outcome => finished = outcome,
        }
        if trail.was_sent {
            break;
        }
    }
    finished
}

/// Reads go to the replicas, and to the primary if no replica can be reached.
async fn call_split(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    trail: &mut Trail,
) -> Result<Finished, Refusal> {
    let split = route.settings.split.as_ref().zip(route.replicas.as_ref());
    let (settings, replicas) = split.ok_or(Refusal::NoBackend)?;
    let writer = request_key(&settings.by, Some(&request.head), request.client_ip);
    let is_write = !request.head.method.is_safe() || request.upgrade.is_some();
    let mut at_replicas = Err(Refusal::NoBackend);
    let needs_primary = lock(&replicas.writers).needs_primary(now(), writer, is_write);
    // A read does not wait for unreachable replicas, unless the primary is unreachable too.
    let skips_replicas =
        replicas.upstream.is_unreachable() && !route.pools.iter().all(|pool| pool.is_unreachable());
    if !needs_primary && !skips_replicas {
        at_replicas = Call::new(client, route, &replicas.upstream, request, trail).run().await;
        if trail.was_sent {
            return at_replicas;
        }
    }
    let finished = call_services(client, route, request, trail, at_replicas).await;
    if is_write {
        lock(&replicas.writers).record_write(now(), writer);
    }
    finished
}

fn respond(
    client: &Client,
    route: &ActiveRoute,
    request: &mut Outgoing,
    finished: Finished,
    slot: RouteSlot,
) -> Result<Response<Content>, Refusal> {
    let Reply { mut response, buffered, spellings, connection, is_private } =
        *finished.result.map_err(|failure| failure.refusal())?;
    request.is_private |= is_private;
    let idle_timeout = route.settings.timeouts.idle;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let near: OnUpgrade = request.head.extensions.remove().ok_or(Refusal::BackendFailed)?;
        let closing = tunnel::closing(&client.shared, &route.settings, &finished.lease);
        let held = (finished.lease, client.shared.stats.connections.enter());
        tokio::spawn(tunnel::join_upgrades(
            near,
            hyper::upgrade::on(&mut response),
            idle_timeout,
            closing,
            held,
        ));
        return Ok(response.map(|_| Content::default()));
    }
    let buffers = count_download(&response, request.head.method.is_safe())?;
    Ok(response.map(|incoming| {
        let body = BackendBody::new(incoming, connection, finished.lease, idle_timeout, buffers);
        Content { buffered, backend: Some(Box::new((body, slot))), other: None, spellings }
    }))
}

/// Counts a long response in the process's memory (BoundedBodies). If that is short, a request that has changed nothing is refused.
/// A stream of events holds little, however long it lasts.
fn count_download(response: &Response<Incoming>, is_safe: bool) -> Result<Buffer, Refusal> {
    let bytes = match response.body().size_hint().exact() {
        Some(length) => length.min(DOWNLOAD_BYTES_MAX) as usize,
        None if is_stream(response.headers()) => 0,
        None => DOWNLOAD_BYTES_MAX as usize,
    };
    match is_safe {
        true => admit_buffer(bytes, "a download through the gateway").map_err(|_| Refusal::ShortOfMemory),
        false => Ok(Buffer::of(bytes)),
    }
}

impl<'a> Call<'a> {
    fn new(
        client: &'a Client,
        route: &'a ActiveRoute,
        upstream: &'a Arc<Upstream>,
        request: &'a mut Outgoing,
        trail: &'a mut Trail,
    ) -> Call<'a> {
        let is_in_memory = request.body.as_ref().is_some_and(|body| body.bytes().is_some());
        Call {
            hash: route.hash(Some(&request.head), request.client_ip),
            deadline: None,
            is_repeatable: is_in_memory && request.head.method.is_idempotent(),
            permit: None,
            latest: None,
            tried: Vec::new(),
            client,
            route,
            upstream,
            request,
            trail,
        }
    }

    async fn run(&mut self) -> Result<Finished, Refusal> {
        let (began, settings) = (now(), &self.route.settings);
        self.deadline = settings.timeouts.response(self.request.is_grpc).map(|timeout| began + timeout);
        let affinity = self.request.login_affinity.or(self.request.affinity);
        let mut lease = self.upstream.begin(began, self.hash, affinity)?;
        self.permit = lease.permit();
        let is_complete = self.request.body.as_ref().is_some_and(|body| body.upload().is_none());
        self.trail.waiting_since = is_complete.then_some(began);
        let mut hedge_after = settings
            .hedge_after
            .filter(|_| self.is_repeatable && self.request.upgrade.is_none() && !self.request.is_private);
        let (mut retries_left, mut resends_left) = (settings.retries, RESENDS_MAX);
        // An ejected backend is tried as a last resort. If it fails too, the attempt before it speaks for the service.
        let mut before_last_resort: Option<Box<Finished>> = None;
        loop {
            let attempt = self.attempt(lease);
            let mut finished = match hedge_after.take() {
                Some(delay) => Box::pin(self.hedged(attempt, delay)).await,
                None => attempt.run().await,
            };
            let is_safe = self.note(&mut finished);
            if is_safe && resends_left > 0 && matches!(finished.result, Err(Failure::Unprocessed(..))) {
                (lease, resends_left) = (finished.lease, resends_left - 1);
                continue;
            }
            let may_repeat = is_safe && retries_left > 0;
            let is_stale = matches!(finished.result, Err(Failure::Stale(_)));
            let Some(next) = may_repeat.then(|| self.next_backend(is_stale)).flatten() else {
                let earlier = before_last_resort.filter(|_| finished.outcome != Outcome::Success);
                let counted = earlier.as_deref().unwrap_or(&finished);
                counted.lease.conclude(counted.outcome);
                return Ok(match earlier {
                    Some(earlier) if finished.outcome == Outcome::Unreachable => *earlier,
                    _ => finished,
                });
            };
            if before_last_resort.is_none() && next.is_bypassed() {
                before_last_resort = Some(Box::new(finished));
            }
            self.route.stats.retries.add(1);
            (lease, retries_left) = (next, retries_left - 1);
        }
    }

    /// If `first` takes longer than `delay`, races a second attempt against it. The loser is cancelled.
    async fn hedged(&mut self, first: Attempt<'a>, delay: Duration) -> Finished {
        let mut first = pin!(first.run());
        if let Ok(finished) = tokio::time::timeout(delay, &mut first).await {
            return finished;
        }
        let Some(lease) = self.next_backend(false) else { return first.await };
        self.route.stats.hedges.add(1);
        let mut second = pin!(self.attempt(lease).run());
        let (mut finished, other) = tokio::select! {
            finished = &mut first => (finished, second),
            finished = &mut second => (finished, first),
        };
        if !self.note(&mut finished) {
            return finished;
        }
        drop(finished);
        other.await
    }

    fn attempt(&mut self, lease: Lease) -> Attempt<'a> {
        self.latest = Some(lease.ticket.backend);
        self.trail.attempts += 1;
        self.trail.backend = Some(lease.backend.clone());
        self.trail.spans.begin(&lease, &mut self.request.head.headers);
        let own_timeout = self.route.settings.timeouts.attempt.filter(|_| self.is_repeatable);
        let deadline = own_timeout.map(|timeout| now() + timeout).into_iter().chain(self.deadline).min();
        Attempt::new(self.client, &self.route.settings, self.request, lease, deadline)
    }

    /// Adds an attempt to the trail, and returns whether another is safe and of use.
    fn note(&mut self, finished: &mut Finished) -> bool {
        if !self.tried.is_empty() {
            self.trail.backend = Some(finished.lease.backend.clone());
        }
        let result =
            finished.result.as_ref().map(|reply| reply.response.status()).map_err(Failure::to_string);
        if result.is_ok() {
            self.trail.waiting_since = None;
            self.route.stats.unanswered.reset();
        }
        if let Err(cause) = &result {
            self.trail.cause = Some(cause.clone());
        }
        self.trail.spans.end(&finished.lease, result);
        if let Err(Failure::Connect(_, unsent)) = &mut finished.result {
            self.request.body = Some(std::mem::take(unsent).into_inner());
            return true;
        }
        if let Err(Failure::Unprocessed(_, copy)) = &mut finished.result {
            self.request.body = self.request.body.take().or_else(|| copy.take().map(|body| *body));
            if self.request.body.is_some() {
                return true;
            }
        }
        self.trail.was_sent = true;
        self.is_repeatable && finished.is_worth_repeating(&self.route.settings)
    }

    fn next_backend(&mut self, may_be_the_same: bool) -> Option<Lease> {
        if self.deadline.is_some_and(|deadline| deadline <= now()) {
            return None;
        }
        self.tried.extend(self.latest.take());
        self.upstream.again(Query { hash: self.hash, excluded: &self.tried }, self.permit, may_be_the_same)
    }
}
