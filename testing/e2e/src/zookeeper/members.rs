//! Members with ports for two ZooKeeper keyspaces. Every function fails if they do not serve in time.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Context;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;

/// The keyspace beside `zookeeper`, which does not exist until a test creates it.
pub(super) const SECOND: &str = "second";

/// Starts members, and waits until they serve `zookeeper`.
pub fn start(althing: &Althing, members: usize) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan(althing, members)?
        .with_flags(&["--allow-anonymous-backups"])
        .with_ports(&["zookeeper", SECOND])?
        .started()?;
    wait_until_serving(&cluster, &cluster.all())?;
    Ok(cluster)
}

/// Starts members again, and waits until they serve `zookeeper`.
pub fn restart(cluster: &mut Cluster, members: &[usize]) -> anyhow::Result<()> {
    members.iter().try_for_each(|member| cluster.spawn(*member))?;
    wait_until_serving(cluster, members)
}

/// For the keyspace `zookeeper`.
pub fn connection_string(cluster: &Cluster) -> String {
    hosts(&cluster.ports("zookeeper"))
}

/// The member whose `srvr` says that it leads `zookeeper`.
pub fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    let leads = |port: &u16| mode(*port).is_ok_and(|mode| mode != "follower");
    eventually(|| cluster.ports("zookeeper").iter().position(leads).context("no member leads"))
}

/// Waits until these members serve `zookeeper`.
pub fn wait_until_serving(cluster: &Cluster, members: &[usize]) -> anyhow::Result<()> {
    let wait = |member: &usize| eventually(|| mode(cluster.port("zookeeper", *member))).map(drop);
    cluster.explain(members.iter().try_for_each(wait))
}

/// The connection string for these ports.
pub(super) fn hosts(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// What `srvr` says that a server is, such as `leader`. It fails unless the server serves.
pub(super) fn mode(port: u16) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"srvr")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let mode = answer.lines().find_map(|line| line.strip_prefix("Mode: "));
    Ok(mode.with_context(|| format!("port {port} does not serve: {answer}"))?.to_owned())
}
