//! Gives anomaly detection and the dashboard the counters of this member's groups, services and gateway.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use anomaly_service::RouteTotals;
use api_types::groups::GroupStatus;
use api_types::member_status::MemberStatus;
use api_types::rings::RingStatus;
use dashboard::{Breaker, EjectedBackend, Figures, Histogram, RedisPort, Replica, RingReplica, RouteFigures};
use gateway_proxy::BreakerState;
use member::Context;
use metrics::HistogramSnapshot;
use serving::health::Requests;
use serving::requests::{self, Totals};

use crate::models::RedisPorts;
use crate::options;

/// Their requests are those of operators and of monitoring, and say nothing about what applications wait for.
const OPERATORS_SERVICES: [&str; 5] = ["admin", "anomalies", "backup", "dashboard", "traces"];

/// Where the counters are.
pub struct Counters {
    /// The groups and the services.
    pub context: Context,
    /// etcd's API.
    pub inspector: etcd_port::Inspector,
    /// The gateway, if this member runs one.
    pub gateway: Arc<OnceLock<gateway_proxy::Monitor>>,
    /// The ports of the Redis keyspaces.
    pub redis: RedisPorts,
}

impl Counters {
    /// Whether requests are those of a model or of a port. The other services have long polls, and the dashboard's own requests.
    fn is_protocol(&self, requests: &Requests) -> bool {
        let mut services = self.context.services.iter();
        services.all(|service| service.name() != requests.service || service.port_needs().is_some())
    }
}

impl anomaly_service::Source for Counters {
    fn groups(&self) -> Vec<node::Handle> {
        self.context.keyspaces.groups().iter().map(|group| group.node.clone()).collect()
    }

    fn requests(&self) -> Requests {
        // Each of the gateway's routes has series of its own.
        let is_counted = |name: &str| name != options::gateway::NAME;
        let mut sum = Requests::default();
        for service in &self.context.collectors.health().requests {
            if is_counted(&service.service) && self.is_protocol(service) {
                sum.count += service.count;
                sum.seconds += service.seconds;
            }
        }
        let meters = requests::meters();
        let counted = meters.iter().filter(|meter| is_counted(meter.protocol()));
        sum.errors = counted.map(|meter| unusual_errors(&meter.total())).sum();
        sum
    }

    fn routes(&self) -> Vec<RouteTotals> {
        let routes = self.gateway.get().into_iter().flat_map(gateway_proxy::Monitor::route_totals);
        routes
            .map(|gateway_proxy::RouteTotals { route, requests, errors, seconds }| RouteTotals {
                route,
                requests,
                errors,
                seconds,
            })
            .collect()
    }
}

impl dashboard::Source for Counters {
    fn figures(&self) -> Figures {
        let Counters { context: Context { collectors, keyspaces, .. }, inspector, .. } = self;
        let process = serving::process::read().unwrap_or_default();
        let requests = requests_by_protocol();
        let syncs = keyspaces.groups().iter().map(|group| group.node.metrics().log_sync.snapshot()).collect();
        let mut latencies = request_latencies();
        latencies.extend([("write", inspector.write_times()), ("sync", syncs)]);
        let protocols = requests.iter().filter(|it| !OPERATORS_SERVICES.contains(&it.service.as_str()));
        let redis = self.redis.get().and_then(Weak::upgrade);
        let mut status = MemberStatus::default();
        keyspaces.replicas().iter().for_each(|replica| replica.handle.describe(&mut status));
        Figures {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            read_at: timing::unix_now().as_secs_f64(),
            started_at: process.started_at_seconds,
            memory_bytes: process.resident_bytes as f64,
            cpu_seconds: process.cpu_seconds,
            requests: protocols.map(|protocol| (protocol.service.clone(), protocol.count as f64)).collect(),
            errors: requests.iter().map(|service| service.all_errors as f64).sum(),
            latencies: latencies
                .into_iter()
                .filter(|(_, parts)| !parts.is_empty())
                .map(|(name, parts)| (name.to_owned(), Histogram::of(parts)))
                .collect(),
            replicas: self.context.group_statuses().into_iter().map(replica).collect(),
            rings: status.rings.into_iter().map(ring_replica).collect(),
            redis: redis.into_iter().flat_map(|ports| ports.summaries()).map(redis_port).collect(),
            disk_free_bytes: budget::disk::space().map(|space| space.free_bytes as f64),
            services: requests,
            conditions: collectors.health().conditions,
        }
    }

