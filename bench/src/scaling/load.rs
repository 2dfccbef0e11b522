//! `SET` from several processes of `redis-benchmark` at once, each at the leader of its keyspace.

use std::fmt;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use cluster::tools;
use e2e::redis::programs;

use super::deployment::Deployment;
use super::usage::cpu_time;
use crate::turns::median;

/// Requests of each client in the first trial run.
const TRIAL_REQUESTS: u32 = 20;

/// A workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Load {
    /// The keyspace of each process, in order.
    pub keyspaces: &'static [usize],
    /// Connections of all processes, each with one request in flight.
    pub clients: u32,
    pub value_bytes: u32,
    /// Keys in each keyspace.
    pub keys: u32,
}

/// A workload and its length: `redis-benchmark` counts requests, not time.
pub struct SizedLoad {
    load: Load,
    requests: u32,
}

#[derive(Clone, Copy)]
pub struct Figures {
    pub per_second: f64,
    /// The median of the processes' medians.
    pub p50_ms: f64,
    /// That of the slowest process.
    pub p99_ms: f64,
    /// Of all members, for each request.
    pub cpu_us: f64,
}

/// What one process reports.
struct Latency {
    p50_ms: f64,
    p99_ms: f64,
}

impl Load {
    /// How many groups are busy.
    pub fn groups(&self) -> usize {
        self.keyspaces.chunk_by(usize::eq).count()
    }

    /// Finds how many requests take `duration`, by two short runs that also warm the cluster up.
    pub fn sized_for(self, deployment: &Deployment, duration: Duration) -> anyhow::Result<SizedLoad> {
        let mut sized = SizedLoad { load: self, requests: self.clients * TRIAL_REQUESTS };
        for duration in [duration / 4, duration] {
            let requests = sized.run(deployment)?.per_second * duration.as_secs_f64();
            sized.requests = self.clients.max(requests as u32);
        }
        Ok(sized)
    }
}

impl SizedLoad {
    pub fn run(&self, deployment: &Deployment) -> anyhow::Result<Figures> {
        let ports = self.load.keyspaces.iter().map(|keyspace| deployment.leader_port(*keyspace));
        let ports = ports.collect::<anyhow::Result<Vec<u16>>>()?;
        let processes = ports.len() as u32;
        let (clients, requests) = (self.load.clients / processes, self.requests / processes);
        let pids = deployment.pids();
        let (cpu_before, started) = (cpu_time(&pids)?, Instant::now());
        let latencies = std::thread::scope(|scope| {
            let start = |port: u16| scope.spawn(move || self.benchmark(port, clients, requests));
            let running: Vec<_> = ports.into_iter().map(start).collect();
            let ended = running
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow!("a client has panicked"))?);
            ended.collect::<anyhow::Result<Vec<Latency>>>()
        })?;
        let (elapsed, total) = (started.elapsed(), f64::from(requests * processes));
        Ok(Figures {
            per_second: total / elapsed.as_secs_f64(),
            p50_ms: median(latencies.iter().map(|latency| latency.p50_ms)),
            p99_ms: latencies.iter().map(|latency| latency.p99_ms).fold(0.0, f64::max),
            cpu_us: cpu_time(&pids)?.saturating_sub(cpu_before).as_secs_f64() * 1e6 / total,
        })
    }

    /// `redis-benchmark` fails at the first error reply.
    fn benchmark(&self, port: u16, clients: u32, requests: u32) -> anyhow::Result<Latency> {
        let Load { value_bytes, keys, .. } = self.load;
        let arguments =
            format!("-p {port} -t set -c {clients} -n {requests} -d {value_bytes} -r {keys} --csv");
        let output = tools::run(Command::new(programs::tool("redis-benchmark")?).args(arguments.split(' ')))?;
        let column = |title| csv_number(&output, title).with_context(|| format!("no {title} in {output:?}"));
        Ok(Latency { p50_ms: column("p50_latency_ms")?, p99_ms: column("p99_latency_ms")? })
    }
}

/// The number below `title`, in the last row.
fn csv_number(csv: &str, title: &str) -> Option<f64> {
    let mut rows = csv.lines().rev().map(|line| line.split(',').map(|cell| cell.trim_matches('"')));
    let (values, titles) = (rows.next()?, rows.next()?);
    titles.zip(values).find(|(found, _)| *found == title)?.1.parse().ok()
}

impl Figures {
    /// The median of every figure.
    pub fn median(rounds: &[Figures]) -> Figures {
        let of = |figure: fn(&Figures) -> f64| median(rounds.iter().map(figure));
        Figures {
            per_second: of(|round| round.per_second),
            p50_ms: of(|round| round.p50_ms),
            p99_ms: of(|round| round.p99_ms),
            cpu_us: of(|round| round.cpu_us),
        }
    }
}

impl fmt::Display for SizedLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Load { clients, value_bytes, .. } = self.load;
        write!(f, "{clients} clients, {value_bytes} bytes, {} groups", self.load.groups())
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}/s {:.0} µs CPU", self.per_second, self.cpu_us)
    }
}
