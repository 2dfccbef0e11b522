//! Prometheus' HTTP service discovery.

use std::collections::BTreeMap;

use registry_catalog::{Catalog, Endpoint};
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct TargetGroup {
    targets: [String; 1],
    labels: BTreeMap<String, String>,
}

/// One group for each instance that has a port. Unhealthy ones are included, so that Prometheus reports them as down.
pub(crate) fn target_groups(catalog: &Catalog, service: Option<&str>, tag: Option<&str>) -> Vec<TargetGroup> {
    catalog
        .services()
        .filter(|(name, _)| service.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name)))
        .flat_map(|(_, service)| service.endpoints())
        .filter(|endpoint| endpoint.instance.port != 0 && tag.is_none_or(|tag| endpoint.has_tag(tag)))
        .map(|endpoint| TargetGroup { targets: [endpoint.authority()], labels: labels(endpoint) })
        .collect()
}

fn labels(endpoint: &Endpoint) -> BTreeMap<String, String> {
    let instance = &endpoint.instance;
    // The outer commas let a relabelling rule match `.*,TAG,.*` wherever the tag stands.
    let tags = format!(",{},", instance.tags.join(","));
    let own = [
        ("service", instance.service.as_str()),
        ("service_id", &instance.id),
        ("node", &instance.node),
        ("zone", endpoint.zone()),
        ("health", endpoint.status().name()),
        ("tags", &tags),
    ];
    let own = own.into_iter().map(|(name, value)| (format!("__meta_althing_{name}"), value.to_owned()));
    let metadata = instance.meta.iter().map(|(key, value)| {
        let key = key.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        (format!("__meta_althing_metadata_{key}"), value.clone())
    });
    own.chain(metadata).collect()
}
