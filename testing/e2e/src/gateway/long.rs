//! The checks that take long or need other programs.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::free_ports;
use cluster::http::Connection;
use cluster::tools::{self, Althing};
use serde_json::{Value, json};
use tls::testing::{Authority, Wish};

use super::deployment::Deployment;

const SATURATION_SECONDS: u32 = 8;
const CONNECTIONS: u32 = 200;
const STOCK_CLIENTS: [&str; 2] = ["grpcio==1.86.1", "websockets==15.0.1"];

/// Floods every member's gateway. Most requests are refused by the concurrency limit, so the gateways' threads never wait.
pub(super) fn saturate(deployment: &Deployment) -> anyhow::Result<()> {
    deployment.enforce_route(&json!({ "service": "web", "max_concurrent": 16 }))?;
    let before = terms(deployment)?;
    let flood = |port: u16| {
        let flags = ["-t1".to_owned(), format!("-c{CONNECTIONS}"), format!("-d{SATURATION_SECONDS}s")];
        tools::run(Command::new("wrk").args(flags).arg(format!("http://127.0.0.1:{port}/")))
    };
    std::thread::scope(|scope| {
        let floods: Vec<_> =
            deployment.members.iter().map(|gateway| scope.spawn(|| flood(gateway.proxy))).collect();
        floods.into_iter().try_for_each(|flood| flood.join().expect("no flood panics").map(drop))
    })
    .context("Debian's package wrk is needed")?;
    let shed = deployment
        .members
        .iter()
        .map(|gateway| gateway.metric("overloaded_total"))
        .sum::<anyhow::Result<u64>>()?;
    let after = terms(deployment)?;
    ensure!(shed > 0, "the gateways were not saturated");
    ensure!(before == after, "the terms went from {before:?} to {after:?}");
    println!(
        "every member's gateway saturated for {SATURATION_SECONDS} s ({shed} requests shed): no election"
    );
    Ok(())
}

/// The term of each keyspace on each member.
fn terms(deployment: &Deployment) -> anyhow::Result<Vec<String>> {
    let mut terms = Vec::new();
    for node in &deployment.cluster.nodes {
        for keyspace in ["default", "system"] {
            let header = format!("althing-keyspace: {keyspace}\r\n");
            let status =
                Connection::open(node.client_port)?.send("POST /v3/maintenance/status", &header, "{}")?;
            let term = serde_json::from_str::<Value>(&status.body)?["raftTerm"].as_str().map(str::to_owned);
            terms.push(term.with_context(|| format!("no term in {status:?}"))?);
        }
    }
    Ok(terms)
}

/// A client that sends its headers a byte at a time is cut off.
pub(super) fn slow_client(deployment: &Deployment) -> anyhow::Result<()> {
    let (mut stream, began) =
        (TcpStream::connect(("127.0.0.1", deployment.standalone.proxy))?, Instant::now());
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web.test\r\nX-Slow: ")?;
    while stream.write_all(b"x").is_ok() {
        ensure!(began.elapsed() < Duration::from_secs(60), "the connection is still open");
        std::thread::sleep(Duration::from_millis(200));
    }
    println!("a client that trickled its headers was cut off after {} s", began.elapsed().as_secs());
    Ok(())
}

pub(super) fn stock_clients(deployment: &mut Deployment, althing: &Althing) -> anyhow::Result<()> {
    let (authority, port) = (Authority::new(), free_ports(1)?[0].0);
    let shown = authority.options("gateway", Wish::default());
    deployment.start_standalone(&[
        format!("--listen=tls://127.0.0.1:{port}"),
        format!("--cert-file={}", shown.cert_file.unwrap_or_default().display()),
        format!("--key-file={}", shown.key_file.unwrap_or_default().display()),
    ])?;
    deployment.enforce_route(&json!({ "service": "web", "host": "web.test" }))?;
    let mut python = Command::new(tools::python_with("gateway", &STOCK_CLIENTS)?);
    python.arg(tools::scripts_dir().join("clients/gateway/stock_clients.py")).arg(&althing.binary);
    tools::run(
        python.args([deployment.cluster.endpoints(), port.to_string()]).arg(authority.certificate_file()),
    )?;
    println!(
        "grpcio (unary, bidirectional, errors, a stopped backend) and websockets work through the gateway over TLS"
    );
    Ok(())
}

/// ACME with Pebble, the PROXY protocol with HAProxy, and http-cache-tests. The script starts gateways of its own.
pub(super) fn sites(althing: &Althing) -> anyhow::Result<()> {
    tools::install(&["pebble", "haproxy", "openssl"])?;
    let modules = tools::node_modules_with(&["http-cache-tests@0.4.5"])?.join("node_modules");
    let script = tools::scripts_dir().join("clients/gateway/sites.py");
    println!(
        "{}",
        tools::run(Command::new("python3").arg("-B").arg(script).arg(&althing.binary).arg(modules))?
            .trim_end()
    );
    Ok(())
}

/// The script starts a member and gateways of its own.
pub(super) fn replace_under_load(althing: &Althing) -> anyhow::Result<()> {
    let mut python = Command::new(tools::python_with("gateway", &STOCK_CLIENTS)?);
    python.arg("-B").arg(tools::scripts_dir().join("clients/gateway/replace.py")).arg(&althing.binary);
    println!("{}", tools::run(&mut python)?.trim_end());
    Ok(())
}

pub(super) fn frozen_backend(althing: &Althing) -> anyhow::Result<()> {
    tools::install(&["haproxy"])?;
    let script = tools::scripts_dir().join("clients/gateway/frozen.py");
    println!(
        "{}",
        tools::run(Command::new("python3").arg("-B").arg(script).arg(&althing.binary))?.trim_end()
    );
    Ok(())
}
