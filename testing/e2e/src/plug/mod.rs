//! The plug test: real processes are killed under load, and nothing acknowledged may be lost.
//!
//! Writers and readers go on while leaders, followers and whole clusters get `kill -9`. Afterwards the recorded
//! history is judged, and the time from each kill to the next acknowledged write is printed. Meanwhile each member's own
//! answers must never go back in time, also right after its restart.
//!
//! Before that, the leader's disk stops while everything else of it goes on.

mod faults;
mod observers;
mod stuck_disk;

use std::time::Duration;

use cluster::Cluster;
use cluster::tools::Althing;
use consensus_dispatch::ProtocolName;
use workloads::Workload;
use workloads::etcd::{Etcd, LoadOptions, Recorded};

use crate::encryption::key_flag;
use crate::outages::EtcdLoad;

/// How hard and how often.
#[derive(clap::Args)]
pub struct PlugOptions {
    /// Writing clients.
    #[arg(long, default_value_t = 64)]
    writers: usize,
    /// Reading clients.
    #[arg(long, default_value_t = 16)]
    readers: usize,
    /// How often the leader is killed.
    #[arg(long, default_value_t = 20)]
    leader_kills: usize,
    /// How often a follower is killed.
    #[arg(long, default_value_t = 20)]
    follower_kills: usize,
    /// How often all nodes are killed at once.
    #[arg(long, default_value_t = 5)]
    cluster_kills: usize,
    /// Seed of the clients' choices and of which follower is killed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Give every member --encryption-key-file.
    #[arg(long)]
    encrypted: bool,
    /// Leave the history here, as JSON lines.
    #[arg(long)]
    history: Option<std::path::PathBuf>,
}

/// Runs the test and prints what happened.
///
/// # Errors
/// If an acknowledged write is lost, the history is not linearizable, a member goes back in time,
/// writes do not resume, or one waits for the leader's disk.
pub fn run(althing: &Althing, options: &PlugOptions) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let keys = tempfile::tempdir()?;
    let flags = Vec::from_iter(options.encrypted.then(|| key_flag(keys.path(), "a")).transpose()?);
    // Where members may lie, the leader says nothing before it is durable.
    if althing.consensus != ProtocolName::Pbft {
        stuck_disk::run(althing, &flags, &runtime)?;
    }
    let mut cluster = Cluster::plan(althing, althing.nodes())?.with_flags(&flags).started()?;
    let endpoints = Vec::from_iter(cluster.all().into_iter().map(|node| cluster.url("default", node)));
    let load = LoadOptions {
        writers: options.writers,
        readers: options.readers,
        keys: KEYS,
        think_time: THINK_TIME,
        operation_timeout: OPERATION_TIMEOUT,
        seed: options.seed,
    };
    let observers = observers::Observers::start(&runtime, &endpoints);
    let load = EtcdLoad::start(endpoints, load)?;

    let recovery = faults::pull_plugs(&mut cluster, &load, options)?;
    std::thread::sleep(SETTLE);
    let answers = runtime.block_on(observers.finish())?;
    println!("no member went back in time in {answers} answers from its own state");
    let recorded = load.finish()?;
    println!("{}", recovery.join("\n"));
    if let Some(path) = &options.history {
        recorded.history.write_json(&mut std::io::BufWriter::new(std::fs::File::create(path)?))?;
    }
    judge(&recorded)
}

/// Keys that writers and readers share.
const KEYS: u64 = 256;

/// Pause between two operations of one client, so that histories stay within a million operations.
const THINK_TIME: Duration = Duration::from_millis(10);

const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long clients go on after the last fault.
const SETTLE: Duration = Duration::from_secs(1);

/// Checks a history, and prints its summary.
///
/// # Errors
/// It is not strictly serializable, or the watchers disagree.
pub fn judge(recorded: &Recorded) -> anyhow::Result<()> {
    println!("{}", Etcd::check(recorded)?);
    Ok(())
}
