//! Maps Consul's paths to handlers, and errors to plain text.

use std::future::ready;
use std::sync::Arc;

use http::{Method, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use registry_catalog::Status;
use service_kit::ApiError;
use serving::http::Body;
use serving::routes::{Access, Methods, Pending, Route, handler};

use self::Argument::{Absent, Optional, Required};
use super::call::{Call, Reply, call_route, text, unsupported};
use super::forward::forward;
use super::{agent, agent_info, catalog, entries, errors, health, sessions, txn};
use crate::backend::Backend;
use crate::handle::Registry;
use crate::rights::Caller;
use crate::state::State;

pub(super) const BASE_PATH: &str = "/v1/";

/// What an agent passes on to a member, because it keeps only the catalog.
const FORWARDED: [&str; 4] = ["kv/", "txn", "session/", "status/"];

/// What Consul has and Althing does not. docs/migrating/consul.md lists the same.
pub(super) const UNSUPPORTED: [&str; 26] = [
    "acl",
    "agent/connect",
    "agent/host",
    "agent/join",
    "agent/leave",
    "agent/metrics",
    "agent/monitor",
    "agent/reload",
    "agent/token",
    "agent/version",
    "catalog/connect",
    "catalog/gateway-services",
    "config",
    "connect",
    "coordinate",
    "discovery-chain",
    "event",
    "exported-services",
    "health/connect",
    "health/ingress",
    "internal",
    "operator",
    "peering",
    "peerings",
    "query",
    "snapshot",
];

/// Every endpoint but `kv`.
#[rustfmt::skip]
static ENDPOINTS: [Endpoint; 39] = [
    put("txn", Absent, |call, _| Box::pin(txn::run(call))),
    get("status/leader", Absent, |call, _| Box::pin(agent_info::leader(call))),
    get("status/peers", Absent, |call, _| Box::pin(ready(agent_info::peers(call)))),
    get("agent/self", Absent, |call, _| Box::pin(agent_info::describe_self(call))),
    get("agent/members", Absent, |call, _| Box::pin(agent_info::members(call))),
    get("agent/services", Absent, |call, _| Box::pin(agent_info::services(call))),
    get("agent/checks", Absent, |call, _| Box::pin(agent_info::checks(call))),
    get("agent/health/service/id", Optional, |call, id| Box::pin(agent_info::health_by_id(call, id))),
    get("agent/health/service/name", Optional, |call, name| Box::pin(agent_info::health_by_name(call, name))),
    put("agent/maintenance", Absent, |call, _| Box::pin(agent::set_maintenance(call, None))),
    put("agent/force-leave", Required, |call, node| Box::pin(agent::force_leave(call, node))),
    put("agent/service/register", Absent, |call, _| in_turn(call, Box::pin(agent::register(call)))),
    put("agent/service/deregister", Required, |call, id| Box::pin(agent::deregister(call, id))),
    put("agent/service/maintenance", Required, |call, id| Box::pin(agent::set_maintenance(call, Some(id)))),
    get("agent/service", Required, |call, id| Box::pin(agent_info::service(call, id))),
    put("agent/check/register", Absent, |call, _| in_turn(call, Box::pin(agent::register_check(call)))),
    put("agent/check/deregister", Required, |call, id| Box::pin(agent::deregister_check(call, id))),
    put("agent/check/pass", Required, |call, id| Box::pin(agent::report(call, id, Status::Passing))),
    put("agent/check/warn", Required, |call, id| Box::pin(agent::report(call, id, Status::Warning))),
    put("agent/check/fail", Required, |call, id| Box::pin(agent::report(call, id, Status::Critical))),
    put("agent/check/update", Required, |call, id| Box::pin(agent::update_check(call, id))),
    put("catalog/register", Absent, |call, _| in_turn(call, Box::pin(catalog::register(call)))),
    put("catalog/deregister", Absent, |call, _| Box::pin(catalog::deregister(call))),
    get("catalog/datacenters", Absent, |call, _| Box::pin(ready(Ok(call.json(&[&call.names.datacenter]))))),
    get("catalog/nodes", Absent, |call, _| Box::pin(catalog::nodes(call))),
    get("catalog/services", Absent, |call, _| Box::pin(catalog::services(call))),
    get("catalog/service", Required, |call, name| Box::pin(catalog::service(call, name))),
    get("catalog/node", Required, |call, name| Box::pin(catalog::node(call, name, catalog::Layout::Map))),
    get("catalog/node-services", Required, |call, name| Box::pin(catalog::node(call, name, catalog::Layout::List))),
    get("health/service", Required, |call, name| Box::pin(health::service(call, name))),
    get("health/checks", Required, |call, name| Box::pin(health::service_checks(call, name))),
    get("health/node", Required, |call, name| Box::pin(health::node_checks(call, name))),
    get("health/state", Required, |call, name| Box::pin(health::checks_in_state(call, name))),
    put("session/create", Absent, |call, _| Box::pin(sessions::create(call))),
    put("session/destroy", Required, |call, id| Box::pin(sessions::destroy(call, id))),
    put("session/renew", Required, |call, id| Box::pin(sessions::renew(call, id))),
    get("session/info", Required, |call, id| Box::pin(sessions::info(call, id))),
    get("session/node", Required, |call, name| Box::pin(sessions::list(call, Some(name)))),
    get("session/list", Absent, |call, _| Box::pin(sessions::list(call, None))),
];

/// The shared node has no files to read again.
static RELOAD: Endpoint = put("agent/reload", Absent, |call, _| Box::pin(agent::reload(call)));

struct Endpoint {
    method: Method,
    /// Below [`BASE_PATH`].
    path: &'static str,
    argument: Argument,
    answer: Answer,
}

/// The name or id that follows an endpoint's path and a slash. It may contain slashes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Argument {
    Absent,
    Optional,
    Required,
}

