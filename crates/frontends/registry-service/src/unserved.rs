//! The services that clients look up and that have no healthy instance. One that nobody asks for harms no client, and is not reported.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use registry_catalog::{Catalog, Service, Status, list_command};
use serving::health::{Condition, Report};
use types::sync::lock;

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
            let condition = if catalog.service(service).is_some() {
                let cause = format!(
                    "clients look up the service {service}, and all of its instances fail their checks"
                );
                let advice =
                    format!("start or mend an instance; {} shows their checks", list_command(service));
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

fn is_down(service: &Service) -> bool {
    service.endpoints().all(|endpoint| endpoint.status() == Status::Critical)
}
