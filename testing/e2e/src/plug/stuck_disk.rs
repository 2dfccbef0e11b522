//! The leader's disk is stuck: what is asked of the others has a quorum without it, and must not wait for it.

use std::time::Duration;

use anyhow::Context;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::tracer::{Tracer, is_traced};
use cluster::wait::within;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use tokio::runtime::Runtime;
use workloads::etcd::leader_of_majority;

/// A leader gives up a stuck disk after an election time-out. Until then writes have to go on with it.
const ELECTION_TIMEOUT: &str = "--election-timeout=5000";
/// How long a write may take: too short for another leader to have come.
const WRITE_LIMIT: Duration = Duration::from_secs(3);
/// By strace: a minute more for each.
const STUCK: &str = "fdatasync:delay_exit=60000000";
const STUCK_WITHIN: Duration = Duration::from_secs(20);
/// Writes through each of the other nodes, one after the other. The first one's record may be all that the disk is busy with.
const WRITES: usize = 10;

/// Brings it about in a cluster with these `flags`, and writes.
///
/// # Errors
/// If a write waits.
pub fn run(althing: &Althing, flags: &[String], runtime: &Runtime) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, althing.nodes())?;
    let cluster = cluster.with_flags(flags).with_flags(&[ELECTION_TIMEOUT.to_owned()]).started()?;
    let endpoints: Vec<String> =
        cluster.nodes.iter().map(|node| format!("http://127.0.0.1:{}", node.client_port)).collect();
    let leader = runtime.block_on(leader_of_majority(&endpoints)).context("nobody leads")?;
    let pid = cluster.pid(leader).context("the leader does not run")?;
    let _stuck = Tracer::attach(pid, STUCK)?;
    within(STUCK_WITHIN, "strace gets hold of the leader", || Ok(is_traced(pid)?.then_some(())))?;
    let others = endpoints.iter().enumerate().filter(|(node, _)| *node != leader);
    others.into_iter().try_for_each(|(node, endpoint)| {
        let written = runtime.block_on(write(endpoint));
        written.with_context(|| format!("through n{}, while the disk of n{} is stuck", node + 1, leader + 1))
    })?;
    println!("the leader's disk is stuck: {WRITES} writes through each of the others are done");
    Ok(())
}

async fn write(endpoint: &str) -> anyhow::Result<()> {
    let mut kv = KvClient::connect(endpoint.to_owned()).await?;
    for number in 0..WRITES {
        let put = kv.put(pb::PutRequest { key: b"stuck".to_vec().into(), ..Default::default() });
        tokio::time::timeout(WRITE_LIMIT, put)
            .await
            .with_context(|| format!("write {number} still waits after {WRITE_LIMIT:?}"))??;
    }
    Ok(())
}
