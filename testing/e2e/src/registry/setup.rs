//! What the parts share: a cluster with the registry, backends, curl and dig.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use cluster::process::Process;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};

/// Only reached if a check fails.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_EVERY: Duration = Duration::from_millis(200);
const CONDA_PACKAGES: &[&str] = &["consul=1.7.3", "traefik=3.7.1", "prometheus=2.34"];

pub const PY_CONSUL: &str = "py-consul==1.8.0";

/// Three members, each with a DNS port, whose checks may reach loopback.
pub struct Registry {
    pub cluster: Cluster,
    dns_ports: Vec<u16>,
}

impl Registry {
    pub fn start(althing: &Althing) -> anyhow::Result<Registry> {
        let ports = free_ports(6)?;
        let (member_ports, spare) = ports.split_at(3);
        let dns_ports: Vec<u16> = spare.iter().map(|(port, _)| *port).collect();
        let mut cluster =
            Cluster::plan_at(althing, member_ports)?.with_flags(&["--allow-outbound=127.0.0.1".to_owned()]);
        for (node, port) in cluster.nodes.iter_mut().zip(&dns_ports) {
            node.flags = vec![format!("--listen=dns=127.0.0.1:{port}")];
        }
        let registry = Registry { cluster: cluster.started()?, dns_ports };
        for member in 0..3 {
            eventually("the registry answers", || get(registry.http_port(member), "/v1/catalog/nodes"))?;
        }
        Ok(registry)
    }

    pub fn http_port(&self, member: usize) -> u16 {
        self.cluster.nodes[member].client_port
    }

    pub fn dns_port(&self, member: usize) -> u16 {
        self.dns_ports[member]
    }

    /// Registers a backend as an instance of `web`, with an HTTP check.
    pub fn register(&self, backend: &Backend, tags: &[&str]) -> anyhow::Result<()> {
        let check = json!({ "HTTP": format!("http://127.0.0.1:{}/health", backend.port), "Interval": "1s" });
        let definition =
            json!({ "Name": "web", "ID": backend.name, "Port": backend.port, "Tags": tags, "Check": check });
        put(self.http_port(0), "/v1/agent/service/register", &definition)
    }

    /// Starts a program whose output goes to a file, which a failure can quote.
    pub fn spawn(&self, command: &mut Command) -> anyhow::Result<(Process, PathBuf)> {
        spawn_logged(self.cluster.dir(), command)
    }
}

pub fn spawn_logged(dir: &Path, command: &mut Command) -> anyhow::Result<(Process, PathBuf)> {
    let (file, log) = tempfile::Builder::new().suffix(".log").tempfile_in(dir)?.keep()?;
    Ok((Process::start(command.stdout(file.try_clone()?).stderr(file))?, log))
}

/// Adds the end of a program's log to an error.
pub fn with_log<T>(log: &Path, result: anyhow::Result<T>) -> anyhow::Result<T> {
    result.with_context(|| {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("the client's log ends with:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
    })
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
    eventually(&format!("requests for {host} reach {expected:?}"), || {
        let request = || curl(proxy_port, "/", &["--header", &format!("Host: {host}")]);
        let mut names = (0..10).map(|_| request()).collect::<anyhow::Result<Vec<_>>>()?;
        names.sort();
        names.dedup();
        ensure!(names == expected, "they reach {names:?}");
        Ok(())
    })
}

/// Repeats an attempt until it succeeds.
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_EVERY),
            result => return result.with_context(|| format!("waited in vain until {what}")),
        }
    }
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
