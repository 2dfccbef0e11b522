//! `althing import consul://HOST`: copies the KV store and the catalog of a running Consul into the registry.
//!
//! It overwrites no key, so it can be repeated after an interruption. Whatever it leaves behind, it names.

mod catalog;
mod keys;
mod source;

pub use catalog::{Node as ConsulNode, read as read_catalog};
pub use source::Consul;

use client::Client;
use client::api::ApiFailure;
use http::StatusCode;
use report::failure::{Failure, Outcome};
use report::output;
use serde::Serialize;
use serde_json::{Value, json};

use crate::ImportOptions;

/// Listings of what the registry has no place for.
const NOT_COPIED: [(&str, &str); 4] = [
    ("session/list", "sessions, and their locks"),
    ("query", "prepared queries"),
    ("acl/tokens", "ACL tokens"),
    ("connect/intentions", "intentions"),
];

#[derive(Default, Serialize)]
struct Summary {
    keys: usize,
    nodes: usize,
    instances: usize,
    checks: usize,
    warnings: Vec<String>,
    /// What the registry did not take, and why.
    refused: Vec<String>,
}

/// Whether `source` names a Consul.
pub fn is_url(source: &str) -> bool {
    source.starts_with("consul://") || source.starts_with("consuls://")
}

pub async fn import(client: &Client, source: &str, options: &ImportOptions) -> Outcome {
    if options.follow
        || options.bump_revision > Some(0)
        || options.log_dir.is_some()
        || client.keyspace().is_some_and(|name| name != keyspaces::SYSTEM)
    {
        return Err(Failure::new(
            "an import from Consul takes none of --follow, --bump-revision, --log-dir and --keyspace",
        ));
    }
    let (consul, mut summary) = (Consul::new(source, &options.source_credentials)?, Summary::default());
    // Without a token this is refused, where listings would just be empty.
    let theirs: Value = consul.get("agent/self").await?;
    let ours: Value = client.api_get("/v1/agent/self").await?;
    for (field, flag) in [("/Config/Datacenter", "--datacenter"), ("/DebugConfig/DNSDomain", "--dns-domain")]
    {
        let name =
            |agent: &Value| Some(agent.pointer(field)?.as_str()?.trim_end_matches('.').to_ascii_lowercase());
        if let Some(wanted) = name(&theirs).filter(|_| name(&theirs) != name(&ours)) {
            summary.warnings.push(format!("to keep Consul's names, start the members with {flag} {wanted}"));
        }
    }
    if consul.may_hide(&theirs) {
        summary.warnings.push(
            "this Consul does not say whether its ACLs hide keys or services: use a management token"
                .to_owned(),
        );
    }
    let nodes = catalog::read(&consul).await?;
    catalog::check_services(&consul, &nodes, &mut summary).await?;
    keys::copy(&consul, client, &mut summary).await?;
    catalog::write(client, &nodes, &mut summary).await?;
    for (path, what) in NOT_COPIED {
        match consul.count(path).await {
            Ok(0) => {}
            Ok(count) => summary.warnings.push(format!("not copied: {what} ({count})")),
            Err(failure) => {
                summary.warnings.push(format!("not copied: {what} (not counted: {})", failure.what()))
            }
        }
    }
    summary.report(client, &consul.endpoint.to_string())
}

impl Summary {
    /// Returns whether a write was taken. An invalid or unsupported item does not stop the others.
    fn record(&mut self, what: String, result: Result<Value, ApiFailure>) -> Result<bool, Failure> {
        match result {
            Ok(answer) if answer == false => {
                self.refused.push(format!("{what}: another client has just written it"))
            }
            Ok(_) => return Ok(true),
            Err(ApiFailure::Refused {
                status:
                    StatusCode::BAD_REQUEST
                    | StatusCode::CONFLICT
                    | StatusCode::PAYLOAD_TOO_LARGE
                    | StatusCode::INTERNAL_SERVER_ERROR
                    | StatusCode::NOT_IMPLEMENTED,
                message,
                ..
            }) => self.refused.push(format!("{what}: {message}")),
            Err(failure) => return Err(interrupted(failure)),
        }
        Ok(false)
    }

    fn report(&self, client: &Client, address: &str) -> Outcome {
        let Summary { keys, nodes, instances, checks, warnings, refused } = self;
        if client.json {
            output::json(&json!(self))?;
        } else {
            warnings.iter().chain(refused).for_each(output::warning);
            output::line(format_args!(
                "imported from Consul at {address}: keys {keys}, nodes {nodes}, instances {instances}, checks {checks}"
            ))?;
        }
        if refused.is_empty() {
            Ok(())
        } else {
            Err(Failure::new(format_args!(
                "the import is incomplete: the registry refused {} of the items",
                refused.len()
            )))
        }
    }
}

fn interrupted(failure: ApiFailure) -> Failure {
    Failure::from(failure).next("mend the cause, and run the same import again")
}
