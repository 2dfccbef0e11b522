//! The reads of `/v1/agent/` and `/v1/status/`.

use std::time::Duration;

use http::StatusCode;
use registry_catalog::{Catalog, Endpoint, Key, Node, NodeKind, Status};
use serde_json::{Map, Value, json};
use service_kit::{ApiError, MemberInfo};

use super::call::{Call, Reply, text};
use super::filter::{Filter, Schema};
use super::records;
use crate::backend::Backend;
use crate::state::catalog::{LIVENESS_CHECK, MEMBERS_SERVICE};
use crate::watchers::Topic;

/// The release of Consul whose status codes and field names this API follows. Clients choose their behaviour by it.
const API_VERSION: &str = "1.20.0";
/// Serf's numbers for a member's state.
const SERF_ALIVE: u8 = 1;
const SERF_FAILED: u8 = 4;
/// Shorter than the second that Kubernetes gives a probe by default.
const HAND_OVER_WAIT: Duration = Duration::from_millis(750);
const HAND_OVER_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) async fn describe_self(call: &Call<'_>) -> Reply {
    let state = match &call.registry.own {
        Some(local) => local.state(),
        None => call.registry.local().await?,
    };
    let node = state.catalog.node(call.registry.node_name());
    let node = node.map_or_else(|| call.registry.node(), |node| Node::clone(node));
    let is_server = !call.registry.is_agent();
    let config = json!({
        "Datacenter": call.names.datacenter,
        "PrimaryDatacenter": call.names.datacenter,
        "NodeName": node.name,
        "NodeID": node.id,
        "Server": is_server,
        "Version": API_VERSION,
        "Revision": concat!("althing-", env!("CARGO_PKG_VERSION")),
    });
    Ok(call.json(&json!({
        "Config": config,
        "DebugConfig": { "DNSDomain": format!("{}.", call.names.domain) },
        "Coord": null,
        "Member": member(call, &state.catalog, &node, ""),
        "Meta": node.meta,
        "Stats": { "consul": { "server": is_server.to_string(), "leader_addr": leader_address(call)? } },
        "xDS": null,
    })))
}

pub(super) async fn members(call: &Call<'_>) -> Reply {
    let state = call.state().await?;
    let is_wan = call.flag("wan")?.unwrap_or(false);
    let suffix = if is_wan { format!(".{}", call.names.datacenter) } else { String::new() };
    let is_listed = |node: &Node| is_of_members(node) || (node.kind == NodeKind::Agent && !is_wan);
    let nodes = state.catalog.nodes().filter(|node| is_listed(node));
    Ok(call.json(&nodes.map(|node| member(call, &state.catalog, node, &suffix)).collect::<Vec<_>>()))
}

pub(super) async fn services(call: &Call<'_>) -> Reply {
    let filter = Filter::of(call, Schema::Service)?;
    let node = call.registry.node_name().to_owned();
    call.list_own(Topic::Instances, move |state, names| {
        let instances = state.catalog.instances_on(&node);
        let registered = instances.filter(|instance| instance.service != MEMBERS_SERVICE);
        let records = registered.map(|instance| records::agent_service(instance, &names.datacenter));
        Ok(by_field("ID", filter.apply(records)).into())
    })
    .await
}

pub(super) async fn service(call: &Call<'_>, id: &str) -> Reply {
    let state = call.own_state().await?;
    let instance = state.catalog.instance(&Key::new(call.registry.node_name(), id));
    Ok(call.json(&records::agent_service(
        instance.ok_or_else(|| ApiError::not_found(format_args!("unknown service ID: {id}")))?,
        &call.names.datacenter,
    )))
}

pub(super) async fn checks(call: &Call<'_>) -> Reply {
    let filter = Filter::of(call, Schema::Check)?;
    let node = call.registry.node_name().to_owned();
    call.list_own(Topic::Checks, move |state, _| {
        let checks = state.catalog.checks_on(&node).filter(|check| check.id != LIVENESS_CHECK);
        let records = checks.map(|check| {
            let mut record = records::check(&state.catalog, check);
            if record["Type"] == "" && state.scripts.contains_key(&check.id) {
                record["Type"] = "script".into();
            }
            record
        });
        Ok(by_field("CheckID", filter.apply(records)).into())
    })
    .await
}

pub(super) async fn health_by_id(call: &Call<'_>, id: &str) -> Reply {
    let state = call.own_state().await?;
    let endpoint = state.catalog.endpoint(&Key::new(call.registry.node_name(), id));
    let Some(endpoint) = endpoint else {
        let record = json!({ "AggregatedStatus": "critical", "Service": null, "Checks": null });
        return no_health(call, &format!("ServiceId {id} not found"), &record);
    };
    health_reply(call, health(endpoint), &aggregated_health(call, &state.catalog, endpoint))
}

