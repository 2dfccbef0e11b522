//! The agent's HTTP client of the store. Gossip says where the members are, and which of them to avoid.
//!
//! A `GET` is tried at every member before it fails. Any other request moves on only if it cannot have had an effect.

use std::collections::HashMap;
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use bytes::Bytes;
use gossip::{Gossip, Member, State};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use registry_service::{MemberClient, MemberResponse};
use service_kit::ApiError;
use tonic::body::Body;
use tonic::client::GrpcService;

use client::{Cause, Channel, Client, Credentials};
use registry_gossip::Metadata;
use types::sync::lock;
use types::{ColdSort, with_sources};

/// A request with one of these speaks for its own user, and not for the agent.
const CREDENTIAL_HEADERS: [&str; 3] = ["token", "authorization", "x-consul-token"];

/// Reaches whichever member works.
pub struct Members {
    gossip: Gossip,
    /// Unset until the agent has joined: a second agent of the same name must not touch the first one's node.
    credentials: OnceLock<Credentials>,
    /// Gives each agent its own fixed order of the members, which spreads the agents over them.
    order: RandomState,
    links: Mutex<Links>,
}

#[derive(Default)]
struct Links {
    channels: HashMap<Route, Channel>,
    /// When each URL last failed, counted in failures. The one that failed last is tried last.
    failed: HashMap<String, u64>,
    failures: u64,
}

/// One way to a member.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Route {
    url: String,
    /// Whether the connection logs in as the agent's user.
    as_agent: bool,
}

/// Why one attempt got no answer.
enum Unanswered {
    /// The request had no effect.
    NotSent(String),
    Lost(String),
    /// The agent's own password is wrong, at every member.
    Credentials(String),
}

/// Counts an attempt as failed unless it is disarmed, so that a caller's time-out also moves us to another member.
struct Attempt<'a> {
    members: &'a Members,
    route: Option<&'a Route>,
}

impl MemberClient for Members {
    fn send(&self, request: Request<Bytes>) -> MemberResponse<'_> {
        Box::pin(async move { self.send_to_any(&request).await })
    }
}

impl Members {
    /// A client that sends nothing before [`Members::connect`].
    pub fn new(gossip: Gossip) -> Members {
        Members { gossip, credentials: OnceLock::new(), order: RandomState::new(), links: Mutex::default() }
    }

    /// From now on it logs in with `credentials`, and uses TLS if they have certificates.
    pub fn connect(&self, credentials: Credentials) {
        self.credentials.get_or_init(|| credentials);
    }

