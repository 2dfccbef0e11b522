//! The services that clients look up and that have no healthy instance. One that nobody asks for harms no client, and is not reported.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use registry_catalog::{Catalog, Service, Status, list_command};
use serving::health::{Condition, Report};
use types::sync::lock;

use crate::state::catalog::LIVENESS_CHECK;

/// How long after the last lookup a service is reported.
const REPORTED_FOR: Duration = Duration::from_secs(30);

/// How long a service is missed after its last instance has left. Lookups of other unknown names are ordinary misses.
const MISSED_FOR: Duration = Duration::from_secs(900);

#[derive(Debug, Default)]
pub(crate) struct Unserved(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When each was last looked up. Only services that are or were in the catalog get in, which bounds it.
    lookups: BTreeMap<String, Instant>,
    /// When each lost its last instance.
    vanished: BTreeMap<String, Instant>,
    /// As of the last report.
    catalog: Catalog,
}

impl Unserved {
    /// A client has asked for the healthy instances of a service.
    pub(crate) fn note_lookup(&self, catalog: &Catalog, service: &str) {
        let is_unserved = match catalog.service(service) {
            Some(found) => is_down(found),
            None => lock(&self.0).vanished.contains_key(&service.to_ascii_lowercase()),
        };
        if is_unserved {
            lock(&self.0).lookups.insert(service.to_ascii_lowercase(), Instant::now());
        }
    }

    pub(crate) fn report(&self, catalog: &Catalog, report: &mut Report) {
        let State { lookups, vanished, catalog: earlier } = &mut *lock(&self.0);
        let gone = catalog.services_changed_since(earlier).filter(|name| catalog.service(name).is_none());
        vanished.extend(gone.map(|name| (name.clone(), Instant::now())));
        earlier.clone_from(catalog);
        vanished.retain(|name, at| at.elapsed() < MISSED_FOR && catalog.service(name).is_none());
        lookups.retain(|name, at| at.elapsed() < REPORTED_FOR && catalog.service(name).is_none_or(is_down));
        for service in lookups.keys() {
            let condition = if let Some(found) = catalog.service(service) {
                let (reason, remedy) = explain(found);
                let cause = format!(
                    "clients look up the service {service}, and all of its instances fail their checks{reason}"
                );
                let advice = format!("{remedy}; {} shows their checks", list_command(service));
                Condition::critical("service_without_instance", cause, advice)
            } else {
                let cause =
                    format!("clients look up the service {service}, whose last instance was deregistered");
                Condition::warning(
                    "service_without_instance",
                    cause,
                    "start or register an instance, or stop its clients",
                )
            };
            report.add(condition.about("service", service));
        }
    }
}

/// Why one of the instances is down, as the end of a sentence, and what to do. A dead agent comes first, since its other results are stale.
fn explain(service: &Service) -> (String, &'static str) {
    let checks = service.endpoints().flat_map(|endpoint| &endpoint.checks);
    let failing = checks.filter(|check| check.status == Status::Critical);
    match failing.min_by_key(|check| (check.id != LIVENESS_CHECK, !check.is_maintenance())) {
        Some(check) if check.id == LIVENESS_CHECK => (
            format!(": the agent of {} does not answer", check.node),
            "check that machine, its agent and its gossip port",
        ),
        Some(check) if check.is_maintenance() => {
            (format!(": maintenance mode is on at {}", check.node), "end the maintenance")
        }
        other => (
            other.map(|check| format!(", such as {} on {}", check.id, check.node)).unwrap_or_default(),
            "start or mend an instance",
        ),
    }
}

fn is_down(service: &Service) -> bool {
    service.endpoints().all(|endpoint| endpoint.status() == Status::Critical)
}
