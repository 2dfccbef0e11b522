//! What agreement costs without a front-end: three nodes in this process, on loopback sockets and real files, with fsync on.
//!
//! Commands are proposed at the leader and count once it has applied them. CPU time is that of all three nodes and of the
//! proposing tasks together.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use cluster::free_ports;
use kv::{Caller, Command, Proposal, PutRequest, TxnRequest};
use kv_store::{Cluster, Config, Handle, Node, Storage};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;

use crate::client::number;
use crate::machine;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// How long each row is measured
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// What is proposed.
#[derive(Clone, Copy, Debug)]
enum Work {
    /// A command of 16 bytes that changes nothing but its session.
    Nothing,
    /// A put of so many bytes, with its history, to the state on disk.
    Put(usize),
}

/// Work, and how many commands of it are under way.
const ROWS: [(Work, usize); 5] = [
    (Work::Nothing, 1),
    (Work::Nothing, 256),
    (Work::Nothing, 4096),
    (Work::Put(16), 4096),
    (Work::Put(256), 4096),
];

const KEYS: usize = 100_000;
const TIMEOUT: Duration = Duration::from_secs(10);

/// From Dragonboat's README.
const DRAGONBOAT: &str = "Dragonboat publishes 1,250,000 /s for one group with commands of 16 bytes, on about three cores of each \
                          of three servers: about 139,000 /s a core. Its state is in memory, its log on Optane disks.";

/// Measures, and prints a table.
///
/// # Errors
/// A node does not start, or a command fails.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    println!("{}\n", machine::measure()?);
    println!("| commands | under way | committed | … for each busy core | in a log entry | p50 | p99 |");
    println!("|---|---|---|---|---|---|---|");
    let directory = tempfile::tempdir()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let nodes = start(directory.path())?;
        for node in &nodes {
            node.handle().wait_ready().await;
        }
        for (work, clients) in ROWS {
            let leader = nodes.iter().map(Node::handle).find(|node| node.leader() == Some(node.id()));
            let lasting = Duration::from_secs(flags.seconds);
            println!("{}", row(&leader.context("nobody leads")?, work, clients, lasting).await?);
        }
        for node in nodes {
            node.stop().await;
        }
        println!("\n{DRAGONBOAT}");
        Ok(())
    })
}

fn start(directory: &Path) -> anyhow::Result<Vec<Node>> {
    let names = ["n1", "n2", "n3"].map(str::to_owned);
    let urls = free_ports(names.len())?.into_iter().map(|(_, port)| vec![format!("http://127.0.0.1:{port}")]);
    let cluster = Cluster::new(names.iter().cloned().zip(urls).collect(), "bench")?;
    let start = |name: String| {
        let storage = Storage::Directory(directory.join(&name));
        Ok(Node::start(&Config::new(name, cluster.clone(), storage))?)
    };
    names.into_iter().map(start).collect()
}

async fn row(leader: &Handle, work: Work, clients: usize, lasting: Duration) -> anyhow::Result<String> {
    let entries = || leader.metrics().proposals_committed.get();
    let (started, cpu_before, entries_before) = (Instant::now(), cpu_time()?, entries());
    let client = |client| propose(leader.clone(), work, client * KEYS / clients, started + lasting);
    let ended = (0..clients).map(client).collect::<JoinSet<_>>().join_all().await;
    let (took, cpu) = (started.elapsed(), cpu_time()? - cpu_before);

    let mut latencies = ended.into_iter().collect::<anyhow::Result<Vec<_>>>()?.concat();
    latencies.sort_unstable();
    let ms = |percent: usize| number(latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3);
    let count = latencies.len() as f64;
    Ok(format!(
        "| {work} | {clients} | {:.0} /s | {:.0} /s | {:.0} | {} ms | {} ms |",
        count / took.as_secs_f64(),
        count / cpu.as_secs_f64(),
        count / (entries() - entries_before) as f64,
        ms(50),
        ms(99),
    ))
}

/// One command after the other. Returns how long each took.
async fn propose(
    node: Handle,
    work: Work,
    first_key: usize,
    until: Instant,
) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    let mut now = Instant::now();
    while now < until {
        node.propose(work.proposal(first_key + latencies.len()), TIMEOUT).await?.result?;
        let before = std::mem::replace(&mut now, Instant::now());
        latencies.push(now - before);
    }
    Ok(latencies)
}

/// User and system time of this process so far.
fn cpu_time() -> anyhow::Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

impl Work {
    fn proposal(self, key: usize) -> Proposal {
        match self {
            // The name makes up the length.
            Work::Nothing => {
                Command::Txn(TxnRequest::default()).by(Caller::User { name: "benchmark".into(), revision: 0 })
            }
            Work::Put(value_len) => {
                let key = Bytes::from(format!("key-{:08}", key % KEYS));
                Command::Put(PutRequest { key, value: vec![b'v'; value_len].into(), ..PutRequest::default() })
                    .into()
            }
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Nothing => f.write_str("16 bytes that change nothing"),
            Work::Put(value_len) => write!(f, "puts of {value_len} bytes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Wire;

    use super::*;

    #[test]
    fn the_command_is_as_long_as_those_that_it_is_compared_with() {
        assert_eq!(Work::Nothing.proposal(0).to_bytes().len(), 16);
    }
}
