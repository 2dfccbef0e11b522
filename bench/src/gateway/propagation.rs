//! The time from a registration's acknowledgement to the first response of the new instance, in a small and a large service.

use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster::http::Connection;
use e2e::gateway::deployment::Deployment;
use report::table::Table;
use serde_json::json;

use super::proxies::Proxy;

/// Between requests while the instance is awaited.
const POLL_PAUSE: Duration = Duration::from_micros(200);
const WAIT_MAX: Duration = Duration::from_secs(30);
const REGISTRARS: u32 = 16;
/// The thread that applies changes. The snapshot file is written by another.
const FOLLOWER_THREAD: &str = "gateway-store";

/// Grows the service to `instances`, and times `registrations` at each size. `standalone` is the deployment's own.
pub fn run(
    deployment: &Deployment,
    standalone: &Proxy,
    origin_port: u16,
    instances: u32,
    registrations: u32,
) -> anyhow::Result<()> {
    let mut table = Table::new(&["other instances", "gateway", "p50", "p99", "cpu to apply a change"]);
    deployment.deregister(origin_port)?;
    for size in [0, instances] {
        eprintln!("registering {size} instances");
        register_critical(deployment, size, origin_port)?;
        deployment.wait_for_metric("backends{", size.into())?;
        // The first member acknowledges, so the second is the one that has to learn of it.
        for (name, port) in
            [("in another member", deployment.members[1].proxy), ("stand-alone", standalone.port)]
        {
            let before = standalone.cpu_time(Some(FOLLOWER_THREAD))?;
            let delays = time_registrations(deployment, port, origin_port, registrations)?;
            let cpu = (standalone.cpu_time(Some(FOLLOWER_THREAD))? - before) / (2 * registrations);
            let percentile = |percent: usize| {
                format!("{:.2} ms", delays[delays.len() * percent / 100].as_secs_f64() * 1e3)
            };
            let cpu =
                if port == standalone.port { format!("{} µs", cpu.as_micros()) } else { String::new() };
            table.add_row([size.to_string(), name.to_owned(), percentile(50), percentile(99), cpu]);
        }
    }
    println!(
        "From a registration's acknowledgement to the first routed response, {registrations} times each:\n{table}"
    );
    Ok(())
}

/// In ascending order.
fn time_registrations(
    deployment: &Deployment,
    port: u16,
    origin_port: u16,
    count: u32,
) -> anyhow::Result<Vec<Duration>> {
    let (mut connection, mut delays) = (Connection::open(port)?, Vec::new());
    let mut wait_for = |status: u16| {
        let began = Instant::now();
        while connection.send("GET /", "", "")?.status != status {
            ensure!(began.elapsed() < WAIT_MAX, "the gateway never answered {status}");
            std::thread::sleep(POLL_PAUSE);
        }
        Ok(began.elapsed())
    };
    for _ in 0..count {
        deployment.register("web", origin_port)?;
        delays.push(wait_for(200)?);
        deployment.deregister(origin_port)?;
        wait_for(503)?;
    }
    delays.sort();
    Ok(delays)
}

/// They are in the route's pool, but a TTL check starts critical, so no request goes to them.
fn register_critical(deployment: &Deployment, count: u32, port: u16) -> anyhow::Result<()> {
    let api_port = deployment.api_port();
    let registrar = |first: u32| {
        let mut connection = Connection::open(api_port)?;
        for number in (first..count).step_by(REGISTRARS as usize) {
            let id = format!("other-{number}");
            let instance = json!({ "Name": "web", "ID": id, "Address": "127.0.0.1", "Port": port, "Check": { "TTL": "1h" } });
            let response = connection.send("PUT /v1/agent/service/register", "", &instance.to_string())?;
            ensure!(response.status == 200, "{response:?}");
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let registrars: Vec<_> = (0..REGISTRARS).map(|first| scope.spawn(move || registrar(first))).collect();
        registrars.into_iter().try_for_each(|registrar| registrar.join().expect("no registrar panics"))
    })
}
