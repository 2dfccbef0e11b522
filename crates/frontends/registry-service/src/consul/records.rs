//! The JSON forms in which Consul's API returns nodes, instances, checks, keys and sessions.

use etcd_machine::Revision;
use registry_catalog::{Catalog, Check, CheckKind, Endpoint, Instance, Key, Node, Stored};
use serde_json::{Map, Value, json};

use crate::state::{Entry, Session};

pub(super) fn node(node: &Stored<Node>, datacenter: &str) -> Value {
    let record = json!({
        "ID": node.id,
        "Node": node.name,
        "Address": node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": node.tagged_addresses,
        "Meta": node.meta,
    });
    with_indexes(record, node)
}

/// An instance as `/v1/agent/` returns it.
pub(super) fn agent_service(instance: &Instance, datacenter: &str) -> Value {
    let mut record = instance_fields(instance);
    record["Datacenter"] = datacenter.into();
    record
}

/// An instance within a record of the catalog.
pub(super) fn node_service(instance: &Stored<Instance>) -> Value {
    with_indexes(instance_fields(instance), instance)
}

/// An element of `/v1/catalog/service/NAME`.
pub(super) fn catalog_service(endpoint: &Endpoint, datacenter: &str) -> Value {
    let Endpoint { instance, node, .. } = endpoint;
    let record = json!({
        "ID": node.id,
        "Node": node.name,
        "Address": endpoint.node_address(),
        "Datacenter": datacenter,
        "TaggedAddresses": node.tagged_addresses,
        "NodeMeta": node.meta,
        "ServiceKind": "",
        "ServiceID": instance.id,
        "ServiceName": instance.service,
        "ServiceTags": instance.tags,
        "ServiceAddress": instance.address,
        "ServiceTaggedAddresses": tagged_addresses(instance),
        "ServicePort": instance.port,
        "ServiceMeta": instance.meta,
        "ServiceWeights": weights(instance),
        "ServiceEnableTagOverride": instance.enable_tag_override,
    });
    with_indexes(record, instance)
}

/// An element of `/v1/health/service/NAME`.
pub(super) fn service_health(endpoint: &Endpoint, datacenter: &str) -> Value {
    let mut node = node(&endpoint.node, datacenter);
    node["Address"] = endpoint.node_address().into();
    let owner = |check: &Check| (!check.instance.is_empty()).then_some(&*endpoint.instance);
    let mut checks = Vec::from_iter(&endpoint.checks);
    checks.sort_by_cached_key(|check| (!check.instance.is_empty(), check.id.to_lowercase()));
    let checks: Vec<Value> = checks.into_iter().map(|check| check_of(check, owner(check))).collect();
    json!({ "Node": node, "Service": node_service(&endpoint.instance), "Checks": checks })
}

pub(super) fn check(catalog: &Catalog, check: &Stored<Check>) -> Value {
    check_of(check, catalog.instance(&Key::new(&check.node, &check.instance)).map(|instance| &**instance))
}

/// `commit`: the revision of what a transaction has just written.
pub(super) fn entry(key: &str, entry: &Stored<Entry>, commit: Revision) -> Value {
    let Entry { value, flags, lock_index, session } = &**entry;
    let or_commit = |revision| if revision == 0 { commit } else { revision };
    let mut record = json!({
        "Key": key,
        "Value": Some(value).filter(|value| !value.is_empty()),
        "Flags": flags,
        "LockIndex": lock_index,
        "CreateIndex": or_commit(entry.create_revision),
        "ModifyIndex": or_commit(entry.mod_revision),
    });
    if let Some(session) = session {
        record["Session"] = session.as_str().into();
    }
    record
}

pub(super) fn session(session: &Stored<Session>) -> Value {
    let ttl = match session.ttl_ms {
        None => String::new(),
        Some(ms) if ms % 1000 == 0 => format!("{}s", ms / 1000),
        Some(ms) => format!("{ms}ms"),
    };
    let mut record = json!({
        "ID": session.id,
        "Name": session.name,
        "Node": session.node,
        "NodeChecks": session.checks,
        "ServiceChecks": null,
        "LockDelay": session.lock_delay_ms * 1_000_000,
        "Behavior": session.behavior,
        "TTL": ttl,
        // A renewal rewrites the row, but does not change the session.
        "CreateIndex": session.create_revision,
        "ModifyIndex": session.create_revision,
    });
    if let Some(written) = &session.as_written {
        record["NodeChecks"] = json!(written.node_checks);
        if let Some(ttl) = &written.ttl {
            record["TTL"] = ttl.as_str().into();
        }
        if !written.checks.is_empty() {
            record["Checks"] = json!(written.checks);
        }
        if !written.service_checks.is_empty() {
            record["ServiceChecks"] =
                written.service_checks.iter().map(|id| json!({ "ID": id, "Namespace": "" })).collect();
        }
    }
    record
}

fn instance_fields(instance: &Instance) -> Value {
    let mut record = json!({
        "ID": instance.id,
        "Service": instance.service,
        "Tags": instance.tags,
        "Address": instance.address,
        "Port": instance.port,
        "Meta": instance.meta,
        "Weights": weights(instance),
        "EnableTagOverride": instance.enable_tag_override,
    });
    if !instance.tagged_addresses.is_empty() {
        record["TaggedAddresses"] = tagged_addresses(instance).into();
    }
    if !instance.zone.is_empty() {
        record["Locality"] = json!({ "Region": "", "Zone": instance.zone });
    }
    record
}

fn weights(instance: &Instance) -> Value {
    json!({ "Passing": instance.weights.passing, "Warning": instance.weights.warning })
}

fn tagged_addresses(instance: &Instance) -> Map<String, Value> {
    let addresses = instance.tagged_addresses.iter();
    addresses
        .map(|(tag, (address, port))| (tag.clone(), json!({ "Address": address, "Port": port })))
        .collect()
}

pub(super) fn check_of(check: &Stored<Check>, instance: Option<&Instance>) -> Value {
    let kind = match check.kind {
        CheckKind::Manual if check.is_maintenance() => "maintenance",
        CheckKind::Manual => "",
        CheckKind::Ttl { .. } => "ttl",
        CheckKind::Http(_) => "http",
        CheckKind::Tcp { .. } => "tcp",
        CheckKind::Grpc { .. } => "grpc",
    };
    let record = json!({
        "Node": check.node,
        "CheckID": check.id,
        "Name": check.name,
        "Status": check.status,
        "Notes": check.notes,
        "Output": check.output,
        "ServiceID": check.instance,
        "ServiceName": instance.map_or("", |instance| &instance.service),
        "ServiceTags": instance.map_or(&[][..], |instance| &instance.tags),
        "Type": kind,
        "Definition": {},
    });
    with_indexes(record, check)
}

fn with_indexes<T>(mut record: Value, row: &Stored<T>) -> Value {
    record["CreateIndex"] = row.create_revision.into();
    record["ModifyIndex"] = row.mod_revision.into();
    record
}
