//! `/althing/v1/registry/`: for `althing service`, for Prometheus and for agents.

use std::sync::Arc;

use futures_util::FutureExt;
use http::{Method, StatusCode};
use registry_catalog::{Catalog, Endpoint, Key, NodeKind, Status};
use serde_json::{Value, json};
use service_kit::{ApiError, Store, json};
use serving::routes::{Methods, Pending, Route};

use crate::backend::{self, Backend};
use crate::consul::{self, Call, InstanceId, Reply, call_route};
use crate::handle::Registry;
use crate::renderings::{Render, json_line};
use crate::rights::Caller;
use crate::state::{CATALOG_VERSION, WriteSet, catalog};
use crate::waits::{self, FRESH};
use crate::watchers::Topic;
use crate::{feed, http_sd, local_callers, openapi};

type Answer = for<'c> fn(&'c Call<'c>) -> Pending<'c, Reply>;

pub(crate) fn routes<C: Caller>(registry: &Arc<Registry>) -> Vec<Route<C>> {
    let route = |methods, name: &str, operation, answer: Answer| {
        let path = format!("{}{name}", feed::BASE_PATH);
        call_route(registry, (methods, &path), operation, ApiError::into_response, answer)
    };
    let one =
        |method, name, operation, answer: Answer| route(Methods::One(method), name, Some(operation), answer);
    let mut routes = vec![
        one(Method::GET, "instances", openapi::list_instances(), |call| Box::pin(instances(call))),
        one(Method::POST, "instances", openapi::register_instance(), |call| Box::pin(register(call))),
        one(Method::DELETE, "instances", openapi::deregister_instance(), |call| Box::pin(deregister(call))),
        one(Method::GET, "prometheus", openapi::list_prometheus_targets(), |call| Box::pin(targets(call))),
        route(Methods::Any, "instances", None, |call| Box::pin(async { Err(wrong_method(call)) })),
        route(Methods::Any, "prometheus", None, |call| Box::pin(async { Err(wrong_method(call)) })),
        route(Methods::Fallback, "", None, |call| Box::pin(async { Err(no_route(call)) })),
    ];
    if registry.own.is_none() {
        routes.extend([
            one(Method::GET, "rows", openapi::follow_catalog(), |call| Box::pin(rows(call))),
            one(Method::GET, "rights", openapi::caller_rights(), |call| Box::pin(rights(call))),
            one(Method::GET, "version", openapi::catalog_version(), |call| Box::pin(version(call))),
            one(Method::GET, "ping", openapi::ping(), |call| Box::pin(ping(call))),
            one(Method::POST, "commit", openapi::commit_catalog(), |call| Box::pin(commit(call))),
        ]);
    }
    routes
}

async fn instances(call: &Call<'_>) -> Reply {
    let state = call.state().await?;
    let service = call.param("service").map(str::to_owned);
    let mut query = call.as_query();
    // The answer names the revision, which also moves without the topic's index.
    query.text += &state.revision().to_string();
    let render: Render = Box::new(move |state| Ok(json_line(&list(&state.catalog, service.as_deref()))));
    Ok(call.registry.render(state, topic_of(call), query, render).await?.into_json_response())
}

async fn register(call: &Call<'_>) -> Reply {
    call.ensure_own_node().await?;
    let id = if call.param("derive-id").is_some() { InstanceId::Derived } else { InstanceId::AsDefined };
    let (id, replaced) = consul::register_service(call, true, id).await?;
    let mut answer = json!({ "node": call.registry.node_name(), "id": id });
    if let Some(address) = replaced {
        answer["replaced"] = address.into();
    }
    Ok(json::ok(&answer))
}

async fn targets(call: &Call<'_>) -> Reply {
    let state = call.registry.local().await?;
    let [service, tag] = ["service", "tag"].map(|name| call.param(name).map(str::to_owned));
    let render: Render = Box::new(move |state| {
        Ok(json_line(&http_sd::target_groups(&state.catalog, service.as_deref(), tag.as_deref())))
    });
    Ok(call.registry.render(state, topic_of(call), call.as_query(), render).await?.into_json_response())
}

/// The service that a listing names, or else the whole catalog.
fn topic_of(call: &Call<'_>) -> Topic {
    call.param("service").map_or(Topic::Checks, |name| Topic::Service(name.to_ascii_lowercase()))
}

