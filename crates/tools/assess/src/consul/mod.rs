//! Consul: one agent's settings, the features in use, the catalog and the KV store.

mod catalog;
mod compare;
mod keys;
mod servers;
mod traffic;

use std::io;

use http::StatusCode;
use migrate::Consul;
use registry_service::compatibility::{VALUE_BYTES_MAX, unsupported_api};
use report::escape::shell_word;
use report::failure::Failure;
use serde_json::Value;

use crate::Options;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::guard::Guard;
use crate::pace::{lost, timed, unreachable};
use crate::sizing::{Data, Needs, Storage};
pub(crate) use compare::Sides;

/// Listings, what they list, and how many entries they have if that is not in use. One counts only while the registry lacks its API.
const FEATURES: [(&str, &str, usize); 10] = [
    ("acl/auth-methods", "auth methods", 0),
    ("config/proxy-defaults", "proxy-defaults", 0),
    ("config/service-defaults", "service-defaults", 0),
    ("config/service-resolver", "service-resolver", 0),
    ("config/service-router", "service-router", 0),
    ("config/service-splitter", "service-splitter", 0),
    ("connect/intentions", "intentions", 0),
    ("event/list", "user events", 0),
    ("peerings", "peerings", 0),
    ("query", "prepared queries", 0),
];

/// The same for what the registry has only one of.
const SINGLETONS: [(&str, &str, usize); 3] = [
    ("catalog/datacenters", "datacenters", 1),
    ("namespaces", "namespaces", 1),
    ("partitions", "partitions", 1),
];

/// Fields of an agent's `DebugConfig` that Althing lacks, their names in its files, and what happens instead.
const SETTINGS: [(&str, &str, &str); 5] = [
    ("ACLsEnabled", "acl", "tokens and policies are not copied; clients need Althing's tokens and roles"),
    ("DNSRecursors", "recursors", "DNS forwards no queries"),
    ("DNSServiceTTL", "dns_config.service_ttl", "DNS has no TTL settings"),
    ("EnableRemoteScriptChecks", "enable_script_checks", "scripts can be defined only in an agent's files"),
    ("Watches", "watches", "an agent runs no watches; `consul watch` works"),
];

pub(crate) async fn examine(
    consul: &Consul,
    options: &Options,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    if options.keyspace.as_deref().is_some_and(|name| name != keyspaces::SYSTEM) {
        return Err(Failure::new("Consul's data goes to the keyspace system").next("leave out --keyspace"));
    }
    let agent = agent(consul).await?;
    check_agent(&agent, assessment);
    let guard = guard(consul, &agent, options);
    guard.plan_client_port(assessment);
    servers::plan(guard, assessment);
    if let Some(duration) = options.watch {
        traffic::watch(consul, duration, assessment).await;
    } else {
        assessment.not_seen("which endpoints clients call: --watch samples that");
    }
    let lacking = FEATURES.into_iter().filter(|(path, ..)| unsupported_api(&format!("/v1/{path}")).is_some());
    for (path, what, unused_count) in lacking.chain(SINGLETONS) {
        check_feature(consul, path, what, unused_count, assessment).await?;
    }
    let catalog_bytes = catalog::examine(consul, assessment).await;
    let census = keys::examine(consul, assessment).await?;
    let bytes = census.bytes + catalog_bytes;
    let needs =
        Needs::of(Data { noun: "key", items: census.keys, bytes, limit_bytes: 0, storage: Storage::Memory });
    let scheme = if consul.endpoint.is_secure() { "consuls" } else { "consul" };
    // A member with a gossip port creates the keyspace.
    assessment.commands.push(format!(
        "althing keyspace update {} --quota {}",
        keyspaces::SYSTEM,
        needs.quota()
    ));
    assessment
        .commands
        .push(format!("althing import {}", shell_word(format_args!("{scheme}://{}", consul.endpoint))));
    assessment.needs = Some(needs);
    Ok(())
}

