//! What the services page shows of the gateway in one member.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::ColdSort;

use super::figures::Histogram;

/// Routes in one answer, which shares a connection with heartbeats.
const ROUTES_MAX: usize = 200;
const EJECTED_MAX: usize = 20;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(inline)]
pub(crate) struct GatewayFigures {
    /// When they were read, in seconds since 1970 by this member's clock.
    read_at: f64,
    /// Those with the worst breakers, then the busiest.
    pub(super) routes: Vec<RouteFigures>,
}

/// One route of a gateway.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(inline)]
pub struct RouteFigures {
    /// Its name.
    pub name: String,
    /// Of all finished requests.
    pub latency: Histogram,
    /// Responses with a status of 500 or more.
    pub errors: f64,
    /// Retries.
    pub retries: f64,
    /// The worst of its pools'.
    pub breaker: Breaker,
    /// How many are `available`, `ejected` and `unhealthy`.
    pub backends: BTreeMap<String, f64>,
    /// The first 20 backends that were ejected for their errors, and are not back in service.
    pub ejected: Vec<EjectedBackend>,
}

/// A backend that the gateway avoids, whatever its checks say.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct EjectedBackend {
    /// Empty for a fixed backend.
    pub service: String,
    /// Its host and port.
    pub address: String,
}

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
#[expect(missing_docs, reason = "comments would split the enum in the schema")]
pub enum Breaker {
    #[default]
    Closed,
    HalfOpen,
    Open,
}

impl GatewayFigures {
    pub(super) fn of(mut routes: Vec<RouteFigures>) -> GatewayFigures {
        routes.cold_sort_by(|a, b| {
            b.breaker.cmp(&a.breaker).then(b.latency.count().total_cmp(&a.latency.count()))
        });
        routes.truncate(ROUTES_MAX);
        routes.iter_mut().for_each(|route| route.ejected.truncate(EJECTED_MAX));
        GatewayFigures { read_at: timing::unix_now().as_secs_f64(), routes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn among_many_routes_an_open_breaker_and_the_busiest_are_kept() {
        let route = |count: u32| {
            let mut route = RouteFigures { name: format!("r{count}"), ..RouteFigures::default() };
            route.latency.counts.push(count.into());
            route
        };
        let mut routes: Vec<_> = (0..300).map(route).collect();
        routes[0].breaker = Breaker::Open;

        let routes = GatewayFigures::of(routes).routes;
        assert_eq!(routes.len(), ROUTES_MAX);
        assert_eq!((&*routes[0].name, routes[0].breaker, &*routes[1].name), ("r0", Breaker::Open, "r299"));
    }
}
