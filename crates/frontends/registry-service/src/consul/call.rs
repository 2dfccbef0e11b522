//! One request: its caller, parameters and body, and the consistency and blocking that they ask for.

use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::Revision;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::Value;
use service_kit::{ApiError, Identity, go_duration, json};
use serving::http::{Body, full_body};
use serving::routes::{
    Access, Intercepted, Interceptor, Methods, Operation, Pending, Route, handler, path_parameter,
};
use serving::{Freshness, Interruption, Peer};
use sim_hooks::planted;

use crate::backend::Backend;
use crate::handle::Registry;
use crate::local::sync;
use crate::local_callers;
use crate::names::Names;
use crate::rejection::{rejected, with_consuls_status};
use crate::renderings::{Query, Render, Rendering};
use crate::rights::{Caller, Rights};
use crate::state::State;
use crate::stats::InFlight;
use crate::waits::{self, FRESH};
use crate::watchers::Topic;

/// Consul's limit on a KV value and on a transaction. It applies to every request here.
pub(super) const BODY_BYTES_MAX: usize = 512 << 10;
/// How long the rest of a body that is too large is read and discarded.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Names the agent that forwarded a request.
pub(super) const NODE_HEADER: &str = "x-althing-node";
const WAIT_DEFAULT: Duration = Duration::from_secs(5 * 60);
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);
/// Up to this part of the wait is added at random, so that clients do not return together.
const WAIT_JITTER: f64 = 1.0 / 16.0;
/// These say who asks, and when to answer. Any other parameter may change what the answer holds.
const UNRENDERED_PARAMS: [&str; 6] = ["token", "index", "wait", "stale", "max_stale", "consistent"];

pub(crate) type Reply = Result<Response<Body>, ApiError>;

pub(crate) struct Call<'r> {
    pub registry: &'r Registry,
    pub rights: Rights,
    pub body: Bytes,
    pub names: Arc<Names>,
    head: Request<()>,
    /// Percent-decoded.
    path: String,
    query: Vec<(String, String)>,
}

/// A route for any user, whose token may also be in the query. `render` formats the errors of `answer`.
pub(crate) fn call_route<C: Caller>(
    registry: &Arc<Registry>,
    (methods, path): (Methods, &str),
    operation: Option<Operation>,
    render: fn(ApiError) -> Response<Body>,
    answer: impl for<'c> Fn(&'c Call<'c>) -> Pending<'c, Reply> + Copy + Send + Sync + 'static,
) -> Route<C> {
    let needs_system = methods != Methods::Fallback;
    let is_consuls = path.starts_with("/v1");
    let serve = move |registry: Arc<Registry>, caller: C, request| async move {
        let reply = async {
            let call = Call::read(&registry, caller.identity(), request).await?;
            if needs_system && let Backend::Member(host) = &registry.backend {
                host.provide_system(call.head.headers()).await?;
            }
            answer(&call).await
        };
        let adjust = |error| if is_consuls { with_consuls_status(error) } else { error };
        Ok(reply.await.map_err(adjust).unwrap_or_else(render))
    };
    let scope = match path.split('/').nth(2) {
        Some("kv" | "txn") => "consul-kv",
        Some("session") => "sessions",
        _ => "services",
    };
    Route::new(methods, path, Access::UserOrAnonymous(scope), operation, handler(registry, serve))
        .intercepted(Arc::new(BeforeLogin { render }))
}

struct BeforeLogin {
    render: fn(ApiError) -> Response<Body>,
}

impl Interceptor for BeforeLogin {
    fn intercept(&self, mut request: Request<Body>) -> Pending<'_, Intercepted> {
        Box::pin(std::future::ready(match prepare(&mut request) {
            Ok(()) => Intercepted::Continue(request),
            Err(error) => Intercepted::Answered((self.render)(error)),
        }))
    }
}

/// Refuses a malformed path, and puts `?token` where the login looks first.
fn prepare(request: &mut Request<Body>) -> Result<(), ApiError> {
    decode(request.uri().path())?;
    if let Some(token) = json::query(request, "token").filter(|token| !token.is_empty()) {
        let token = HeaderValue::from_str(&token).map_err(|_| ApiError::invalid("token: is malformed"))?;
        request.headers_mut().insert("token", token);
    }
    Ok(())
}

