//! The flags of `althing bench`. The crate `load` does the work.

use clap::{Args, ValueEnum};
use report::failure::Outcome;
use report::output;

use crate::client::ClientArgs;
use crate::client::put::INPUT_BYTES_MAX;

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
    /// Stop after this long [default: 10s]
    #[arg(long = "duration", value_name = "DURATION", value_parser = crate::duration::seconds(1..=SECONDS_MAX))]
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
}

/// The requests that a benchmark sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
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
    match report::size::parse(text).map_err(|error| error.to_string())? {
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
    if let Some(notice) = process_kit::DEVELOPMENT_NOTICE {
        output::warning(notice);
    }
    let conns = args.conns_asked.unwrap_or(args.clients.div_ceil(8)).min(args.clients);
    if args.conns_asked.is_some_and(|asked| asked > conns) {
        output::warning(format_args!("--conns is more than --clients: using {conns} connections"));
    }
    let settings = load::Settings {
        workload: args.workload.into(),
        conns,
        pids: args.pids.clone(),
        clients: args.clients,
        total: args.total,
        seconds: args.seconds,
        key_space: args.key_space,
        sequential: args.sequential,
        value_size: args.value_size,
        serializable: args.serializable,
        reads: args.reads,
        rate: args.rate,
        seed: args.seed,
    };
    load::run(&endpoints, &settings, client.json)
}

impl From<Workload> for load::Workload {
    fn from(workload: Workload) -> load::Workload {
        match workload {
            Workload::Put => load::Workload::Put,
            Workload::Range => load::Workload::Range,
            Workload::Txn => load::Workload::Txn,
            Workload::Mixed => load::Workload::Mixed,
            Workload::WatchFanout => load::Workload::WatchFanout,
        }
    }
}
