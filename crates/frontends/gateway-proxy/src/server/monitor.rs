//! The gateway's metrics and readiness.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use balancing::{BreakerState, Census};
use gateway_control::unix_seconds;
use http::{Request, Response, StatusCode, header};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics::{Counter, HistogramSnapshot};
use registry_catalog::list_command;
use serving::failures::{RequestKind, Tally};
use serving::health::{Condition, ErrorKind, Report, Requests};
use serving::http::{Body, full_body};
use serving::prometheus::{self, Collector, Text, quoted};
use serving::requests::{self, Totals};
use serving::routes::{Access, Handler, NoLogin, Route, RouteTable, handler};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::proxy::Shared;
use crate::routing::ActiveRoute;
use crate::stats::{RouteStats, SERVER_ERRORS, UNANSWERED_AFTER, in_class, server_errors};
use crate::util::now;

/// Readiness on a member's client port.
const READY_PATH: &str = "/althing/v1/gateway/ready";
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// A metric's name, its help, and where it is counted.
type RouteCounter = (&'static str, &'static str, fn(&RouteStats) -> &Counter);

#[rustfmt::skip]
const ROUTE_COUNTERS: [RouteCounter; 9] = [
    ("althing_gateway_attempts_total", "Requests and connections sent to backends, retries and hedges included.", |it| &it.attempts),
    ("althing_gateway_retries_total", "Retries.", |it| &it.retries),
    ("althing_gateway_hedges_total", "Hedged attempts.", |it| &it.hedges),
    ("althing_gateway_retry_budget_exhausted_total", "Retries and hedges that the budget refused.", |it| &it.budget_exhausted),
    ("althing_gateway_ejections_total", "Ejections of backends as outliers.", |it| &it.ejections),
    ("althing_gateway_rate_limited_total", "Requests refused by the rate limit.", |it| &it.rate_limited),
    ("althing_gateway_overloaded_total", "Requests refused by the concurrency limit.", |it| &it.overloaded),
    ("althing_gateway_cache_hits_total", "Requests answered from the cache alone.", |it| &it.cache_hits),
    ("althing_gateway_idempotent_replays_total", "Responses replayed for an Idempotency-Key.", |it| &it.replays),
];

/// Add its [`routes`](Monitor::routes) to a member's client port, or let it [`serve`](Monitor::serve) a port of its own.
#[derive(Clone)]
pub struct Monitor {
    pub(super) shared: Arc<Shared>,
    pub(super) draining: watch::Receiver<bool>,
}

/// What one route has served since it was added.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteTotals {
    /// Its name.
    pub route: String,
    /// Finished requests.
    pub requests: u64,
    /// Those of them with a status of 500 or more.
    pub errors: u64,
    /// The time that they took, in seconds.
    pub seconds: f64,
}

/// How one route and its backends are doing.
#[derive(Clone, Debug)]
pub struct RouteStatus {
    /// Its name.
    pub route: String,
    /// Of its finished requests.
    pub durations: HistogramSnapshot,
    /// Responses with a status of 500 or more.
    pub errors: u64,
    /// Retries.
    pub retries: u64,
    /// The backends and the breaker of each pool.
    pub pools: Vec<(Census, BreakerState)>,
    /// The service and the address of each ejected backend. A fixed backend has no service.
    pub ejected: Vec<(String, String)>,
}

impl Collector for Monitor {
    fn report_health(&self, report: &mut Report) {
        self.report_failures(report);
        let (certificates, table) =
            (&self.shared.certificates, self.shared.table.load_full().unwrap_or_default());
        for (host, expires_at) in certificates.expiries(table.acme_hosts()) {
            let cause = match certificates.acme().error(&host) {
                Some(error) => format!("the gateway cannot obtain a certificate for {host}: {error}"),
                None if expires_at < unix_seconds() => {
                    format!("the gateway has no valid certificate for {host}")
                }
                None => continue,
            };
            let advice = "renew its file, or check --gateway-acme-directory, --allow-outbound, the host's DNS record and port 80";
            report.add(Condition::warning("gateway_certificate", cause, advice).for_readers(
                "routes",
                "",
                "the gateway lacks a valid certificate for a host",
            ));
        }
        for (name, route) in &table.by_name {
            report.conditions.extend(
                without_instance(name, route)
                    .or_else(|| unanswered(name, route))
                    .or_else(|| stuck_backend(name, route)),
            );
            let total = route.stats.requests.total();
            let errors = server_errors(&total).into_iter().sum();
            report.count(Requests { errors, ..total.requests("gateway") });
            for (error, count) in SERVER_ERRORS.into_iter().zip(server_errors(&total)) {
                report.count_error("gateway", error, ErrorKind::Server, count);
            }
        }
    }