type Answer = for<'c> fn(&'c Call<'c>, &'c str) -> Pending<'c, Reply>;

const fn get(path: &'static str, argument: Argument, answer: Answer) -> Endpoint {
    Endpoint { method: Method::GET, path, argument, answer }
}

const fn put(path: &'static str, argument: Argument, answer: Answer) -> Endpoint {
    Endpoint { method: Method::PUT, path, argument, answer }
}

/// Each route takes every method and checks it itself, so that `GET agent/service/register` is a wrong method and not an id.
pub(crate) fn routes<C: Caller>(registry: &Arc<Registry>) -> Vec<Route<C>> {
    let mut routes = Vec::new();
    for endpoint in ENDPOINTS.iter().chain(registry.own.is_some().then_some(&RELOAD)) {
        let suffixes: &[&str] = match endpoint.argument {
            Absent => &["", "/"],
            Optional => &["/", "/{*argument}"],
            Required => &["", "/", "/{*argument}"],
        };
        for suffix in suffixes {
            let path = format!("{BASE_PATH}{}{suffix}", endpoint.path);
            routes.push(call_route(registry, (Methods::Any, &path), None, plain_error, move |call| {
                Box::pin(endpoint.serve(call))
            }));
        }
    }
    for path in ["/v1/kv", "/v1/kv/", "/v1/kv/{*argument}"] {
        routes.push(call_route(registry, (Methods::Any, path), None, plain_error, |call| Box::pin(kv(call))));
    }
    routes.push(
        call_route(registry, (Methods::Fallback, BASE_PATH), None, plain_error, |call| {
            Box::pin(ready(call.check_tenancy().and(Err(no_route(call)))))
        })
        .rewriting(usual_spelling),
    );
    if let Backend::Agent { client, has_login, .. } = &registry.backend {
        for base in FORWARDED.map(|base| format!("{BASE_PATH}{base}")) {
            routes.retain(|route| !route.path.starts_with(&base));
            let pass_on = handler(
                &(registry.clone(), client.clone(), *has_login),
                |(registry, client, has_login), _, request| async move {
                    Ok(forward(&registry, &*client, has_login, request).await.unwrap_or_else(plain_error))
                },
            );
            routes.push(Route::fallback(&base, Access::User, pass_on));
        }
    }
    for base in UNSUPPORTED.map(|base| format!("{BASE_PATH}{base}")) {
        if routes.iter().any(|route| *route.path == *base) {
            continue;
        }
        let refuse = handler(&base, |base, _, _| ready(Ok(plain_error(unsupported(base)))));
        routes.push(Route::fallback(&base, Access::Public, refuse));
    }
    routes.into_iter().map(|route| route.refusing_with(|_, error| plain_error(error))).collect()
}

/// Consul decodes a path before it routes. An agent endpoint without an argument ignores what follows two slashes.
fn usual_spelling(path: &str) -> Option<String> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-');
    if !path.contains('%') && !path.contains("//") {
        return None;
    }
    let path = percent_encode(&percent_decode_str(path).collect::<Vec<_>>(), ESCAPED).to_string();
    let start = path.split("//").next()?;
    let is_whole = start.strip_prefix("agent/").is_some_and(|name| !name.contains('/'))
        && ENDPOINTS.iter().any(|endpoint| endpoint.path == start && endpoint.argument == Absent);
    Some(if is_whole { start.to_owned() } else { path })
}

impl Endpoint {
    async fn serve(&self, call: &Call<'_>) -> Reply {
        if !matches!(self.path.split('/').next(), Some("txn" | "status")) {
            call.ensure_own_node().await?;
        }
        call.check_tenancy()?;
        let argument = call.argument()?;
        if self.argument == Required && argument.is_empty() {
            return Err(errors::missing_argument(self.path));
        }
        if call.method() != self.method {
            return Err(wrong_method(call, self.method.as_str()));
        }
        (self.answer)(call, &argument).await.map_err(|error| errors::in_consuls_words(self.path, error))
    }
}

async fn kv(call: &Call<'_>) -> Reply {
    call.check_tenancy()?;
    let key = entries::key_of_path(call, call.argument()?).await?;
    match call.method().as_str() {
        "GET" => entries::get(call, &key).await,
        "PUT" if is_about_a_lock(call, &key) => entries::put(call, &key).await,
        "PUT" => in_turn(call, Box::pin(entries::put(call, &key))).await,
        "DELETE" => entries::delete(call, &key).await,
        _ => Err(wrong_method(call, "GET, PUT or DELETE")),
    }
}

fn is_about_a_lock(call: &Call<'_>, key: &str) -> bool {
    let is_held = |state: Arc<State>| state.entries.get(key).is_some_and(|entry| entry.session.is_some());
    call.has("release") || call.registry.loaded().is_some_and(is_held)
}

/// For new work, which waits while the threads are saturated, so that checks and sessions are still renewed.
fn in_turn<'c>(call: &'c Call<'c>, work: Pending<'c, Reply>) -> Pending<'c, Reply> {
    Box::pin(async move {
        let ticket = call.registry.intake.enter().await;
        ticket.finish(work.await)
    })
}

fn plain_error(error: ApiError) -> Response<Body> {
    // Consul's clients read 401 as "ACLs are disabled".
    let status = if error.status == StatusCode::UNAUTHORIZED { StatusCode::FORBIDDEN } else { error.status };
    text(status, error.message)
}

fn wrong_method(call: &Call<'_>, allowed: &str) -> ApiError {
    let message = format!("method {} not allowed: use {allowed}", call.method());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message)
}

fn no_route(call: &Call<'_>) -> ApiError {
    ApiError::not_found(format_args!("there is no route {:?}", call.path()))
}
