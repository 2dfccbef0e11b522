//! A stand-alone gateway beside nginx, with one worker each, under `h2load`. Another nginx is the backend of both.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::http::{Connection, call};
use cluster::process::Process;
use cluster::{free_port, tools, wait};
use e2e::gateway::deployment::Deployment;
use serde_json::json;

use super::run::{client, positive};
use super::{Kind, Run};
use crate::turns::Extent;
use crate::usage::{cpu_time, resident_bytes};

const NGINX: &str = "/usr/sbin/nginx";
const BODY_BYTES: usize = 100;
const CONNECTIONS: u32 = 32;
const IDLE_CONNECTIONS: u32 = 8_000;

/// A process under measurement.
#[derive(Clone, Copy)]
struct Proxy {
    port: u16,
    pid: u32,
}

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let (dir, origin, port) = (tempfile::tempdir()?, free_port()?, free_port()?);
    let server = format!("server {{ listen 127.0.0.1:{origin}; return 200 {}; }}", "x".repeat(BODY_BYTES));
    let _origin = start_nginx(&dir.path().join("origin"), &server)?;
    // A plain keep-alive proxy, which adds no header and writes no log.
    let server = format!(
        "upstream origin {{ server 127.0.0.1:{origin}; keepalive 128; keepalive_requests 1000000000; }}
         server {{
             listen 127.0.0.1:{port};
             location / {{ proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}
         }}"
    );
    let nginx = start_nginx(&dir.path().join("proxy"), &server)?;
    wait::until("nginx forwards", || Ok(call(port, "GET /", "").is_ok()))?;
    let theirs = Proxy { port, pid: nginx.id() };
    let deployments = run.start(|build| {
        let deployment = Deployment::start(build)?;
        deployment.register("web", origin)?;
        deployment.enforce_route(&json!({ "service": "web" }))?;
        let pid = deployment.process.as_ref().context("no gateway")?.id();
        Ok((Proxy { port: deployment.standalone.proxy, pid }, deployment))
    })?;
    let ours = || deployments.iter().map(|(proxy, _)| *proxy);

    // Once and first, while no freed memory can be reused.
    match [theirs].into_iter().chain(ours()).map(idle_connection_bytes).collect::<anyhow::Result<Vec<_>>>() {
        Ok(bytes) => run.add((Kind::Memory, "nginx", "idle connection"), Some(bytes[0]), &bytes[1..]),
        Err(error) => run.fail(&error),
    }
    let extent = run.extent.clone();
    run.compare((Kind::Cpu, "nginx", "proxied request"), theirs, ours(), |it| {
        cpu_us_per_request(*it, &extent)
    });
    Ok(())
}

fn start_nginx(dir: &Path, servers: &str) -> anyhow::Result<Process> {
    fs::create_dir_all(dir)?;
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr crit;
         events {{ worker_connections {}; }}
         http {{ access_log off; keepalive_requests 1000000000; {} {servers} }}",
        IDLE_CONNECTIONS + 1_000,
        temporary.join(" ")
    );
    fs::write(dir.join("nginx.conf"), config)?;
    Process::start(Command::new(NGINX).arg("-p").arg(dir).args(["-c", "nginx.conf", "-e", "stderr"]))
}

fn cpu_us_per_request(proxy: Proxy, extent: &Extent) -> anyhow::Result<f64> {
    let arguments = format!(
        "--h1 --clients={CONNECTIONS} --duration={} http://127.0.0.1:{}/",
        extent.seconds, proxy.port
    );
    let before = cpu_time(&[proxy.pid])?;
    let output = tools::run(client("h2load", extent).args(arguments.split(' ')))?;
    let cpu = cpu_time(&[proxy.pid])?.saturating_sub(before);
    let count = |word: &str| {
        let line = output.lines().find(|line| line.starts_with("requests: "))?;
        line.split(", ").find_map(|part| part.strip_suffix(word)?.trim().parse::<f64>().ok())
    };
    let (succeeded, failed) =
        count("succeeded").zip(count("failed")).with_context(|| format!("h2load said:\n{output}"))?;
    ensure!(succeeded > 0.0 && failed == 0.0, "requests failed:\n{output}");
    Ok(cpu.as_secs_f64() * 1e6 / succeeded)
}

/// The growth of resident memory for each connection that has made one request and stays open.
fn idle_connection_bytes(proxy: Proxy) -> anyhow::Result<f64> {
    let open = || {
        let mut connection = Connection::open(proxy.port)?;
        ensure!(connection.send("GET /", "", "")?.status == 200, "a proxy does not forward");
        Ok(connection)
    };
    open()?;
    let before = resident_bytes(proxy.pid)?;
    let connections = (0..IDLE_CONNECTIONS).map(|_| open()).collect::<anyhow::Result<Vec<_>>>()?;
    std::thread::sleep(Duration::from_millis(200));
    positive(resident_bytes(proxy.pid)?.saturating_sub(before) as f64 / connections.len() as f64)
}
