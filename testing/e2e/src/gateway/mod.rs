//! The gateway under load, in members and alone, while backends, routes and members come and go.

pub mod deployment;
mod freeze;
mod load;
mod long;
mod nginx;

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::http::{Connection, call};
use cluster::tools::Althing;
use cluster::wait;
use rustix::process::Signal;
use serde_json::json;

use self::deployment::Deployment;
use self::load::{Backend, under_load};

const BACKENDS: usize = 5;
const AVAILABLE: &str = r#"backends{route="web",pool="all",state="available"}"#;
const POLICIES: [&str; 8] =
    ["random", "round-robin", "weighted", "least-connections", "p2c", "ring", "maglev", "bounded-load"];

/// What `e2e gateway` runs.
#[derive(Clone, Debug, clap::Args)]
pub struct GatewayOptions {
    /// 1,000 changes of routes instead of 40; also grpcio, websockets, Pebble, http-cache-tests, more of nginx, a slow client, and saturation by wrk
    #[arg(long)]
    all: bool,
    /// Only the HTTPS sites: Pebble, HAProxy and http-cache-tests
    #[arg(long, conflicts_with = "all")]
    sites: bool,
    /// Only a frozen backend, beside HAProxy's leastconn
    #[arg(long, conflicts_with_all = ["all", "sites"])]
    frozen: bool,
    /// Only generated sites and requests, beside nginx
    #[arg(long, conflicts_with_all = ["all", "sites", "frozen"])]
    generated: bool,
}

/// # Errors
/// A request fails that should not, or the reverse.
pub fn run(althing: &Althing, options: &GatewayOptions) -> anyhow::Result<()> {
    if options.frozen {
        return long::frozen_backend(althing);
    }
    if options.generated {
        return nginx::search(althing, nginx::MEDIUM);
    }
    if options.sites {
        return long::sites(althing);
    }
    let mut deployment = Deployment::start(althing)?;
    freeze::run(&deployment).context("freezing a gateway")?;
    let mut backends = (0..BACKENDS).map(|_| Backend::start()).collect::<anyhow::Result<Vec<_>>>()?;
    backends.iter().try_for_each(|backend| deployment.register("web", backend.port))?;
    kill_a_backend(&deployment, &mut backends).context("killing a backend")?;
    let route_changes = if options.all { 1_000 } else { 40 };
    replace_everything(&deployment, &mut backends, route_changes).context("replacing backends and routes")?;
    stay_within_the_budget(&deployment, &backends).context("with every backend failing")?;
    trip_the_breaker(&deployment, &backends).context("tripping the breaker")?;
    std::thread::scope(|scope| {
        // Losing the quorum is mostly waiting.
        let search =
            scope.spawn(|| nginx::search(althing, if options.all { nginx::LONG } else { nginx::SHORT }));
        lose_the_quorum(&mut deployment, &backends).context("losing the quorum")?;
        search.join().expect("the search does not panic").context("with random nginx configurations")
    })?;
    if options.all {
        long::saturate(&deployment).context("saturating the gateways")?;
        long::slow_client(&deployment).context("with a slow client")?;
        long::stock_clients(&mut deployment, althing).context("with stock clients")?;
        long::sites(althing).context("with two HTTPS sites")?;
        long::replace_under_load(althing).context("replacing a gateway")?;
        nginx::compare_examples(althing).context("comparing with nginx")?;
    }
    Ok(())
}

/// The backend has no health check, so the registry never learns of its death.
fn kill_a_backend(deployment: &Deployment, backends: &mut Vec<Backend>) -> anyhow::Result<()> {
    deployment.enforce_route(&json!({ "service": "web", "policy": "round-robin" }))?;
    let (victim, gateways) = (backends.pop().context("no backend")?, deployment.both());
    let port = victim.port;
    let requests = under_load(&gateways, &["GET", "PUT"], || {
        drop(victim);
        gateways.iter().try_for_each(|gateway| {
            wait::until("it is ejected", || Ok(gateway.metric("ejections_total")? > 0))
        })
    })?;
    let retries = gateways[0].metric("retries_total")? + gateways[1].metric("retries_total")?;
    println!(
        "kill -9 of one backend of {BACKENDS}: none of {requests} requests failed; {retries} were retried"
    );
    deployment.deregister(port)?;
    backends.push(Backend::start()?);
    deployment.register("web", backends[BACKENDS - 1].port)
}

/// A replaced backend answers 500 from then on, and keeps its WebSockets open.
fn replace_everything(
    deployment: &Deployment,
    backends: &mut [Backend],
    route_changes: usize,
) -> anyhow::Result<()> {
    let mut sockets = Vec::new();
    for gateway in deployment.both().into_iter().cycle().take(2 * BACKENDS) {
        let mut socket = Connection::open(gateway.proxy)?;
        let response = socket.send("GET /", "Upgrade: websocket\r\nConnection: upgrade\r\n", "")?;
        ensure!(response.status == 101, "{response:?}");
        sockets.push(socket);
    }
    let mut retired = Vec::new();
    let requests = under_load(&deployment.both(), &["GET", "POST"], || {
        for backend in backends {
            let old = std::mem::replace(backend, Backend::start()?);
            deployment.register("web", backend.port)?;
            deployment.wait_for_metric(AVAILABLE, BACKENDS as u64 + 1)?;
            deployment.deregister(old.port)?;
            deployment.wait_for_metric(AVAILABLE, BACKENDS as u64)?;
            wait::until("it has drained", || has_drained(&old))?;
            old.answer_with(500)?;
            retired.push(old);
        }
        for (number, policy) in (1..=route_changes).zip(POLICIES.iter().cycle()) {
            deployment.put_route(
                &json!({ "service": "web", "policy": policy, "max_concurrent": 1_000 + number }),
            )?;
        }
        deployment.enforce_route(&json!({ "service": "web" }))
    })?;
    sockets.iter_mut().try_for_each(|socket| socket.echo("still open")).context("a WebSocket was cut")?;
    println!(
        "replaced {BACKENDS} backends and changed the route {route_changes} times: none of {requests} requests failed, and {} \
         WebSockets stayed open",
        sockets.len()
    );
    Ok(())
}

