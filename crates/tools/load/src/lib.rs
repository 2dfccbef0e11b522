//! The load generator of `althing bench`. It measures any etcd endpoint, ours or not.
//!
//! ```text
//!   workload ──▶ requests (clients on connections) ──▶ http2 ──▶ servers
//!                 └─▶ histogram, counts ──▶ summary ◀── CPU time and memory of the servers (`--pids`)
//! ```
//!
//! The client shares the machine with the servers that it measures, so it must be cheap: one thread, no task and
//! no allocation for each request (`http2.rs`). Its own CPU time is in the report.

mod fanout;
mod headers;
mod http2;
mod processes;
mod requests;
mod summary;
mod workload;

use std::time::Duration;

use client::Client;
use report::failure::{Failure, Outcome};

/// How long a measurement takes unless the settings say otherwise.
const DURATION: Duration = Duration::from_secs(10);

/// What to measure, and for how long.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The requests to send.
    pub workload: Workload,
    /// Concurrent requests, or watchers. At least 1.
    pub clients: usize,
    /// Connections, spread over the endpoints. From 1 to `clients`.
    pub conns: usize,
    /// Stop after this many requests.
    pub total: Option<u64>,
    /// Stop after this many seconds.
    pub seconds: Option<u64>,
    /// The number of distinct keys. At least 1.
    pub key_space: u64,
    /// Whether keys are used in order, not at random.
    pub sequential: bool,
    /// The size of a value in bytes.
    pub value_size: usize,
    /// Whether reads are serializable.
    pub serializable: bool,
    /// The percentage of reads in [`Workload::Mixed`].
    pub reads: u64,
    /// Requests per second, regardless of latency; `None` sends as fast as responses arrive.
    pub rate: Option<u64>,
    /// The servers' processes, whose CPU time and memory are measured.
    pub pids: Vec<u32>,
    /// Determines keys and values.
    pub seed: u64,
}

/// The requests that a benchmark sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Writes.
    Put,
    /// Reads.
    Range,
    /// Transactions that write a key and read it back.
    Txn,
    /// Reads and writes.
    Mixed,
    /// One writer, and many watchers of all keys.
    WatchFanout,
}

/// Measures and reports. Succeeds only if every request did.
///
/// # Errors
/// Nobody answers, a server process that does not exist, or a connection that is lost for good.
pub fn run(endpoints: &[String], args: &Settings, json: bool) -> Outcome {
    let runtime = client::runtime()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        check_endpoints(endpoints).await?;
        let before = processes::Usage::of(&args.pids)?;
        let own_before = processes::Usage::of(&[std::process::id()])?;
        let measured = match args.workload {
            Workload::WatchFanout => fanout::run(endpoints, args).await?,
            _ => requests::run(endpoints, args).await?,
        };
        let server = processes::Usage::of(&args.pids)?.since(&before);
        let own = processes::Usage::of(&[std::process::id()])?.since(&own_before);
        summary::print(args, &measured, &server, &own, json)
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
mod tests {
    use super::*;

    /// What a test changes as it needs.
    pub fn args(workload: Workload) -> Settings {
        Settings {
            workload,
            clients: 4,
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