    async fn send_to_any(&self, request: &Request<Bytes>) -> Result<Response<Bytes>, ApiError> {
        let credentials =
            self.credentials.get().ok_or_else(|| ApiError::unavailable("this agent has not joined yet"))?;
        let as_agent = !CREDENTIAL_HEADERS.iter().any(|name| request.headers().contains_key(*name));
        let mut errors = Vec::new();
        let mut refusal = None;
        for (member, url) in self.candidates(credentials) {
            let route = Route { url, as_agent };
            let mut result = self.attempt(&member, &route, request).await;
            // The agent's token has expired, or the member has restarted. The next attempt logs in again.
            let is_logged_out = |response: &Response<Bytes>| is_refused_login(response.status());
            if as_agent && credentials.user.is_some() && result.as_ref().is_ok_and(is_logged_out) {
                self.links().channels.remove(&route);
                result = self.attempt(&member, &route, request).await;
            }
            match result {
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    refusal = Some(response)
                }
                Ok(response) => return Ok(response),
                Err(Unanswered::Credentials(why)) => return Err(ApiError::unauthenticated(why)),
                Err(Unanswered::Lost(why)) if request.method() != Method::GET => {
                    let message = format!("the outcome is unknown: {}: {why}", route.url);
                    return Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", message));
                }
                Err(Unanswered::Lost(why) | Unanswered::NotSent(why)) => {
                    errors.push(format!("{}: {why}", route.url))
                }
            }
        }
        refusal.ok_or_else(|| {
            ApiError::unavailable(format_args!("no member is reachable ({})", errors.join("; ")))
        })
    }

    /// Every member's URLs, the most promising first. Dead members come last, because gossip may be wrong about them.
    fn candidates(&self, credentials: &Credentials) -> Vec<(Member, String)> {
        let scheme = if credentials.tls.is_some() { "https:" } else { "http:" };
        let mut candidates = Vec::new();
        for member in &self.gossip.others() {
            let urls = Metadata::client_urls(member).into_iter().filter(|url| url.starts_with(scheme));
            candidates.extend(urls.map(|url| (member.clone(), url)));
        }
        let links = self.links();
        candidates.cold_sort_by_key(|(member, url)| {
            (member.state, links.failed.get(url).copied(), self.order.hash_one(url))
        });
        candidates
    }

    async fn attempt(
        &self,
        member: &Member,
        route: &Route,
        request: &Request<Bytes>,
    ) -> Result<Response<Bytes>, Unanswered> {
        let mut attempt = Attempt { members: self, route: Some(route) };
        let channel = self.channel(route).await?;
        let response = tokio::select! {
            response = exchange(channel, request) => response?,
            () = self.died(member) => return Err(Unanswered::Lost("the member has stopped answering".to_owned())),
        };
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            attempt.route = None;
        }
        Ok(response)
    }

    /// Ends when gossip declares a live member dead. A frozen machine closes no connection, and would hold a blocking query.
    async fn died(&self, member: &Member) {
        let mut changes = self.gossip.changes();
        let is_dead = || self.gossip.other(&member.name).is_some_and(|member| member.state == State::Dead);
        while !(member.state.is_live() && is_dead()) {
            changes.changed().await.expect("our handle keeps the sender");
        }
    }

    async fn channel(&self, route: &Route) -> Result<Channel, Unanswered> {
        if let Some(channel) = self.links().channels.get(route) {
            return Ok(channel.clone());
        }
        let own = self.credentials.get().expect("a request is sent only after the join");
        let user = own.user.clone().filter(|_| route.as_agent);
        let credentials = Arc::new(Credentials { user, ..own.clone() });
        let address = client::authority(&route.url)
            .map_err(|failure| Unanswered::NotSent(failure.what().to_owned()))?;
        let channel = Client::connect_to(address, credentials).await.map_err(|error| match error.cause {
            Cause::Credentials => Unanswered::Credentials(error.detail),
            _ => Unanswered::NotSent(error.detail),
        })?;
        self.links().channels.insert(route.clone(), channel.clone());
        Ok(channel)
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        lock(&self.links)
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(route) = self.route {
            let links = &mut *self.members.links();
            links.failures += 1;
            links.failed.insert(route.url.clone(), links.failures);
            links.channels.remove(route);
        }
    }
}

/// Consul's API answers 403 where the others answer 401.
fn is_refused_login(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Whether the connection closed before it took the request's body, as that of a stopping member may.
fn is_unsent(request: &Request<Bytes>, error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    !request.body().is_empty()
        && causes.any(|cause| cause.downcast_ref().is_some_and(hyper::Error::is_canceled))
}

async fn exchange(mut channel: Channel, request: &Request<Bytes>) -> Result<Response<Bytes>, Unanswered> {
    let ready = std::future::poll_fn(|cx| channel.poll_ready(cx)).await;
    ready.map_err(|error| Unanswered::NotSent(with_sources(&error)))?;
    let response = channel.call(request.clone().map(|body| Body::new(Full::new(body)))).await;
    let response = response.map_err(|error| {
        match client::api::is_connect_error(&error) || is_unsent(request, &error) {
            true => Unanswered::NotSent(with_sources(&error)),
            false => Unanswered::Lost(with_sources(&error)),
        }
    })?;
    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(|status| Unanswered::Lost(status.message().to_owned()))?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