    fn routes(&self) -> Option<Vec<RouteFigures>> {
        Some(self.gateway.get()?.route_statuses().into_iter().map(route).collect())
    }
}

/// Under the names that the listing of operations has. A health report counts Consul's requests as the registry's.
fn requests_by_protocol() -> Vec<Requests> {
    let mut totals = BTreeMap::<_, Totals>::new();
    for meter in requests::meters() {
        totals.entry(meter.protocol()).or_default().merge(&meter.total());
    }
    totals.into_iter().map(|(protocol, totals)| totals.requests(protocol)).collect()
}

/// Leaves out what healthy applications meet too, such as an aborted transaction. A busy one meets that many times a second.
fn unusual_errors(totals: &Totals) -> u64 {
    totals
        .failures()
        .iter()
        .filter(|(reason, _)| reason.usual_percent.is_none())
        .map(|(_, count)| count)
        .sum()
}

/// The durations of each protocol that applications use, and as `request` those of all. Requests that block on purpose are left out.
fn request_latencies() -> BTreeMap<&'static str, Vec<HistogramSnapshot>> {
    let mut latencies = BTreeMap::<_, Vec<_>>::new();
    for meter in requests::meters().iter().filter(|it| !OPERATORS_SERVICES.contains(&it.protocol())) {
        let totals = meter.totals_by_blocking();
        let prompt: Totals =
            totals.iter().filter(|((_, is_blocking), _)| !is_blocking).map(|(_, it)| it).sum();
        for name in [meter.protocol(), "request"].into_iter().filter(|_| prompt.count() > 0) {
            latencies.entry(name).or_default().push(prompt.histogram(&requests::EXPORTED_BOUNDS));
        }
    }
    latencies
}

fn replica(group: GroupStatus) -> Replica {
    Replica {
        keyspace: group.keyspace,
        shard: group.shard,
        is_catching_up: group.is_catching_up || group.is_stalled,
        term: group.term as f64,
        committed: group.index as f64,
        applied: group.applied as f64,
        size_bytes: group.size_bytes as f64,
        quota_bytes: group.quota_bytes as f64,
    }
}

fn ring_replica(ring: RingStatus) -> RingReplica {
    RingReplica {
        keyspace: ring.keyspace,
        size_bytes: ring.size_bytes,
        hints: ring.hints,
        keys_with_many_siblings: ring.keys_with_many_siblings,
        large_keys: ring.large_keys,
        repair_lag_seconds: ring.repair_lag_seconds,
    }
}

fn redis_port(summary: redis_port::Summary) -> RedisPort {
    RedisPort {
        keyspace: summary.keyspace,
        clients: summary.clients,
        hits: summary.hits,
        misses: summary.misses,
        evicted: summary.evicted,
        maxmemory_bytes: summary.maxmemory_bytes,
        quota_bytes: summary.quota_bytes,
        unknown_commands: summary.unknown_commands,
    }
}

fn route(status: gateway_proxy::RouteStatus) -> RouteFigures {
    let mut route = RouteFigures {
        name: status.route,
        latency: Histogram::of([status.durations]),
        errors: status.errors as f64,
        retries: status.retries as f64,
        ejected: status
            .ejected
            .into_iter()
            .map(|(service, address)| EjectedBackend { service, address })
            .collect(),
        ..RouteFigures::default()
    };
    for (census, breaker) in status.pools {
        route.breaker = route.breaker.max(match breaker {
            BreakerState::Closed => Breaker::Closed,
            BreakerState::HalfOpen => Breaker::HalfOpen,
            BreakerState::Open => Breaker::Open,
        });
        for (state, count) in
            [("available", census.available), ("ejected", census.ejected), ("unhealthy", census.unhealthy)]
        {
            *route.backends.entry(state.to_owned()).or_default() += count as f64;
        }
    }
    route
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use serving::failures::Reason;
    use serving::requests::{Client, Meter, Record};

    use super::*;

    #[test]
    fn the_detector_counts_a_rejection_but_not_a_client_that_gave_up() {
        let meter = Meter::new("detected", None, ["set".to_owned()].into());
        let request = Record::new(0, Client::at(Ipv4Addr::LOCALHOST.into()), Duration::ZERO);
        meter.record(&Record { count: 2, failure: Some(&Reason::mistake("WRONGTYPE")), ..request });
        meter.record(&Record { count: 50, failure: Some(&Reason::ABANDONED), ..request });
        assert_eq!(unusual_errors(&meter.total()), 2);
    }
}
