//! What the services page shows of the gateway in one member.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::exposition::{Exposition, Histogram, Sample};

/// Routes in one answer, which shares a connection with heartbeats.
const ROUTES_MAX: usize = 200;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(inline)]
pub(crate) struct GatewayFigures {
    /// When they were read, in seconds since 1970 by this member's clock.
    read_at: f64,
    /// Those with the worst breakers, then the busiest.
    pub(super) routes: Vec<RouteFigures>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(inline)]
pub(super) struct RouteFigures {
    pub(super) name: String,
    /// Of all finished requests.
    latency: Histogram,
    /// Responses with a status of 500 or more.
    errors: f64,
    retries: f64,
    /// The worst of its pools'.
    breaker: Breaker,
    /// How many are `available`, `ejected` and `unhealthy`.
    backends: BTreeMap<String, f64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
enum Breaker {
    #[default]
    Closed,
    HalfOpen,
    Open,
}

impl GatewayFigures {
    /// `None` if this member has no gateway.
    pub(super) fn of(page: &Exposition<'_>) -> Option<GatewayFigures> {
        page.total("althing_gateway_connections")?;
        let buckets = page.samples("althing_gateway_request_duration_seconds_bucket");
        let mut routes: BTreeMap<&str, RouteFigures> = BTreeMap::new();
        for own in buckets.chunk_by(|a, b| a.label("route") == b.label("route")) {
            let (name, latency) = (own[0].label("route"), Histogram::of(own).unwrap_or_default());
            routes.insert(name, RouteFigures { name: name.to_owned(), latency, ..RouteFigures::default() });
        }
        let mut add = |name: &str, update: fn(&mut RouteFigures, &Sample<'_>)| {
            for sample in page.samples(name) {
                if let Some(route) = routes.get_mut(sample.label("route")) {
                    update(route, sample);
                }
            }
        };
        add("althing_gateway_requests_total", |route, sample| {
            if sample.label("code") == "5xx" {
                route.errors = sample.value;
            }
        });
        add("althing_gateway_retries_total", |route, sample| route.retries = sample.value);
        add("althing_gateway_breaker_state", |route, sample| {
            route.breaker = route.breaker.max(Breaker::of(sample.value));
        });
        add("althing_gateway_backends", |route, sample| {
            *route.backends.entry(sample.label("state").to_owned()).or_default() += sample.value;
        });

        let mut routes: Vec<_> = routes.into_values().collect();
        routes
            .sort_by(|a, b| b.breaker.cmp(&a.breaker).then(b.latency.count().total_cmp(&a.latency.count())));
        routes.truncate(ROUTES_MAX);
        Some(GatewayFigures { read_at: page.total("althing_clock_timestamp_seconds")?, routes })
    }
}

impl Breaker {
    fn of(gauge: f64) -> Breaker {
        match gauge as u8 {
            0 => Breaker::Closed,
            1 => Breaker::HalfOpen,
            _ => Breaker::Open,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn among_many_routes_an_open_breaker_and_the_busiest_are_kept() {
        let mut page = "althing_gateway_connections 0\nalthing_clock_timestamp_seconds 7\n".to_owned();
        for count in 0..300 {
            page += &format!(
                "althing_gateway_request_duration_seconds_bucket{{route=\"r{count}\",le=\"+Inf\"}} {count}\n"
            );
        }
        page += "althing_gateway_breaker_state{route=\"r0\",pool=\"primary\"} 2\n";
        page += "althing_gateway_breaker_state{route=\"r0\",pool=\"replica\"} 0\n";

        let routes = GatewayFigures::of(&Exposition::parse(&page)).unwrap().routes;
        assert_eq!(routes.len(), ROUTES_MAX);
        assert_eq!((&*routes[0].name, routes[0].breaker, &*routes[1].name), ("r0", Breaker::Open, "r299"));
    }

    #[test]
    fn a_member_without_a_gateway_has_no_figures() {
        assert!(GatewayFigures::of(&Exposition::parse("althing_clock_timestamp_seconds 7\n")).is_none());
    }
}
