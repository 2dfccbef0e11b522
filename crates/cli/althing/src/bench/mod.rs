//! `althing bench`: measures any etcd endpoint, ours or not.
//!
//! ```text
//!   workload ──▶ load (clients on connections) ──▶ http2 ──▶ servers
//!                 └─▶ histogram, counts ──▶ report ◀── CPU time and memory of the servers (`--pids`)
//! ```
//!
//! The client shares the machine with the servers that it measures, so it must be cheap: one thread, no task and
//! no allocation for each request (`http2.rs`). Its own CPU time is in the report.

mod fanout;
mod headers;
mod http2;
mod load;
mod processes;
mod report;
mod workload;

use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::client::put::INPUT_BYTES_MAX;
use crate::client::{Client, ClientArgs, seconds};
use crate::failure::{Failure, Outcome};
use crate::output;

/// How long a measurement takes unless `--total` or `--duration` says otherwise.
const DURATION: Duration = Duration::from_secs(10);
/// The longest measurement: a year.
const SECONDS_MAX: u64 = 365 * 86_400;
/// The most clients or connections.
const CLIENTS_MAX: usize = 1_000_000;

/// `althing bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// The workload to run
    #[arg(value_enum)]
    workload: Workload,
    /// Concurrent requests; for watch-fanout, the number of watchers
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = client_count)]
    clients: usize,
    /// Connections, spread over the endpoints [default: one for every 8 clients]
    #[arg(long = "conns", value_name = "N", value_parser = client_count)]
    conns_asked: Option<usize>,
    /// Stop after this many requests
    #[arg(long, value_name = "N", conflicts_with = "seconds", value_parser = clap::value_parser!(u64).range(1..))]
    total: Option<u64>,
    /// Stop after this many seconds [default: 10]
    #[arg(long = "duration", value_name = "SECONDS", value_parser = seconds::parser(1..=SECONDS_MAX))]
    seconds: Option<u64>,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    key_space: u64,
    /// Use the keys in order, not at random
    #[arg(long)]
    sequential: bool,
    /// Size of a value, such as 256 or 4KiB
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = value_size)]
    value_size: usize,
    /// Use serializable reads, which do not contact the leader
    #[arg(long)]
    serializable: bool,
    /// Percentage of reads in the `mixed` workload
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(u64).range(..=100))]
    reads: u64,
    /// Send at this fixed rate, regardless of latency [default: as fast as responses arrive]
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Process ids of the servers, to measure their CPU time and memory
    #[arg(long, value_name = "PIDS", value_delimiter = ',')]
    pids: Vec<u32>,
    /// Random seed for keys and values
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    seed: u64,
    /// The number of connections, after defaults and limits.
    #[arg(skip)]
    conns: usize,
}

/// The requests that a benchmark sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Write a random key
    Put,
    /// Read a random key
    Range,
    /// Write a random key and read it back, in one transaction
    Txn,
    /// Reads and writes
    Mixed,
    /// One writer and many watchers of all keys; an operation is one event delivered to one watcher
    WatchFanout,
}

fn client_count(text: &str) -> Result<usize, String> {
    let count = text.trim().parse().ok().filter(|count| (1..=CLIENTS_MAX).contains(count));
    count.ok_or_else(|| format!("not a number from 1 to the limit of {CLIENTS_MAX}"))
}

fn value_size(text: &str) -> Result<usize, String> {
    match ::report::size::parse(text).map_err(|error| error.to_string())? {
        bytes @ ..=INPUT_BYTES_MAX => Ok(bytes as usize),
        _ => Err(format!("larger than the limit of {}", output::size(INPUT_BYTES_MAX))),
    }
}

/// Measures and reports. Succeeds only if every request did.
///
/// # Errors
/// Nobody answers, a server process that does not exist, or a connection that is lost for good.
pub fn run(client: &ClientArgs, args: &BenchArgs) -> Outcome {
    let endpoints = client.plaintext_endpoints("bench")?;
    let mut args = args.clone();
    args.conns = args.conns_asked.unwrap_or(args.clients.div_ceil(8)).min(args.clients);
    if args.conns_asked.is_some_and(|asked| asked > args.conns) {
        output::warning(format_args!("--conns is more than --clients: using {} connections", args.conns));
    }
    let runtime = crate::client::runtime()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        check_endpoints(&endpoints).await?;
        let before = processes::Usage::of(&args.pids)?;
        let own_before = processes::Usage::of(&[std::process::id()])?;
        let measured = match args.workload {
            Workload::WatchFanout => fanout::run(&endpoints, &args).await?,
            _ => load::run(&endpoints, &args).await?,
        };
        let server = processes::Usage::of(&args.pids)?.since(&before);
        let own = processes::Usage::of(&[std::process::id()])?.since(&own_before);
        report::print(&args, &measured, &server, &own, client.json)
    })
}

/// Asks every endpoint once, so that a wrong one is told before the measurement and not counted in it.
async fn check_endpoints(endpoints: &[String]) -> Result<(), Failure> {
    for endpoint in endpoints {
        let status = Client::to(std::slice::from_ref(endpoint)).status().await?;
        if status.leader == 0 {
            return Err(Failure::new(format_args!("{endpoint} has no leader")).next("althing status"));
        }
    }
    Ok(())
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// What a test changes as it needs.
    pub fn args(workload: Workload) -> BenchArgs {
        BenchArgs {
            workload,
            clients: 4,
            conns_asked: None,
            total: None,
            seconds: None,
            key_space: 100,
            sequential: false,
            value_size: 16,
            serializable: false,
            reads: 80,
            rate: None,
            pids: Vec::new(),
            seed: 1,
            conns: 1,
        }
    }
}