    fn write_metrics(&self, text: &mut Text) {
        let (stats, log) = (&self.shared.stats, self.shared.access_log.as_ref());
        text.gauge(
            "althing_gateway_connections",
            "Open client connections and tunnels.",
            stats.connections.get(),
        );
        text.gauge(
            "althing_gateway_store_connected",
            "Whether the gateway follows the store.",
            stats.store_connected.get(),
        );
        text.gauge(
            "althing_gateway_revision",
            "The revision of the routes and instances in force.",
            stats.revision.get(),
        );
        text.counter(
            "althing_gateway_unrouted_total",
            "Requests that were malformed or matched no route.",
            stats.unrouted.total().count(),
        );
        let spooled = self.shared.spool_space.used.load(Ordering::Relaxed);
        text.gauge(
            "althing_gateway_buffered_disk_bytes",
            "Bodies of requests and responses that are buffered on disk.",
            spooled,
        );
        let dropped = log.map_or(0, |log| log.dropped_lines());
        text.counter("althing_gateway_access_log_dropped_total", "Access log lines that were lost.", dropped);
        let table = self.shared.table.load_full().unwrap_or_default();
        let routes: Vec<_> =
            table.by_name.iter().map(|(name, route)| (format!("route={}", quoted(name)), &**route)).collect();
        let name = "althing_gateway_certificate_expiry_timestamp_seconds";
        text.family(name, "gauge", "When a site's certificate expires; 0 if it has none yet.");
        for (host, expires_at) in self.shared.certificates.expiries(table.acme_hosts()) {
            text.sample(name, &format!("host={}", quoted(&host)), expires_at);
        }
        write_requests(text, &routes);
        write_backends(text, &routes);
        for (name, help, counter) in ROUTE_COUNTERS {
            text.family(name, "counter", help);
            routes.iter().for_each(|(label, route)| text.sample(name, label, counter(&route.stats).get()));
        }
    }
}

impl Monitor {
    fn report_failures(&self, report: &mut Report) {
        let stats = &self.shared.stats;
        let unrouted = stats.unrouted.total();
        let mut all = unrouted.count();
        for (name, route) in &self.shared.table.load_full().unwrap_or_default().by_name {
            let total = route.stats.requests.total();
            all += total.count();
            let kind = RequestKind::named(format!("requests to the route {name}"));
            report_failures(
                report,
                &RequestKind { route: Some(name.to_string()), ..kind },
                &total,
                total.count(),
            );
        }
        report_failures(report, &RequestKind::named("gateway requests"), &unrouted, all);
        stats.handshakes.report(report, &|| RequestKind::named("TLS handshakes at the gateway"));
    }

    /// Equal for gateways that know the same routes.
    pub fn routes_digest(&self) -> u64 {
        self.shared.table.load().as_ref().map_or(0, |table| table.digest)
    }

    /// Whether it has routes, from the store or from its snapshot.
    pub fn has_routes(&self) -> bool {
        self.shared.table.load().is_some()
    }

    /// Whether its routes are the store's latest, and not a snapshot's.
    pub fn is_following(&self) -> bool {
        self.has_routes() && self.shared.stats.store_connected.get() == 1
    }

    /// The totals of every route.
    pub fn route_totals(&self) -> Vec<RouteTotals> {
        let table = self.shared.table.load_full().unwrap_or_default();
        let totals = |name: &str, stats: &RouteStats| {
            let duration = stats.requests.durations();
            RouteTotals {
                route: name.to_owned(),
                requests: duration.count,
                errors: in_class(&stats.requests.total(), 5),
                seconds: duration.sum_seconds,
            }
        };
        table.by_name.iter().map(|(name, route)| totals(name, &route.stats)).collect()
    }

