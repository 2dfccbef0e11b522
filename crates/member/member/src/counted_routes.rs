//! Counts the requests to a service's routes.

use std::sync::Arc;

use serving::health::{Report, RequestCounters};
use serving::prometheus::{Collector, Text};

use crate::Setup;

struct CountedRoutes(&'static str, Arc<RequestCounters>);

/// Counts the requests to the routes from position `first` on as those of `service`.
pub fn count(setup: &mut Setup, first: usize, service: &'static str) {
    let (counters, routes) = (Arc::<RequestCounters>::default(), setup.routes.split_off(first));
    let counted = routes.into_iter().map(|route| route.counted_in(counters.clone())).collect();
    setup.add(counted, Arc::new(CountedRoutes(service, counters)));
}

impl Collector for CountedRoutes {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        self.1.report(self.0, report);
    }
}