fn has_drained(backend: &Backend) -> anyhow::Result<bool> {
    backend.answer_with(200)?;
    std::thread::sleep(Duration::from_millis(150));
    Ok(backend.answer_with(200)? == 0)
}

fn stay_within_the_budget(deployment: &Deployment, backends: &[Backend]) -> anyhow::Result<()> {
    const CLIENTS: u64 = 10;
    const REQUESTS: u64 = 400;
    // The changed settings make a new pool, whose budget is at most as old as this.
    let began = Instant::now();
    deployment.enforce_route(&json!({ "service": "web", "breaker_after": 0, "retries": 4 }))?;
    answer_with(backends, 503)?;
    let port = deployment.standalone.proxy;
    let client = || {
        let mut connection = Connection::open(port)?;
        (0..REQUESTS / CLIENTS).try_for_each(|_| connection.send("GET /", "", "").map(drop))
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        clients.into_iter().try_for_each(|client| client.join().expect("no client panics"))
    })?;
    let (attempts, budget) =
        (answer_with(backends, 200)?, REQUESTS * 6 / 5 + 10 * (began.elapsed().as_secs() + 1));
    ensure!(
        REQUESTS < attempts && attempts <= budget,
        "{attempts} attempts for {REQUESTS} requests, budget {budget}"
    );
    println!(
        "every backend failing: {attempts} attempts for {REQUESTS} requests, within the budget of {budget}"
    );
    Ok(())
}

fn trip_the_breaker(deployment: &Deployment, backends: &[Backend]) -> anyhow::Result<()> {
    deployment.enforce_route(&json!({ "service": "web", "breaker_for": "300ms", "eject_after": 0 }))?;
    let mut connection = Connection::open(deployment.standalone.proxy)?;
    let mut send_until =
        |what, status| wait::until(what, || Ok(connection.send("GET /", "", "")?.status == status));
    answer_with(backends, 500)?;
    send_until("the breaker opens", 503)?;
    let before = answer_with(backends, 500)?;
    send_until("a probe passes", 500)?;
    send_until("the breaker is open again", 503)?;
    let probes = answer_with(backends, 200)?;
    send_until("the breaker closes", 200)?;
    ensure!(deployment.standalone.metric("breaker_state")? == 0, "the breaker is not closed");
    ensure!(probes < before, "{probes} probes");
    println!(
        "the breaker opened after {before} failures, let {probes} probe through, and closed when the backends recovered"
    );
    Ok(())
}

fn lose_the_quorum(deployment: &mut Deployment, backends: &[Backend]) -> anyhow::Result<()> {
    let (gateways, count) = (deployment.both(), deployment.cluster.nodes.len());
    let keyed = |port| Connection::open(port)?.send("POST /order", "Idempotency-Key: 1\r\n", "one");
    deployment.enforce_route(&json!({ "service": "web", "idempotency": "optional" }))?;
    let first = keyed(gateways[1].proxy)?;
    let requests = under_load(&gateways, &["GET", "POST"], || {
        (1..count).try_for_each(|index| deployment.cluster.stop(index, Signal::KILL).map(drop))?;
        wait::until(
            "the member has no leader",
            || Ok(call(deployment.api_port(), "GET /health", "").is_err()),
        )
    })?;

    deployment.cluster.stop(0, Signal::KILL)?;
    deployment.start_standalone(&[])?;
    deployment.cluster.spawn(0)?;
    wait::until("the member's gateway listens", || Ok(Connection::open(gateways[0].proxy).is_ok()))?;
    gateways
        .iter()
        .try_for_each(|gateway| call(gateway.proxy, "GET /", "").map(drop))
        .context("after a restart")?;
    println!(
        "without a quorum: none of {requests} requests failed, and both gateways served at once after kill -9 and a restart"
    );

    (1..count).try_for_each(|index| deployment.cluster.spawn(index))?;
    (0..count).try_for_each(|index| deployment.cluster.wait_until_serving(index))?;
    deployment.wait_for_metric("store_connected", 1)?;
    answer_with(backends, 200)?;
    let again = keyed(gateways[0].proxy)?;
    ensure!(
        again.head.contains("idempotent-replayed: true") && again.body == first.body,
        "{first:?}, then {again:?}"
    );
    ensure!(answer_with(backends, 200)? == 0, "the repeated request reached a backend");
    println!("after all members were killed, another gateway replayed the response to an Idempotency-Key");
    deployment.enforce_route(&json!({ "service": "web" }))
}

/// Returns the requests that all of them have had since the last call.
fn answer_with(backends: &[Backend], status: u16) -> anyhow::Result<u64> {
    backends.iter().map(|backend| backend.answer_with(status)).sum()
}
