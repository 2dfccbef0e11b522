//! Gives anomaly detection the counters of this member's groups, client port and gateway.

use std::time::Duration;

use member::Context;
use monitor::{RouteTotals, Source};

/// Where the counters are.
pub struct Counters {
    /// The groups and the client port.
    pub context: Context,
    /// The gateway, if this member runs one.
    pub gateway: Option<gateway::Monitor>,
}

impl Source for Counters {
    fn groups(&self) -> Vec<node::Handle> {
        self.context.keyspaces.groups().iter().map(|group| group.node.clone()).collect()
    }

    fn requests(&self) -> (u64, Duration) {
        self.context.request_totals()
    }

    fn routes(&self) -> Vec<RouteTotals> {
        let routes = self.gateway.iter().flat_map(gateway::Monitor::route_totals);
        routes
            .map(|gateway::RouteTotals { route, requests, errors, seconds }| RouteTotals {
                route,
                requests,
                errors,
                seconds,
            })
            .collect()
    }
}