fn decode(path: &str) -> Result<String, ApiError> {
    let decoded = percent_decode_str(path).decode_utf8();
    Ok(decoded.map_err(|_| ApiError::invalid("the path is not UTF-8"))?.into_owned())
}

impl<'r> Call<'r> {
    async fn read(
        registry: &'r Registry,
        identity: Option<Identity>,
        request: Request<Body>,
    ) -> Result<Call<'r>, ApiError> {
        let (head, body) = request.into_parts();
        let head = Request::from_parts(head, ());
        let path = decode(head.uri().path())?;
        let query =
            form_urlencoded::parse(head.uri().query().unwrap_or_default().as_bytes()).into_owned().collect();
        let body = read_body(head.headers(), body).await?;
        let rights = match (identity, &registry.backend, &registry.own) {
            (Some(identity), ..) => Rights::Of(Box::new(identity)),
            // Reads of the catalog need no right, and so no member.
            (None, Backend::Agent { client, has_login }, Some(local)) if head.method() != Method::GET => {
                let credentials = local_callers::credentials(&head, *has_login)?;
                let verdict = local_callers::policy(&**client, credentials.clone()).await;
                let is_authentication_on = registry.names().is_authentication_on;
                let last_known =
                    local.callers.or_last_known(&credentials, verdict.clone(), is_authentication_on);
                Rights::AtAgent(if path.starts_with("/v1/agent/") { last_known } else { verdict })
            }
            (None, ..) => Rights::AtAgent(Ok(Some(Arc::default()))),
        };
        Ok(Call { registry, rights, body, names: registry.names(), head, path, query })
    }

    /// The percent-decoded `{*argument}` of the route's path, or nothing.
    pub(super) fn argument(&self) -> Result<String, ApiError> {
        decode(path_parameter(&self.head, "argument"))
    }

    pub fn method(&self) -> &Method {
        self.head.method()
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn source(&self) -> Option<IpAddr> {
        self.head.extensions().get::<Peer>().map(|peer| peer.address.ip())
    }

    /// The node of the agent that the client spoke to.
    pub(super) fn client_node(&self) -> &str {
        planted!(SessionOutlivesMember => if self.registry.own.is_some() { return crate::backend::CLUSTER_NODE });
        let forwarded =
            self.head.headers().get(NODE_HEADER).and_then(|name| str::from_utf8(name.as_bytes()).ok());
        forwarded.unwrap_or(self.registry.node_name())
    }

    pub(super) fn params(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    pub fn param(&self, name: &'static str) -> Option<&str> {
        self.params(name).next()
    }

    /// Whether a parameter is present, with whatever value.
    pub(super) fn has(&self, name: &'static str) -> bool {
        self.param(name).is_some()
    }

    /// A boolean parameter. One without a value is true.
    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, ApiError> {
        match self.param(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("" | "1" | "t" | "true") => Ok(Some(true)),
            Some("0" | "f" | "false") => Ok(Some(false)),
            Some(other) => Err(ApiError::invalid(format_args!(
                "Invalid value for {}{name}: {other:?} is not true or false",
                if name == "enable" { "" } else { "?" }
            ))),
        }
    }

    pub fn number<T: FromStr>(&self, name: &'static str) -> Result<Option<T>, ApiError> {
        let parse = |text: &str| {
            text.parse().map_err(|_| {
                ApiError::invalid(format_args!("Invalid {name}: {text:?} is not a valid number"))
            })
        };
        self.param(name).map(parse).transpose()
    }

    /// Refuses another datacenter, and the scopes that only Consul has.
    pub(super) fn check_tenancy(&self) -> Result<(), ApiError> {
        self.check_datacenter(self.param("dc").unwrap_or_default())?;
        for name in ["ns", "partition", "peer", "sameness-group"] {
            if self.param(name).is_some_and(|value| !matches!(value, "" | "default")) {
                return Err(unsupported(format_args!("the parameter {name:?}")));
            }
        }
        Ok(())
    }

    pub(super) fn check_datacenter(&self, name: &str) -> Result<(), ApiError> {
        let own = &self.names.datacenter;
        if name.is_empty() || name.eq_ignore_ascii_case(own) {
            return Ok(());
        }
        Err(rejected(format_args!("No path to datacenter {name:?}: the only one is {own:?}")))
    }

    /// Registers the members' node at its first use. An agent that has just started gets a moment to reach the catalog.
    pub async fn ensure_own_node(&self) -> Result<(), ApiError> {
        if let Some(local) = &self.registry.own {
            sync::wait(local, 1).await;
            return Ok(());
        }
        match self.registry.local().await?.catalog.node(self.registry.node_name()) {
            Some(_) => Ok(()),
            None => self.registry.register_shared_node().await,
        }
    }

    /// The rows to answer from. A member's are linearizable unless `?stale`; an agent's are local unless `?consistent`.
    pub async fn state(&self) -> Result<Arc<State>, ApiError> {
        let is_too_stale = self.duration("max_stale", "max_stale value")?.is_some_and(|limit| {
            let is_within = self.registry.is_agent() && self.registry.staleness() <= limit;
            !(limit.is_zero() || self.registry.knows_leader() || is_within)
        });
        match (self.has("stale"), self.has("consistent")) {
            (true, true) => {
                Err(ApiError::invalid("Cannot specify ?stale with ?consistent, conflicting semantics."))
            }
            // A lock's holder asks so as soon as its member is back, and gives the lock up if it gets 503.
            (false, true) => {
                self.registry.wait_for_system().await?;
                self.registry.latest().await
            }
            _ if is_too_stale => self.registry.latest().await,
            (is_stale, false) if is_stale || self.registry.is_agent() => self.registry.local().await,
            _ => self.registry.latest().await,
        }
    }

    /// The rows to answer questions about this process's node from.
    pub(super) async fn own_state(&self) -> Result<Arc<State>, ApiError> {
        match &self.registry.own {
            Some(local) => Ok(local.state()),
            None => self.state().await,
        }
    }

    /// The request waits on purpose.
    pub(crate) fn note_blocking(&self) {
        serving::routes::Recording::of(&self.head).note_blocking();
    }

    /// A blocking query: waits until the topic's index exceeds `?index`, or for `?wait`. Returns the rows and their index.
    pub(super) async fn block(&self, topic: Topic) -> Result<(Arc<State>, Revision), ApiError> {
        let seen = if self.param("index") == Some("") { None } else { self.number::<u64>("index")? };
        let seen = seen.map_or(0, |seen| Revision::try_from(seen).unwrap_or(Revision::MAX));
        let wait = self.wait()?;
        let interrupted = self.registry.interrupted(freshness(self.has("stale")));
        let mut state = self.state().await?;
        let mut index = topic.index(&state);
        if seen > 0 && !self.registry.is_outdated(seen, index) {
            // A waiting query must not keep old rows in memory.
            drop(state);
            self.note_blocking();
            let _waiting = InFlight::new(&self.registry.stats.blocking_queries);
            state = tokio::select! {
                changed = self.registry.wait_for_change(&topic, seen) => changed,
                () = tokio::time::sleep(wait) => self.state().await?,
                interruption = interrupted => match (interruption, self.registry.loaded()) {
                    // As if its time had run out. After an error, Consul's Go lock would give up a lock that it still holds.
                    (Interruption::Stopping, Some(state)) => state,
                    _ => return Err(waits::refusal(self.registry, interruption)),
                },
            };
            index = topic.index(&state);
            self.rights.confirm().await;
        }
        Ok((state, index.max(1)))
    }

    /// A blocking query for records that every user may read. `records` may depend only on the request and the rows of `topic`.
    pub(super) async fn list(
        &self,
        topic: Topic,
        records: impl FnOnce(&State, &Names) -> Result<Value, ApiError> + Send + 'static,
    ) -> Reply {
        let (state, _) = self.block(topic.clone()).await?;
        let rendering = self.registry.render(state, topic, self.as_query(), self.as_json(records)).await?;
        Ok(self.indexed(rendering.index.max(1), rendering.into_json_response()))
    }

    /// The same for this process's node, without blocking. An agent's own rows are few, and their indexes do not cover its scripts.
    pub(super) async fn list_own(
        &self,
        topic: Topic,
        records: impl FnOnce(&State, &Names) -> Result<Value, ApiError> + Send + 'static,
    ) -> Reply {
        let state = self.own_state().await?;
        if self.registry.own.is_some() {
            return Ok(self.json(&records(&state, &self.names)?));
        }
        Ok(self
            .registry
            .render(state, topic, self.as_query(), self.as_json(records))
            .await?
            .into_json_response())
    }

    /// What it has in common with all requests that get the same answer, if rights hide nothing of that.
    pub fn as_query(&self) -> Query {
        let params: Vec<_> =
            self.query.iter().filter(|(name, _)| !UNRENDERED_PARAMS.contains(&name.as_str())).collect();
        Query { text: format!("{:?}", (&self.path, params, &self.names.datacenter)), rights: None }
    }

    fn as_json(
        &self,
        records: impl FnOnce(&State, &Names) -> Result<Value, ApiError> + Send + 'static,
    ) -> Render {
        let names = self.names.clone();
        let is_pretty = self.has("pretty");
        Box::new(move |state| Ok(to_json(&records(state, &names)?, is_pretty)))
    }

    pub(super) fn json(&self, value: &impl Serialize) -> Response<Body> {
        with_body(StatusCode::OK, "application/json", to_json(value, self.has("pretty")))
    }

    /// Adds the headers of a blocking query.
    pub(super) fn indexed(&self, index: Revision, mut response: Response<Body>) -> Response<Body> {
        let knows_leader = if self.registry.knows_leader() { "true" } else { "false" };
        let headers = response.headers_mut();
        headers.insert("x-consul-index", index.into());
        headers.insert("x-consul-knownleader", HeaderValue::from_static(knows_leader));
        headers.insert("x-consul-lastcontact", (self.registry.staleness().as_millis() as u64).into());
        response
    }

    fn duration(&self, name: &'static str, label: &str) -> Result<Option<Duration>, ApiError> {
        let invalid = |text| {
            ApiError::invalid(format_args!("Invalid {label} {text:?}: expected a duration such as 30s"))
        };
        self.param(name)
            .filter(|text| !text.is_empty())
            .map(|text| go_duration(text).ok_or_else(|| invalid(text)))
            .transpose()
    }

    fn wait(&self) -> Result<Duration, ApiError> {
        let wait = self.duration("wait", "wait time")?.unwrap_or_default();
        let wait = if wait.is_zero() { WAIT_DEFAULT } else { wait.min(WAIT_MAX) };
        Ok(wait.mul_f64(1.0 + WAIT_JITTER * rand::random::<f64>()))
    }
}

/// What a blocking query promises, with or without `?stale`.
pub(super) fn freshness(is_stale: bool) -> Freshness<'static> {
    if is_stale { Freshness::StaleAllowed } else { FRESH }
}

