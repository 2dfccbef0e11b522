//! A real Prometheus that watches a cluster.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use cluster::process::Logged;
use cluster::wait::eventually_within;
use cluster::{Cluster, free_ports, tools};
use serde_json::Value;
use tls::Options;

use super::rules::shortened;

/// How often members are asked, and alerts are looked over.
const INTERVAL: &str = "500ms";

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// What `ops/` holds.
pub fn ops(file: &str) -> PathBuf {
    tools::scripts_dir().join("../../ops").join(file)
}

/// A running Prometheus. Dropping it kills it.
pub struct Prometheus {
    process: Logged,
    port: u16,
    _directory: tempfile::TempDir,
}

/// A sample's labels and value.
pub type Sample = (Value, f64);

impl Prometheus {
    /// Has every member of `cluster` watched, with what `shown` says about certificates, and the alerts in `ops/` looked
    /// after, in shorter time.
    ///
    /// # Errors
    /// It does not start; what it wrote is in the message.
    pub fn start(binaries: &Path, cluster: &Cluster, shown: &Options) -> anyhow::Result<Prometheus> {
        let directory = tempfile::Builder::new().prefix("althing-e2e-prometheus-").tempdir()?;
        let at = |name: &str| directory.path().join(name);
        fs::write(at("alerts.yaml"), shortened(&fs::read_to_string(ops("prometheus/alerts.yaml"))?))?;
        fs::write(at("prometheus.yaml"), configuration(cluster, shown))?;
        let port = free_ports(1)?[0].0;
        let process = Logged::start(
            Command::new(binaries.join("prometheus"))
                .arg(format!("--config.file={}", at("prometheus.yaml").display()))
                .arg(format!("--storage.tsdb.path={}", at("data").display()))
                .arg(format!("--web.listen-address=127.0.0.1:{port}")),
        )?;
        let prometheus = Prometheus { process, port, _directory: directory };
        eventually_within(START_TIMEOUT, || prometheus.query("vector(1)"))
            .with_context(|| format!("prometheus does not serve:\n{}", prometheus.process.said()))?;
        Ok(prometheus)
    }

    /// What an expression is worth now.
    ///
    /// # Errors
    /// It is none, or there is no answer.
    pub fn query(&self, expression: &str) -> anyhow::Result<Vec<Sample>> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        // With version 1.0 the answer comes in one piece.
        write!(stream, "GET /api/v1/query?query={encoded} HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (_, body) = answer.split_once("\r\n\r\n").context("the answer has no body")?;
        let body: Value = serde_json::from_str(body)?;
        let result = body["data"]["result"].as_array();
        let result = result.with_context(|| format!("{expression}: {}", body["error"]))?;
        let sample =
            |sample: &Value| Some((sample["metric"].clone(), sample["value"][1].as_str()?.parse().ok()?));
        Ok(result.iter().filter_map(sample).collect())
    }

    /// The alerts that fire, with their severity.
    ///
    /// # Errors
    /// As for `query`.
    pub fn firing(&self) -> anyhow::Result<Vec<(String, String)>> {
        let text = |labels: &Value, name: &str| labels[name].as_str().unwrap_or_default().to_owned();
        let alerts = self.query("count by (alertname, severity) (ALERTS{alertstate=\"firing\"})")?;
        Ok(alerts.iter().map(|(labels, _)| (text(labels, "alertname"), text(labels, "severity"))).collect())
    }
}

fn configuration(cluster: &Cluster, shown: &Options) -> String {
    let file = |file: &Option<PathBuf>| file.clone().unwrap_or_default().display().to_string();
    let targets: Vec<String> =
        cluster.nodes.iter().map(|node| format!("\"127.0.0.1:{}\"", node.client_port)).collect();
    format!(
        "global: {{scrape_interval: {INTERVAL}, scrape_timeout: {INTERVAL}, evaluation_interval: {INTERVAL}}}\n\
         rule_files: [alerts.yaml]\n\
         scrape_configs:\n\
         - job_name: althing\n\
         \x20 scheme: https\n\
         \x20 tls_config: {{ca_file: {}, cert_file: {}, key_file: {}}}\n\
         \x20 static_configs: [{{targets: [{}]}}]\n",
        file(&shown.trusted_ca_file),
        file(&shown.cert_file),
        file(&shown.key_file),
        targets.join(", ")
    )
}