async fn rows(call: &Call<'_>) -> Reply {
    let (system, after) = (system(call)?, call.number("after")?);
    let runs_checks = call.rights.write_catalog().is_ok();
    call.note_blocking();
    tokio::select! {
        page = feed::page(call.registry, &system, after, runs_checks) => {
            if runs_checks {
                call.rights.write_catalog()?;
            }
            Ok(page?.into_json_response())
        }
        interruption = call.registry.interrupted(FRESH) => Err(waits::refusal(call.registry, interruption)),
    }
}

/// Answers without a read, so it wakes no idle group and does not wait for an election.
async fn ping(call: &Call<'_>) -> Reply {
    match tokio::task::unconstrained(call.registry.interrupted(FRESH)).now_or_never() {
        Some(interruption) => Err(waits::refusal(call.registry, interruption)),
        None => Ok(json::ok(&true)),
    }
}

async fn rights(call: &Call<'_>) -> Reply {
    Ok(json::ok(&call.rights.policy()?.as_deref().map(local_callers::encode)))
}

async fn version(call: &Call<'_>) -> Reply {
    Ok(json::ok(&backend::version(&system(call)?, &[CATALOG_VERSION]).await?))
}

fn system(call: &Call<'_>) -> Result<Store, ApiError> {
    let Backend::Member(host) = &call.registry.backend else { return Err(no_route(call)) };
    host.system()
}

fn wrong_method(call: &Call<'_>) -> ApiError {
    let message = format!("{} is not allowed here", call.method());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message)
}

fn no_route(call: &Call<'_>) -> ApiError {
    ApiError::not_found(format_args!("there is no route {} {}", call.method(), call.path()))
}

fn list(catalog: &Catalog, service: Option<&str>) -> Value {
    let services =
        catalog.services().filter(|(name, _)| service.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name)));
    let instances: Vec<Value> =
        services.flat_map(|(_, service)| service.endpoints()).map(|found| describe(found)).collect();
    json!({ "revision": catalog.revision(), "instances": instances })
}

fn describe(endpoint: &Endpoint) -> Value {
    let instance = &endpoint.instance;
    let checks: Vec<Value> = endpoint
        .checks
        .iter()
        .map(|check| json!({ "id": check.id, "status": check.status, "output": check.output }))
        .collect();
    json!({
        "service": instance.service,
        "id": instance.id,
        "node": instance.node,
        "address": endpoint.host(),
        "port": instance.port,
        "tags": instance.tags,
        "meta": instance.meta,
        "zone": endpoint.zone(),
        "weight": endpoint.weight(),
        "status": endpoint.status(),
        "draining": endpoint.is_draining(),
        "checks": checks,
    })
}

async fn deregister(call: &Call<'_>) -> Reply {
    let id =
        call.param("id").filter(|id| !id.is_empty()).ok_or_else(|| ApiError::invalid("id: is required"))?;
    let key = Key::new(call.param("node").unwrap_or(call.registry.node_name()), id);
    let existed = call
        .registry
        .update_node(&key.node, |txn| {
            call.rights.write_instance(&txn.state().catalog, &key)?;
            if key.node != call.registry.node_name() {
                check_not_restored(&txn.state().catalog, &key)?;
            }
            Ok(catalog::deregister_instance(txn, &key))
        })
        .await?;
    if !existed {
        return Err(ApiError::not_found(format_args!("there is no instance {id:?} on node {:?}", key.node)));
    }
    Ok(json::ok(&key))
}

/// A live agent puts its instances back into the catalog, so their removal elsewhere would not last.
fn check_not_restored(known: &Catalog, key: &Key) -> Result<(), ApiError> {
    let has_agent = known.node(&key.node).is_some_and(|node| node.kind == NodeKind::Agent);
    let liveness = known.check(&Key::new(&key.node, catalog::LIVENESS_CHECK));
    let is_alive = liveness.is_some_and(|check| check.status == Status::Passing);
    if has_agent && is_alive && known.instance(key).is_some() {
        return Err(ApiError::conflict(format_args!(
            "the agent of node {:?} would register {:?} again: deregister it at that agent",
            key.node, key.id
        )));
    }
    Ok(())
}

async fn commit(call: &Call<'_>) -> Reply {
    call.rights.write_catalog()?;
    let writes: WriteSet = serde_json::from_slice(&call.body).map_err(ApiError::invalid)?;
    if !writes.is_within_catalog() {
        return Err(ApiError::denied("an agent may write only the catalog"));
    }
    Ok(json::ok(&call.registry.backend.commit(writes).await?))
}