pub(super) async fn health_by_name(call: &Call<'_>, name: &str) -> Reply {
    let state = call.own_state().await?;
    let endpoints = state.catalog.service(name).into_iter().flat_map(|service| service.endpoints());
    let local: Vec<_> =
        endpoints.filter(|endpoint| endpoint.node.name == call.registry.node_name()).collect();
    let worst = local.iter().map(|endpoint| health(endpoint)).max();
    let Some(worst) = worst else {
        return no_health(call, &format!("ServiceName {name} Not Found"), &json!([]));
    };
    health_reply(
        call,
        worst,
        &local.iter().map(|endpoint| aggregated_health(call, &state.catalog, endpoint)).collect(),
    )
}

/// Readiness probes take the empty string for an outage, so this waits briefly for a planned hand-over to end.
pub(super) async fn leader(call: &Call<'_>) -> Reply {
    if let Backend::Member(host) = &call.registry.backend {
        let system = host.system()?;
        let is_over = || system.leader().is_some() || system.handle().outage().is_some();
        timing::wait_until(HAND_OVER_WAIT, HAND_OVER_POLL_INTERVAL, is_over).await;
    }
    Ok(call.json(&leader_address(call)?))
}

pub(super) fn peers(call: &Call<'_>) -> Reply {
    let members = match &call.registry.backend {
        Backend::Member(host) => host.members(),
        Backend::Agent { .. } => unreachable!("an agent forwards /v1/status/"),
    };
    Ok(call.json(&members.iter().filter(|member| !member.is_learner()).map(peer_address).collect::<Vec<_>>()))
}

/// The peer address of the leader of `system`, or the empty string if it is not known here.
fn leader_address(call: &Call<'_>) -> Result<String, ApiError> {
    let Backend::Member(host) = &call.registry.backend else { return Ok(String::new()) };
    let leader = host.system()?.leader();
    Ok(host.members().iter().find(|member| Some(member.id.0) == leader).map(peer_address).unwrap_or_default())
}

fn peer_address(member: &MemberInfo) -> String {
    let url = member.peer_urls.first().map_or("", String::as_str);
    url.split_once("://").map_or(url, |(_, address)| address).to_owned()
}

fn member(call: &Call<'_>, catalog: &Catalog, node: &Node, name_suffix: &str) -> Value {
    let liveness = catalog.check(&Key::new(&node.name, LIVENESS_CHECK));
    let has_failed = liveness.is_some_and(|check| check.status == Status::Critical);
    json!({
        "Name": format!("{}{name_suffix}", node.name),
        "Addr": node.address,
        "Port": call.registry.gossip_port(node).unwrap_or(0),
        "Status": if has_failed { SERF_FAILED } else { SERF_ALIVE },
        "Tags": {
            "build": API_VERSION,
            "dc": call.names.datacenter,
            "role": if is_of_members(node) { "consul" } else { "node" },
        },
    })
}

/// Whether Consul would call it a server.
fn is_of_members(node: &Node) -> bool {
    node.kind == NodeKind::Cluster || node.member.is_some()
}

/// The status, and Consul's word for it.
fn health(endpoint: &Endpoint) -> (Status, &'static str) {
    let status = endpoint.status();
    (
        status,
        if endpoint.checks.iter().any(|check| check.is_maintenance()) {
            "maintenance"
        } else {
            status.name()
        },
    )
}

fn aggregated_health(call: &Call<'_>, catalog: &Catalog, endpoint: &Endpoint) -> Value {
    let checks = endpoint.checks.iter().filter(|check| check.id != LIVENESS_CHECK);
    json!({
        "AggregatedStatus": health(endpoint).1,
        "Service": records::agent_service(&endpoint.instance, &call.names.datacenter),
        "Checks": checks.map(|check| records::check(catalog, check)).collect::<Vec<_>>(),
    })
}

/// The HTTP status tells the health, for load balancers.
fn health_reply(call: &Call<'_>, (status, word): (Status, &'static str), record: &Value) -> Reply {
    let code = match status {
        Status::Passing => StatusCode::OK,
        Status::Warning => StatusCode::TOO_MANY_REQUESTS,
        Status::Critical => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response =
        if call.param("format") == Some("text") { text(code, word) } else { call.json(record) };
    *response.status_mut() = code;
    Ok(response)
}

/// Consul answers with JSON even for an unknown instance or service.
fn no_health(call: &Call<'_>, message: &str, record: &Value) -> Reply {
    if call.param("format") == Some("text") {
        return Err(ApiError::not_found(message));
    }
    let mut response = call.json(record);
    *response.status_mut() = StatusCode::NOT_FOUND;
    Ok(response)
}

/// Turns a list of records into a map by one of their fields.
pub(super) fn by_field(field: &str, records: Vec<Value>) -> Map<String, Value> {
    records
        .into_iter()
        .map(|record| (record[field].as_str().unwrap_or_default().to_owned(), record))
        .collect()
}
