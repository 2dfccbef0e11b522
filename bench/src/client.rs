//! The load: `althing bench` or `stock-client` as a process of its own, its JSON read back.

use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Cluster;
use serde::Serialize;
use serde_json::Value;

use crate::turns::{Extent, median};

/// What asks one cluster.
pub struct Client<'a> {
    binary: &'a Path,
    /// What `binary` takes before the workload's name.
    subcommand: &'static [&'static str],
    endpoints: String,
    /// The cluster's processes, whose CPU time and memory count.
    pids: Vec<u32>,
    extent: &'a Extent,
}

/// What one workload showed, or what it is to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Load {
    #[serde(rename = "operations_per_second")]
    pub per_second: f64,
    /// Of all processes, for each operation.
    #[serde(rename = "server_cpu_us")]
    pub cpu_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
}

/// What `althing bench` said.
pub struct Report(Value);

impl<'a> Client<'a> {
    /// A client of this cluster's founders: who joins may not serve yet.
    pub fn of(binary: &'a Path, cluster: &Cluster, extent: &'a Extent) -> Client<'a> {
        let founders: Vec<usize> = (0..cluster.nodes.len()).filter(|at| !cluster.nodes[*at].joins).collect();
        let address = |at: &usize| format!("127.0.0.1:{}", cluster.nodes[*at].client_port);
        let endpoints: Vec<String> = founders.iter().map(address).collect();
        let pids = (0..cluster.nodes.len()).filter_map(|index| cluster.pid(index)).collect();
        Client { binary, subcommand: &["--json", "bench"], endpoints: endpoints.join(","), pids, extent }
    }

    /// The same load, sent by the program `stock-client`.
    pub fn through_stock_client(self, binary: &'a Path) -> Client<'a> {
        Client { binary, subcommand: &[], ..self }
    }

    /// Writes every key once, which also warms the cluster up.
    pub fn fill(&self) -> anyhow::Result<Report> {
        let keys = self.extent.keys.to_string();
        self.run("put", &["--sequential", "--total", &keys], self.extent.clients)?.whole()
    }

    /// So many puts, of random keys.
    pub fn puts(&self, count: u64) -> anyhow::Result<Report> {
        self.run("put", &["--total", &count.to_string()], self.extent.clients)?.whole()
    }

    /// Runs a workload for as long as a round gives it.
    pub fn timed(&self, workload: &str, arguments: &[&str], clients: u32) -> anyhow::Result<Report> {
        let seconds = self.extent.seconds.to_string();
        self.run(workload, &[arguments, &["--duration", &seconds]].concat(), clients)?.whole()
    }

    fn run(&self, workload: &str, arguments: &[&str], clients: u32) -> anyhow::Result<Report> {
        let pids: Vec<String> = self.pids.iter().map(u32::to_string).collect();
        let output = Command::new(self.binary)
            .args(["--endpoints", &self.endpoints])
            .args(self.subcommand)
            .arg(workload)
            .args(["--clients", &clients.to_string(), "--conns", &self.extent.conns.min(clients).to_string()])
            .args(["--key-space", &self.extent.keys.to_string()])
            .args(["--value-size", &self.extent.value_size.to_string()])
            .args(["--pids", &pids.join(",")])
            .args(arguments)
            .output()
            .context("cannot start the client")?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let said = text(&output.stdout);
        let report = serde_json::from_str(&said)
            .with_context(|| format!("{workload} {arguments:?} failed: {}{said}", text(&output.stderr)))?;
        Ok(Report(report))
    }
}

impl Report {
    /// Itself, if nothing failed.
    pub fn whole(self) -> anyhow::Result<Report> {
        ensure!(self.number("/errors")? == 0.0, "requests failed: {}", self.0);
        Ok(self)
    }

    /// The figures of the workload.
    pub fn load(&self) -> anyhow::Result<Load> {
        let per_second = self.number("/operations_per_second")?;
        ensure!(per_second > 0.0, "nothing was answered: {}", self.0);
        Ok(Load {
            per_second,
            cpu_us: self.number("/server/cpu_us_per_operation")?,
            p50_us: self.number("/latency_us/p50")?,
            p90_us: self.number("/latency_us/p90")?,
            p99_us: self.number("/latency_us/p99")?,
        })
    }

    /// One number of it.
    pub fn number(&self, pointer: &str) -> anyhow::Result<f64> {
        let Report(report) = self;
        report.pointer(pointer).and_then(Value::as_f64).with_context(|| format!("no {pointer} in {report}"))
    }
}

/// What tells whether a round went as others did.
impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}/s {:.0} µs CPU", self.per_second, self.cpu_us)
    }
}

impl Load {
    /// The median of every figure.
    pub fn median(rounds: &[Load]) -> Load {
        Load::of(|figure| median(rounds.iter().map(figure)))
    }

    /// How many times as much as the `other` it is, figure by figure.
    pub fn ratio(&self, other: &Load) -> Load {
        Load::of(|figure| figure(self) / figure(other))
    }

    fn of(value: impl Fn(fn(&Load) -> f64) -> f64) -> Load {
        Load {
            per_second: value(|load| load.per_second),
            cpu_us: value(|load| load.cpu_us),
            p50_us: value(|load| load.p50_us),
            p90_us: value(|load| load.p90_us),
            p99_us: value(|load| load.p99_us),
        }
    }
}

/// A figure with as many digits as say something.
pub fn number(value: f64) -> String {
    match value {
        0.0 => "0".to_owned(),
        ..0.1 => format!("{value:.4}"),
        ..100.0 => format!("{value:.2}"),
        _ => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_ratios_are_taken_figure_by_figure() {
        let load = |per_second: f64, cpu_us: f64| Load { per_second, cpu_us, ..Load::default() };
        let median = Load::median(&[load(3.0, 10.0), load(1.0, 30.0), load(2.0, 20.0)]);
        assert_eq!(median, load(2.0, 20.0));
        let ratio = median.ratio(&load(4.0, 10.0));
        assert_eq!((ratio.per_second, ratio.cpu_us), (0.5, 2.0));
    }
}