/// `agent` is the answer to `agent/self`. Only ACLs hide its settings.
pub(crate) fn guard(consul: &Consul, agent: &Value, options: &Options) -> Guard {
    let settings = &agent["DebugConfig"];
    Guard {
        requires_login: settings["ACLsEnabled"] == true || !settings.is_object(),
        ..Guard::of_transport(Some(&consul.endpoint), &options.credentials)
    }
}

/// Without a valid token this is refused, where listings would just be empty.
async fn agent(consul: &Consul) -> Result<Value, Failure> {
    let failed = |error| unreachable(&consul.endpoint, "consul", &error);
    let response = timed(consul.fetch("agent/self")).await.map_err(failed)?;
    match (response.status(), serde_json::from_slice::<Value>(response.body())) {
        (StatusCode::OK, Ok(agent)) if agent["Config"].is_object() => Ok(agent),
        (StatusCode::FORBIDDEN, _) => {
            Err(Failure::new(format_args!("{} refuses the token, or needs one", consul.endpoint))
                .next("set CONSUL_HTTP_TOKEN to a token that can read everything"))
        }
        (status, _) => Err(failed(io::Error::other(format!("it answers {status}, and not as Consul does")))),
    }
}

fn check_agent(agent: &Value, assessment: &mut Assessment) {
    let settings = &agent["DebugConfig"];
    assessment.version = agent["Config"]["Version"].as_str().map(excerpt);
    assessment.not_seen(
        "the settings, clients and check definitions of the other agents; `althing agent` checks their files",
    );
    if !settings.is_object() {
        assessment.not_seen("this agent's settings: it does not show them to the token");
    }
    if settings["ACLsEnabled"] == true {
        assessment
            .not_seen("whatever the token may not read: Consul before 1.11 leaves that out without a word");
    }
    for (field, name, detail) in SETTINGS {
        let is_set = match &settings[field] {
            Value::Array(items) => !items.is_empty(),
            Value::Object(items) => !items.is_empty(),
            other => *other == true,
        };
        if is_set {
            assessment.warn(Finding::new("setting", name, detail));
        }
    }
    if settings["KVMaxValueSize"].as_u64().is_some_and(|bytes| bytes > VALUE_BYTES_MAX as u64) {
        let detail = format!("a value has at most {VALUE_BYTES_MAX} bytes here");
        assessment.warn(Finding::new("setting", "kv_max_value_size", detail));
    }
    for (flag, name, default) in [
        ("--datacenter", &agent["Config"]["Datacenter"], "dc1"),
        ("--dns-domain", &settings["DNSDomain"], "consul"),
    ] {
        let name = name.as_str().map(|name| name.trim_end_matches('.')).filter(|name| *name != default);
        assessment.member_flags.extend(name.map(|name| format!("{flag} {}", shell_word(name))));
    }
}

async fn check_feature(
    consul: &Consul,
    path: &str,
    what: &str,
    unused_count: usize,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    let response = timed(consul.fetch(path)).await.map_err(|error| lost(&consul.endpoint, &error))?;
    let listed = serde_json::from_slice::<Option<Vec<Value>>>(response.body());
    match (response.status(), listed.map(|entries| entries.unwrap_or_default().len())) {
        (StatusCode::OK, Ok(count)) if count > unused_count => {
            let detail =
                if unused_count == 0 { "Althing does not have them" } else { "Althing has only one" };
            assessment.block(Finding::new("api", what, detail).times(count as u64));
        }
        // The feature is off, or is not in this version or edition.
        (
            StatusCode::OK | StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::NOT_IMPLEMENTED,
            _,
        ) => {}
        _ if String::from_utf8_lossy(response.body()).contains("must be enabled") => {}
        (status, _) => assessment.not_seen(format_args!("{what}: /v1/{path} answers {status}")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_feature_is_one_that_the_registry_refuses() {
        for (path, ..) in FEATURES {
            assert!(unsupported_api(&format!("/v1/{path}")).is_some(), "{path}");
        }
    }
}
