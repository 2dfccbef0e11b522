//! `/v1/health/`: instances with their checks, and checks by service, node or status.

use registry_catalog::{Catalog, Check, Endpoint, Status, Stored};
use serde_json::Value;

use super::call::{Call, Reply};
use super::filter::{Filter, Schema};
use super::records;
use crate::state::identity;
use crate::watchers::Topic;

pub(super) async fn service(call: &Call<'_>, name: &str) -> Reply {
    let only_passing = call.flag("passing")?.unwrap_or(false);
    let record = move |endpoint: &Endpoint, datacenter: &str| {
        let is_listed = !only_passing || endpoint.status() == Status::Passing;
        Vec::from_iter(is_listed.then(|| records::service_health(endpoint, datacenter)))
    };
    let reply = list_endpoints(call, name, Schema::ServiceHealth, record).await?;
    if let Some(state) = call.registry.loaded().filter(|_| only_passing) {
        call.registry.stats.unserved.note_lookup(&state.catalog, name);
    }
    Ok(reply)
}

pub(super) async fn service_checks(call: &Call<'_>, name: &str) -> Reply {
    let own_checks = |endpoint: &Endpoint, _: &str| {
        let checks = endpoint.checks.iter().filter(|check| !check.instance.is_empty());
        checks.map(|check| records::check_of(check, Some(&endpoint.instance))).collect()
    };
    list_endpoints(call, name, Schema::Check, own_checks).await
}

pub(super) async fn node_checks(call: &Call<'_>, node: &str) -> Reply {
    let node = node.to_owned();
    // Consul ignores `?node-meta` here.
    list_checks(call, false, move |catalog| {
        let node = identity::node_name(catalog, &node);
        catalog.checks_on(&node).cloned().collect()
    })
    .await
}

pub(super) async fn checks_in_state(call: &Call<'_>, state: &str) -> Reply {
    let state = state.to_owned();
    let is_wanted = move |check: &&Stored<Check>| state == "any" || state == check.status.name();
    list_checks(call, true, move |catalog| catalog.checks().filter(&is_wanted).cloned().collect()).await
}

/// A blocking query on one service: the records of each instance that has the wanted tags.
pub(super) async fn list_endpoints(
    call: &Call<'_>,
    name: &str,
    schema: Schema,
    records_of: impl Fn(&Endpoint, &str) -> Vec<Value> + Send + 'static,
) -> Reply {
    let filter = Filter::of(call, schema)?;
    let name = name.to_ascii_lowercase();
    // Consul looks for an empty tag too, and ignores tags when it lists checks.
    let tags: Vec<_> = call.params("tag").filter(|_| schema != Schema::Check).map(str::to_owned).collect();
    call.list(Topic::Service(name.clone()), move |state, names| {
        let has_tags = |endpoint: &Endpoint| tags.iter().all(|tag| endpoint.has_tag(tag));
        let endpoints = state.catalog.service(&name).into_iter().flat_map(|service| service.endpoints());
        let wanted = endpoints.filter(|endpoint| has_tags(endpoint) && filter.keeps_node(&endpoint.node));
        Ok(filter.apply(wanted.flat_map(|endpoint| records_of(endpoint, &names.datacenter))).into())
    })
    .await
}

async fn list_checks(
    call: &Call<'_>,
    obeys_node_meta: bool,
    select: impl Fn(&Catalog) -> Vec<Stored<Check>> + Send + 'static,
) -> Reply {
    let filter = Filter::of(call, Schema::Check)?;
    call.list(Topic::Checks, move |state, _| {
        let catalog = &state.catalog;
        let checks = select(catalog).into_iter();
        let wanted = checks.filter(|check| {
            catalog.node(&check.node).is_some_and(|node| !obeys_node_meta || filter.keeps_node(node))
        });
        Ok(filter.apply(wanted.map(|check| records::check(catalog, &check))).into())
    })
    .await
}
