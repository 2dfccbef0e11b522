//! What the parts share: a cluster with the registry, backends, curl and dig.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::until_ok;
use serde_json::{Value, json};

const CONDA_PACKAGES: &[&str] = &["consul=1.7.3", "traefik=3.7.1", "prometheus=2.34"];

pub const PY_CONSUL: &str = "py-consul==1.8.0";

/// Starts three members, each with a DNS port, whose checks may reach loopback.
pub fn start(althing: &Althing) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan(althing, 3)?
        .with_flags(&["--allow-outbound=127.0.0.1"])
        .with_ports(&["dns"])?
        .started()?;
    for port in cluster.ports("default") {
        until_ok("the registry answers", || get(port, "/v1/catalog/nodes"))?;
    }
    Ok(cluster)
}

/// An HTTP server that answers with its name. When unhealthy it fails only `/health`, so that only the registry can tell.
pub struct Backend {
    pub name: &'static str,
    pub port: u16,
    is_healthy: Arc<AtomicBool>,
}

impl Backend {
    pub fn start(name: &'static str) -> anyhow::Result<Backend> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let backend = Backend {
            name,
            port: listener.local_addr()?.port(),
            is_healthy: Arc::new(AtomicBool::new(true)),
        };
        let is_healthy = backend.is_healthy.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let is_healthy = is_healthy.load(Ordering::Relaxed);
                std::thread::spawn(move || answer(stream, name, is_healthy));
            }
        });
        Ok(backend)
    }

    /// Registers it as an instance of `web`, with an HTTP check.
    pub fn register(&self, cluster: &Cluster, tags: &[&str]) -> anyhow::Result<()> {
        let check = json!({ "HTTP": format!("http://127.0.0.1:{}/health", self.port), "Interval": "1s" });
        let definition =
            json!({ "Name": "web", "ID": self.name, "Port": self.port, "Tags": tags, "Check": check });
        put(cluster.port("default", 0), "/v1/agent/service/register", &definition)
    }

    pub fn fail(&self) {
        self.is_healthy.store(false, Ordering::Relaxed);
    }
}

fn answer(mut stream: TcpStream, name: &str, is_healthy: bool) -> std::io::Result<()> {
    let head: Vec<String> =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let (status, body) = match head.first().and_then(|line| line.split(' ').nth(1)) {
        Some("/health") if !is_healthy => ("503 Service Unavailable", ""),
        Some("/metrics") => ("200 OK", "example 1\n"),
        _ => ("200 OK", name),
    };
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

/// Waits until ten requests through a proxy are answered by exactly these backends.
pub fn await_backends(proxy_port: u16, host: &str, expected: &[&str]) -> anyhow::Result<()> {
    until_ok(&format!("requests for {host} reach {expected:?}"), || {
        let request = || curl(proxy_port, "/", &["--header", &format!("Host: {host}")]);
        let mut names = (0..10).map(|_| request()).collect::<anyhow::Result<Vec<_>>>()?;
        names.sort();
        names.dedup();
        ensure!(names == expected, "they reach {names:?}");
        Ok(())
    })
}

pub fn get(port: u16, path: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&curl(port, path, &[])?)?)
}

pub fn put(port: u16, path: &str, body: &Value) -> anyhow::Result<()> {
    curl(port, path, &["--request", "PUT", "--data-binary", &body.to_string()]).map(drop)
}

pub fn curl(port: u16, path: &str, options: &[&str]) -> anyhow::Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--max-time", "30"]);
    tools::run(curl.args(options).arg(format!("http://127.0.0.1:{port}{path}")))
}

pub fn dig(port: u16, arguments: &str) -> anyhow::Result<String> {
    tools::run(
        Command::new("dig").args(["-r", "@127.0.0.1", "-p", &port.to_string()]).args(arguments.split(' ')),
    )
}

/// Consul, Traefik or Prometheus. Debian's Prometheus lacks `consul_sd`.
pub fn conda_program(name: &str) -> anyhow::Result<PathBuf> {
    Ok(tools::conda_programs("registry-clients", CONDA_PACKAGES)?.join(name))
}

pub fn script(name: &str) -> PathBuf {
    tools::scripts_dir().join("clients/registry").join(name)
}
