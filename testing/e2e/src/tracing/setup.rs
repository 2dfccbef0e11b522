//! Members, a gateway in one of them and another alone, and a backend that OpenTelemetry's SDK traces.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::http::{Connection, call};
use cluster::process::Process;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Cluster, free_ports};
use serde_json::{Value, json};

const PACKAGES: &[&str] = &["opentelemetry-sdk==1.*", "opentelemetry-exporter-otlp==1.*"];

/// Dropping it kills every process.
pub struct Stage {
    pub cluster: Cluster,
    /// The ports of the first member's gateway, of the stand-alone one, and of the backend.
    pub member_gateway: u16,
    pub standalone_gateway: u16,
    pub backend: u16,
    /// The first member's Redis port.
    pub redis: u16,
    python: PathBuf,
    processes: Vec<Process>,
}

impl Stage {
    /// The backend writes to the last member, so that a trace has parts on several.
    pub fn start(althing: &Althing) -> anyhow::Result<Stage> {
        let python = tools::python_with("opentelemetry", PACKAGES)?;
        let ports = free_ports(althing.nodes() + 2)?;
        let [(member_gateway, standalone_gateway), (backend, redis), members @ ..] = &ports[..] else {
            unreachable!("there are more than two pairs")
        };
        let mut cluster = Cluster::plan_at(althing, members)?.with_flags(&[
            "--allow-outbound=127.0.0.1".to_owned(),
            format!("--trace-export=http://127.0.0.1:{backend}"),
            // A leader must outlast the slow disks.
            "--election-timeout=2500".to_owned(),
        ]);
        cluster.nodes[0].flags.push(format!("--listen=gateway=127.0.0.1:{member_gateway}"));
        cluster.nodes[0].flags.push(format!("--listen=redis=127.0.0.1:{redis}"));
        let store = members.last().context("no member")?.0;
        let backend_process = Process::start(
            Command::new(&python).arg(script("backend.py")).args([backend.to_string(), store.to_string()]),
        )?;
        let mut stage = Stage {
            cluster: cluster.started()?,
            member_gateway: *member_gateway,
            standalone_gateway: *standalone_gateway,
            backend: *backend,
            redis: *redis,
            python,
            processes: vec![backend_process],
        };
        stage.start_standalone()?;
        stage.add_route()?;
        Ok(stage)
    }

    /// A member's client port.
    pub fn port(&self, member: usize) -> u16 {
        self.cluster.nodes[member].client_port
    }

    /// Sends a request through a gateway with OpenTelemetry's SDK, and returns its trace id.
    pub fn order(&self, gateway: u16) -> anyhow::Result<String> {
        let ports = [gateway.to_string(), self.port(1).to_string()];
        Ok(tools::run(Command::new(&self.python).arg(script("client.py")).args(ports))?.trim().to_owned())
    }

    /// Posts JSON with a new sampled `traceparent`, and returns the trace id and the status.
    pub fn post_traced(&self, member: usize, path: &str, body: &Value) -> anyhow::Result<(String, u16)> {
        let id = format!("{:032x}", rand::random::<u128>());
        let header = format!("traceparent: 00-{id}-00f067aa0ba902b7-01\r\nx-request-id: request-{id}\r\n");
        let response =
            Connection::open(self.port(member))?.send(&format!("POST {path}"), &header, &body.to_string())?;
        Ok((id, response.status))
    }

    /// The output of a command.
    pub fn althing(&self, arguments: &[&str]) -> anyhow::Result<String> {
        tools::run(
            Command::new(self.cluster.program())
                .args(["--endpoints", &self.cluster.endpoints()])
                .args(arguments),
        )
    }

    /// The output of `althing trace`.
    pub fn trace(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.althing(&[&["trace"], arguments].concat())
    }

    /// The same with `--json`.
    pub fn trace_json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.trace(&[&["--json"], arguments].concat())?)?)
    }

    fn start_standalone(&mut self) -> anyhow::Result<()> {
        let dir = self.cluster.dir();
        let mut command = Command::new(self.cluster.program());
        command.args([
            "gateway",
            "--threads=1",
            "--allow-outbound=127.0.0.1",
            "--endpoints",
            &self.cluster.endpoints(),
        ]);
        command
            .arg(format!("--listen=127.0.0.1:{}", self.standalone_gateway))
            .arg("--data-dir")
            .arg(dir.join("gateway"));
        self.processes.push(Process::start(command.stderr(File::create(dir.join("gateway.log"))?))?);
        Ok(())
    }

    fn add_route(&self) -> anyhow::Result<()> {
        eventually(|| call(self.backend, "GET /", ""))?;
        let instance = json!({ "Name": "shop", "Address": "127.0.0.1", "Port": self.backend }).to_string();
        eventually(|| call(self.port(0), "PUT /v1/agent/service/register", &instance))?;
        eventually(|| call(self.port(0), "PUT /althing/v1/routes/shop", r#"{"service": "shop"}"#))?;
        for gateway in [self.member_gateway, self.standalone_gateway] {
            eventually(|| call(gateway, "GET /", ""))?;
        }
        Ok(())
    }
}

/// Checks that a trace has spans whose titles (`SERVICE: NAME`) begin like these, each the parent of the next.
pub fn ensure_chain(trace: &Value, chain: &[&str]) -> anyhow::Result<()> {
    let mut reached: Option<Vec<&Value>> = None;
    for wanted in chain {
        let is_child = |span: &&Value| reached.as_ref().is_none_or(|ids| ids.contains(&&span["parent_id"]));
        let found: Vec<&Value> = spans(trace)
            .filter(|span| title(span).starts_with(wanted))
            .filter(is_child)
            .map(|span| &span["span_id"])
            .collect();
        ensure!(!found.is_empty(), "no {wanted:?} at its place in {chain:?}: {trace:#}");
        reached = Some(found);
    }
    Ok(())
}

pub fn spans(trace: &Value) -> impl Iterator<Item = &Value> {
    trace["spans"].as_array().into_iter().flatten()
}

pub fn title(span: &Value) -> String {
    format!("{}: {}", span["service"].as_str().unwrap_or_default(), span["name"].as_str().unwrap_or_default())
}

fn script(name: &str) -> PathBuf {
    tools::scripts_dir().join("clients").join("tracing").join(name)
}
