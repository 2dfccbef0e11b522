//! Stress scenarios of an etcd keyspace beside etcd. Each runs once on each system, on a new cluster.

mod aged;
mod behind;
mod compaction;
mod keepalives;
mod leases;
mod listing;
mod memory;
mod new_member;
mod stalled;
mod watches;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use cluster::{Cluster, free_ports, tools};
use etcd_proto::etcdserverpb as pb;
use pb::MaintenanceClient;

use super::run::positive;
use super::{Kind, Run};
use crate::client::Client;
use crate::turns::{Extent, median};

/// A row's table, its workload, and one system's figure.
type Figure = (Kind, &'static str, f64);

/// Returns the same rows for each system.
type Scenario = fn(&mut Stage) -> anyhow::Result<Vec<Figure>>;

/// Each scenario with its number of members.
const SCENARIOS: [(Scenario, usize); 8] = [
    (compaction::measure, 3),
    (listing::measure, 3),
    (watches::measure, 3),
    (stalled::measure, 3),
    (behind::measure, 3),
    (keepalives::measure, 3),
    (leases::measure, 3),
    (new_member::measure, 1),
];

/// The load whose latency shows what a scenario costs other clients.
const PUTS_PER_SECOND: u32 = 500;

/// How often that latency is measured at most, until it has settled.
const IDLE_TRIES: u32 = 12;

/// What `--quick` divides the scenarios' sizes by.
const QUICK_DIVISOR: u64 = 100;

/// A running cluster under a scenario.
struct Stage {
    cluster: Cluster,
    runtime: tokio::runtime::Runtime,
    /// The althing binary, which makes the load.
    binary: PathBuf,
    /// Keys and values of its puts.
    extent: Extent,
}

/// The CPU time of whole jobs, as the store ages.
pub fn measure_aged(run: &mut Run) -> anyhow::Result<()> {
    compare(run, aged::measure, 3)
}

/// All other scenarios. One that fails costs only its own rows.
pub fn measure(run: &mut Run) {
    for (scenario, members) in SCENARIOS {
        if let Err(error) = compare(run, scenario, members) {
            run.fail(&error);
        }
    }
}

/// The baseline is left out: a single run would not show a difference between two builds, and takes minutes.
fn compare(run: &mut Run, scenario: Scenario, members: usize) -> anyhow::Result<()> {
    let build = &run.builds[0];
    let extent = Extent {
        seconds: if run.extent.quick { 1 } else { 10 },
        clients: 64,
        conns: 8,
        keys: 10_000,
        ..run.extent.clone()
    };
    let measure = |plan: Cluster| {
        scenario(&mut Stage {
            cluster: plan.with_flags(&["--quota-backend-bytes=-1"]).started()?,
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            binary: build.binary.clone(),
            extent: extent.clone(),
        })
    };
    let theirs = measure(Cluster::plan_etcd(&tools::etcd()?, &free_ports(members)?)?).context("on etcd")?;
    let ours = measure(Cluster::plan(build, members)?).context("on Althing")?;
    for ((kind, workload, theirs), (.., ours)) in theirs.into_iter().zip(ours) {
        match positive(theirs).and(positive(ours)) {
            Ok(_) => run.add((kind, "etcd", workload), Some(theirs), &[ours]),
            Err(error) => run.fail(&error.context(workload)),
        }
    }
    Ok(())
}

impl Stage {
    /// A scenario's size in this run.
    fn scaled(&self, full: u64) -> u64 {
        if self.extent.quick { full.div_ceil(QUICK_DIVISOR) } else { full }
    }

    /// Makes the load, for the processes that run now.
    fn client(&self) -> Client<'_> {
        Client::of(&self.binary, &self.cluster, &self.extent)
    }

    /// The 99th percentile of puts that come at a steady rate, in microseconds. The scenario's open connections go on meanwhile.
    fn background_p99_us(&self) -> anyhow::Result<f64> {
        let client = self.client();
        let report = std::thread::scope(|scope| {
            let load = scope.spawn(|| {
                client.timed("put", &["--rate", &PUTS_PER_SECOND.to_string()], self.extent.clients)
            });
            self.runtime.block_on(async {
                while !load.is_finished() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
            load.join().map_err(|_| anyhow::anyhow!("the load has panicked"))?
        })?;
        Ok(report.load()?.p99_us)
    }

    /// That percentile while nothing else happens. Earlier writes are still merged for a while, so this waits until three figures in a
    /// row are alike. If they never are, the best one counts: a bad baseline would flatter what is compared with it.
    fn idle_p99_us(&self) -> anyhow::Result<f64> {
        let mut figures = Vec::new();
        for _ in 0..IDLE_TRIES {
            figures.push(self.background_p99_us()?);
            let Some(last) = figures.last_chunk::<3>() else { continue };
            if last.iter().all(|one| last.iter().all(|other| *one < 1.5 * other)) {
                return Ok(median(last.iter().copied()));
            }
        }
        Ok(figures.into_iter().fold(f64::INFINITY, f64::min))
    }

    /// The member whose memory is measured, and to which the scenarios connect.
    fn first_pid(&self) -> anyhow::Result<u32> {
        self.cluster.pid(0).context("the first member does not run")
    }

    fn endpoint(&self, node: usize) -> String {
        format!("http://127.0.0.1:{}", self.cluster.nodes[node].client_port)
    }

    async fn member_id(&self, node: usize) -> anyhow::Result<u64> {
        let mut client = MaintenanceClient::connect(self.endpoint(node)).await?;
        let header = client.status(pb::StatusRequest {}).await?.into_inner().header;
        Ok(header.context("an answer without a header")?.member_id)
    }
}