/// Terraform splits its state when it reads "too large".
pub(super) async fn read_body(headers: &HeaderMap, mut body: Body) -> Result<Bytes, ApiError> {
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    let announced = length.unwrap_or_else(|| hyper::body::Body::size_hint(&body).lower());
    let size = if announced > BODY_BYTES_MAX as u64 {
        // A client that is still sending would see a reset connection instead of the answer.
        tokio::time::timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = body.frame().await {} })
            .await
            .ok();
        format!("({announced} bytes)")
    } else {
        match json::read_bytes(body, BODY_BYTES_MAX).await {
            Err(error) if error.status == StatusCode::PAYLOAD_TOO_LARGE => String::new(),
            result => return result,
        }
    };
    let message = format!("Request body{size} too large, max size: {BODY_BYTES_MAX} bytes");
    Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message))
}

pub(super) fn unsupported(what: impl Display) -> ApiError {
    let message = format!("{what} is part of Consul, and Althing does not implement it");
    ApiError::new(StatusCode::NOT_IMPLEMENTED, "not_implemented", message)
}

pub(super) fn empty() -> Response<Body> {
    Response::new(full_body(""))
}

pub(super) fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    with_body(status, "text/plain; charset=utf-8", body)
}

/// Bodies may hold users' text, which a browser must not take for a page of this origin.
pub(super) fn with_body(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Body> {
    with_counted_body(status, content_type, budget::memory::counted(body.into()))
}

pub(super) fn to_json(value: &impl Serialize, is_pretty: bool) -> Vec<u8> {
    let body = if is_pretty { serde_json::to_vec_pretty(value) } else { serde_json::to_vec(value) };
    body.expect("responses have only string keys")
}

impl Rendering {
    /// The memory of the body is counted once, for all responses that share it.
    pub fn into_json_response(self) -> Response<Body> {
        with_counted_body(StatusCode::OK, "application/json", self.body)
    }
}

fn with_counted_body(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Body> {
    let mut response = Response::new(full_body(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
