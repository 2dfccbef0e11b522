//! Members with ports for two Redis keyspaces. Every function fails if they do not serve in time.

use anyhow::Context;
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::eventually;

/// The keyspace beside `redis`, which does not exist until a test creates it.
pub const SECOND: &str = "second";

/// Starts members, and waits until they serve `redis`.
pub fn start(althing: &Althing, members: usize) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan(althing, members)?.with_ports(&["redis", SECOND])?.started()?;
    wait_until_serving(&cluster.ports("redis"))?;
    Ok(cluster)
}

/// Starts members again, and waits until all serve `redis`.
pub fn restart(cluster: &mut Cluster, members: &[usize]) -> anyhow::Result<()> {
    members.iter().try_for_each(|member| cluster.spawn(*member))?;
    wait_until_serving(&cluster.ports("redis"))
}

/// Creates [`SECOND`] with these flags.
pub fn create_second(cluster: &Cluster, flags: &str) -> anyhow::Result<()> {
    cluster.admin().run(&format!("keyspace create {SECOND} --model redis {flags}"))?;
    wait_until_serving(&cluster.ports(SECOND))
}

/// The member whose `INFO` says that it leads `redis`.
pub fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    let leads = |member: &usize| {
        cluster
            .redis("redis", *member)
            .and_then(|mut it| it.info("althing_leader"))
            .is_ok_and(|flag| flag == "1")
    };
    eventually(|| cluster.all().into_iter().find(leads).context("no member leads"))
}

/// Waits until each port answers a read.
pub fn wait_until_serving(ports: &[u16]) -> anyhow::Result<()> {
    ports.iter().try_for_each(|port| eventually(|| Connection::open(*port)?.call("dbsize").map(drop)))
}
