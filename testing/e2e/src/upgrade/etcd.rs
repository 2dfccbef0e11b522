//! A rolling upgrade and downgrade of a cluster that serves only etcd.
//!
//! Two kinds of client run meanwhile. Ours record a history, which shows that no acknowledged write is lost. `etcdctl check perf`
//! is etcd's Go client with all members as endpoints, and must not see one failed request.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::process::Process;
use cluster::tools::{self, Althing};
use workloads::etcd::{Load, LoadOptions};

use crate::plug;

const LOAD: LoadOptions = LoadOptions {
    writers: 8,
    readers: 4,
    keys: 64,
    think_time: Duration::from_millis(10),
    operation_timeout: Duration::from_secs(10),
    seed: 1,
};

/// How long each mix of versions serves before the next member is replaced. Go's client reconnects within this time.
const SOAK: Duration = Duration::from_secs(3);

const WRITE_LIMIT: Duration = Duration::from_secs(30);

/// Replaces every member by the build under test, and then by the released one again.
///
/// # Errors
/// A member does not stop or start cleanly, a request fails, or the history is not strictly serializable.
pub fn run(althing: &Althing, released: &Althing) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    // Frequent checkpoints, so that each version also reads those of the other.
    let flags = ["--snapshot-count=500".to_owned()];
    let mut cluster = Cluster::plan(released, althing.nodes())?.with_flags(&flags).started()?;
    let endpoints = cluster.nodes.iter().map(|node| format!("http://127.0.0.1:{}", node.client_port));
    let load = runtime.block_on(Load::start(endpoints.collect(), LOAD))?;

    for (direction, binary) in [("upgraded", &althing.binary), ("downgraded", &released.binary)] {
        let mut stock_client = StockClient::start(&cluster)?;
        cluster.set_binary(binary);
        for node in 0..cluster.nodes.len() {
            std::thread::sleep(SOAK);
            let leader = runtime.block_on(load.leader(WRITE_LIMIT)).context("no leader")?;
            super::replace(&mut cluster, node)?;
            load.next_acknowledged_write(WRITE_LIMIT).context("writes did not resume")?;
            println!(
                "{direction} {}{}",
                cluster.nodes[node].name,
                if node == leader { ", the leader" } else { "" }
            );
        }
        ensure!(!stock_client.process.has_ended()?, "etcdctl ended before the last member was {direction}");
        println!("waiting for `etcdctl check perf` to finish its minute");
        println!("etcdctl saw no failed request: {}", stock_client.finish()?);
    }
    plug::judge(&runtime.block_on(load.finish())?)
}

/// `etcdctl check perf`: 50 clients that put 150 keys a second for a minute.
struct StockClient {
    process: Process,
    output: PathBuf,
}

impl StockClient {
    fn start(cluster: &Cluster) -> anyhow::Result<StockClient> {
        let output = cluster.dir().join("etcdctl.log");
        let file = File::create(&output)?;
        let mut command = Command::new(tools::etcd()?.join("etcdctl"));
        command.args(["--endpoints", &cluster.endpoints(), "check", "perf", "--load=s"]);
        Ok(StockClient { process: Process::start(command.stdout(file.try_clone()?).stderr(file))?, output })
    }

    /// Waits for its end, and returns its line on throughput.
    fn finish(mut self) -> anyhow::Result<String> {
        while !self.process.has_ended()? {
            std::thread::sleep(Duration::from_millis(200));
        }
        throughput_without_errors(&self.output)
    }
}

/// Only errors count: etcdctl's verdicts on speed depend on the machine.
fn throughput_without_errors(output: &Path) -> anyhow::Result<String> {
    let text = String::from_utf8_lossy(&fs::read(output)?).into_owned();
    let verdicts: Vec<&str> =
        text.lines().filter(|line| line.contains("FAIL") || line.contains("PASS")).collect();
    ensure!(!text.contains("too many errors"), "etcdctl saw failed requests:\n{}", verdicts.join("\n"));
    let throughput = verdicts.iter().find_map(|line| line.find("Throughput").map(|at| &line[at..]));
    Ok(throughput.with_context(|| format!("etcdctl printed no result:\n{text}"))?.to_owned())
}
