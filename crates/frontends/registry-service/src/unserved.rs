//! The services that clients look up and that have no healthy instance. One that nobody asks for harms no client, and is not reported.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use registry_catalog::{Catalog, Status, list_command};
use serving::health::{Condition, Report};
use types::sync::lock;

/// How long after the last lookup a service is reported.
const REPORTED_FOR: Duration = Duration::from_secs(30);

/// When each was last looked up. Only services of the catalog get in, which bounds it.
#[derive(Debug, Default)]
pub(crate) struct Unserved(Mutex<BTreeMap<String, Instant>>);

impl Unserved {
    /// A client has asked for the healthy instances of a service.
    pub(crate) fn note_lookup(&self, catalog: &Catalog, service: &str) {
        if is_down(catalog, service) {
            self.lookups().insert(service.to_ascii_lowercase(), Instant::now());
        }
    }

    pub(crate) fn report(&self, catalog: &Catalog, report: &mut Report) {
        let mut lookups = self.lookups();
        lookups.retain(|service, at| at.elapsed() < REPORTED_FOR && is_down(catalog, service));
        for service in lookups.keys() {
            let cause =
                format!("clients look up the service {service}, and all of its instances fail their checks");
            let advice = format!("start or mend an instance; {} shows their checks", list_command(service));
            report.add(
                Condition::critical("service_without_instance", cause, advice).about("service", service),
            );
        }
    }

    fn lookups(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        lock(&self.0)
    }
}

fn is_down(catalog: &Catalog, service: &str) -> bool {
    catalog
        .service(service)
        .is_some_and(|it| it.endpoints().all(|endpoint| endpoint.status() == Status::Critical))
}
