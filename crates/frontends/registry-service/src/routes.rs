//! The registry's routes on a member's client port and on an agent's HTTP port.

use std::sync::Arc;

use serving::health::Report;
use serving::prometheus::{Collector, Text};
use serving::routes::Route;

use crate::handle::Registry;
use crate::rights::Caller;
use crate::{api, consul, stats, xds};

impl Registry {
    /// The routes of a member. A handler checks the caller's rights to the services, nodes and keys that a request names.
    pub fn routes(self: &Arc<Self>) -> Vec<service_kit::Route> {
        self.all_routes()
    }

    /// The routes of an agent, which has no users.
    pub fn agent_routes(self: &Arc<Self>) -> Vec<Route<()>> {
        self.all_routes()
    }

    fn all_routes<C: Caller>(self: &Arc<Self>) -> Vec<Route<C>> {
        [api::routes(self), consul::routes(self), xds::routes(self)].into_iter().flatten().collect()
    }
}

impl Collector for Registry {
    fn report_health(&self, report: &mut Report) {
        self.stats.unserved.report(&self.loaded().unwrap_or_default().catalog, report);
    }

    fn write_metrics(&self, text: &mut Text) {
        self.stats.write(text);
        stats::write_state(&self.loaded().unwrap_or_default(), text);
    }
}
