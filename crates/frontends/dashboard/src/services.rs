//! Sums up the registry's services, so that a page need not load every instance.

use registry_catalog::{Catalog, Check, Service, Status};
use schemars::JsonSchema;
use serde::Serialize;

const OUTPUT_CHARS_MAX: usize = 200;

/// The answer of `GET services`.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Services {
    services: Vec<ServiceHealth>,
}

/// A service's instances, counted by status.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct ServiceHealth {
    name: String,
    passing: usize,
    warning: usize,
    critical: usize,
    /// The start of the output of its worst check, if one does not pass.
    output: Option<String>,
}

impl Services {
    pub(crate) fn of(catalog: &Catalog) -> Services {
        Services { services: catalog.services().filter_map(|(_, service)| health(service)).collect() }
    }
}

fn health(service: &Service) -> Option<ServiceHealth> {
    let count = |status: Status| service.endpoints().filter(|endpoint| endpoint.status() == status).count();
    let checks = service.endpoints().flat_map(|endpoint| &endpoint.checks);
    let worst = checks.filter(|check| check.status != Status::Passing).max_by_key(|check| check.status);
    Some(ServiceHealth {
        name: service.endpoints().next()?.instance.service.clone(),
        passing: count(Status::Passing),
        warning: count(Status::Warning),
        critical: count(Status::Critical),
        output: worst.map(|check| reason(check).chars().take(OUTPUT_CHARS_MAX).collect()),
    })
}

/// A TTL check has no output until its first report.
fn reason(check: &Check) -> String {
    match check.output.as_str() {
        "" => format!("the check {} has reported no output", check.id),
        output => output.to_owned(),
    }
}