    /// The status of every route.
    pub fn route_statuses(&self) -> Vec<RouteStatus> {
        let table = self.shared.table.load_full().unwrap_or_default();
        let status = |name: &str, route: &ActiveRoute| RouteStatus {
            route: name.to_owned(),
            durations: route.stats.requests.durations(),
            errors: in_class(&route.stats.requests.total(), 5),
            retries: route.stats.retries.get(),
            pools: route.upstreams().map(|upstream| upstream.status()).collect(),
            ejected: route.upstreams().flat_map(|upstream| upstream.ejected()).collect(),
        };
        table.by_name.iter().map(|(name, route)| status(name, route)).collect()
    }

    /// The readiness route of a member.
    pub fn routes(&self) -> Vec<service_kit::Route> {
        vec![
            Route::get(
                READY_PATH,
                Access::Public,
                Some(gateway_control::gateway_ready()),
                self.page(Monitor::readiness),
            ),
            Route::any(READY_PATH, Access::Public, self.page(Monitor::readiness)),
        ]
    }

    /// Serves `/metrics`, `/readyz` and `/livez`. Never returns; dropping it closes its connections.
    pub async fn serve(self, listener: TcpListener) {
        let (table, port) = (self.own_port(), budget::descriptors::Port::new("the admin port"));
        let mut connections = tokio::task::JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let Ok((stream, client)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let Ok(permit) = port.admit(client.ip()) else { continue };
            let table = table.clone();
            let service = service_fn(move |request: Request<_>| {
                let answer = table.answer(request.map(|_| full_body("")));
                async { Ok::<_, Infallible>(answer.await) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service);
            serving::spawn_in(&mut connections, async move { drop((connection.await, permit)) });
        }
    }

    fn own_port(&self) -> RouteTable<()> {
        let not_found =
            |_: &Monitor| plain(StatusCode::NOT_FOUND, "this port serves /metrics, /readyz and /livez\n");
        let routes = vec![
            Route::any("/metrics", Access::Public, self.page(Monitor::metrics)),
            Route::any("/readyz", Access::Public, self.page(Monitor::readiness)),
            Route::any("/livez", Access::Public, self.page(|_| plain(StatusCode::OK, "ok\n"))),
            Route::fallback("/", Access::Public, self.page(not_found)),
        ];
        RouteTable::new(routes, Arc::new(NoLogin)).expect("the paths differ")
    }

    fn page<C>(&self, render: fn(&Monitor) -> Response<Body>) -> Handler<C> {
        handler(self, move |monitor, _, _| std::future::ready(Ok(render(&monitor))))
    }

    fn metrics(&self) -> Response<Body> {
        let mut text = Text::default();
        self.write_metrics(&mut text);
        requests::write_metrics(&mut text);
        serving::TaskFailures.write_metrics(&mut text);
        plain(StatusCode::OK, text.finish())
    }

    /// A gateway that has lost the store stays ready, because it goes on serving.
    fn readiness(&self) -> Response<Body> {
        if *self.draining.borrow() {
            plain(StatusCode::SERVICE_UNAVAILABLE, "draining\n")
        } else if !self.has_routes() {
            plain(StatusCode::SERVICE_UNAVAILABLE, "the routes are not loaded yet\n")
        } else {
            plain(StatusCode::OK, "ok\n")
        }
    }
}

fn report_failures(report: &mut Report, kind: &RequestKind, totals: &Totals, all: u64) {
    for &(reason, failed) in totals.failures() {
        report.failures.insert((kind.clone(), reason), Tally { failed, all: Some(all) });
    }
}

/// Ejected instances count as healthy, because the gateway still tries them. Fixed backends have no service and no checks.
fn without_instance(name: &str, route: &ActiveRoute) -> Option<Condition> {
    let service = &route.pools.first().filter(|pool| !pool.service.is_empty())?.service;
    let mut censuses = route.pools.iter().map(|pool| pool.status().0);
    censuses.all(|census| census.available + census.ejected == 0).then(|| {
        let cause = format!("the route {name} has no healthy instance of {service}, and answers 503");
        let advice = format!("start or register an instance; {} shows their checks", list_command(service));
        Condition::critical("route_without_instance", cause, advice)
            .about("service", service)
            .failing_route(name)
            .for_readers(
                "routes",
                name,
                format!("a route has no healthy instance of {service}, and answers 503"),
            )
    })
}

fn unanswered(name: &str, route: &ActiveRoute) -> Option<Condition> {
    let (count, seconds) = (route.stats.unanswered.count(now())?, UNANSWERED_AFTER.as_secs());
    let cause = format!(
        "the backends of route {name} have left its last {count} requests unanswered for {seconds} s or more"
    );
    let advice =
        "look at the backends' logs, or restart them; an HTTP check would take a hung one out of the route";
    let condition = Condition::critical("route_unanswered", cause, advice).failing_route(name);
    Some(condition.for_readers("routes", name, "the backends of a route leave its requests unanswered"))
}

fn stuck_backend(name: &str, route: &ActiveRoute) -> Option<Condition> {
    let stuck: Vec<_> = route.upstreams().flat_map(|upstream| upstream.stuck()).collect();
    let ((address, first), others) = stuck.split_first()?;
    let others =
        if others.is_empty() { String::new() } else { format!(", and {} more are stuck", others.len()) };
    let cause = format!("the backend {address} of route {name} {first}{others}");
    let advice = "look at its log, or restart it; no health check has noticed";
    Some(Condition::warning("backend_stuck", cause, advice).failing_route(name).for_readers(
        "routes",
        name,
        "a backend of a route is stuck",
    ))
}

fn write_requests(text: &mut Text, routes: &[(String, &ActiveRoute)]) {
    let name = "althing_gateway_requests_total";
    text.family(name, "counter", "Finished requests, by the class of their status.");
    for (label, route) in routes {
        let total = route.stats.requests.total();
        for class in 1..=5 {
            text.sample(name, &format!("{label},code=\"{class}xx\""), in_class(&total, class));
        }
    }
    let name = "althing_gateway_request_duration_seconds";
    text.family(name, "histogram", "Time from a request's head to the end of its response.");
    for (label, route) in routes {
        let histogram = route.stats.requests.durations();
        text.histogram(name, label, histogram.buckets, histogram.count, histogram.sum_seconds);
    }
    let name = "althing_gateway_requests_in_flight";
    text.family(name, "gauge", "Requests that count towards the concurrency limit.");
    routes.iter().for_each(|(label, route)| text.sample(name, label, route.stats.in_flight.get()));
}

fn write_backends(text: &mut Text, routes: &[(String, &ActiveRoute)]) {
    let mut pools = Vec::new();
    for (label, route) in routes {
        for upstream in route.upstreams() {
            let pool = if route.pools.len() > 1 { &upstream.service } else { upstream.role.name() };
            pools.push((format!("{label},pool={}", quoted(pool)), upstream.status()));
        }
    }
    let name = "althing_gateway_backends";
    text.family(name, "gauge", "A route's backends, by state.");
    for (labels, (census, _)) in &pools {
        for (state, count) in
            [("available", census.available), ("ejected", census.ejected), ("unhealthy", census.unhealthy)]
        {
            text.sample(name, &format!("{labels},state=\"{state}\""), count);
        }
    }
    let name = "althing_gateway_breaker_state";
    text.family(name, "gauge", "The circuit breaker: 0 closed, 1 half-open, 2 open.");
    for (labels, (_, breaker)) in &pools {
        let number = match breaker {
            BreakerState::Closed => 0,
            BreakerState::HalfOpen => 1,
            BreakerState::Open => 2,
        };
        text.sample(name, labels, number);
    }
}

fn plain(status: StatusCode, text: impl Into<bytes::Bytes>) -> Response<Body> {
    let mut response = Response::new(full_body(text));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, header::HeaderValue::from_static(prometheus::CONTENT_TYPE));
    response
}
