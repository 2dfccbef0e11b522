//! Uses a keyspace with one shard through a member that does not host it, while the hosts fail and the shard moves.

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::eventually;

use super::members::{SECOND, wait_until_serving};
use super::{endings, members};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 4)?;
    members::create_second(&cluster, "--replicas 3")?;
    endings::run_moves(&cluster, 1)?;
    endings::run_moves(&cluster, 3)?;
    let (hosts, others): (Vec<usize>, Vec<usize>) = (0..4).partition(|member| is_host(&cluster, *member));
    let [other] = others[..] else { anyhow::bail!("the members {hosts:?} host the keyspace") };
    let port = cluster.port(SECOND, other);
    endings::run_forwarded(&mut cluster, port, &hosts)?;
    let mut subscriber = Connection::open(port)?;
    subscriber.expect("subscribe news", "subscribe news 1")?;

    let mut count = increment(port, 0)?;
    for host in &hosts {
        cluster.kill(&[*host])?;
        count = increment(port, count)?;
        members::restart(&mut cluster, &[*host])?;
        wait_until_serving(&cluster.ports(SECOND))?;
    }
    // It may have missed a message when the host that its member used was killed.
    ensure!(subscriber.call("ping").is_err(), "the subscriber is still connected");

    let mut lasting = Connection::open(port)?;
    cluster.admin().run(&format!("members drain {}", cluster.nodes[hosts[0]].name))?;
    eventually(|| is_host(&cluster, other).then_some(()).context("the shard has not arrived"))?;
    count = increment(cluster.port(SECOND, hosts[0]), count)?;
    lasting.expect("get count", &count.to_string())?;
    println!(
        "redis: a member without a replica serves on when any host is killed, and when the shard moves to it"
    );
    Ok(())
}

/// Whether Sentinel names a member as the master or as a replica.
fn is_host(cluster: &Cluster, member: usize) -> bool {
    let port = cluster.port(SECOND, member);
    let lists_port = |subcommand: &str| {
        let listed =
            Connection::open(port).and_then(|mut it| it.call(&format!("sentinel {subcommand} {SECOND}")));
        listed.is_ok_and(|listed| listed.contains(&format!(" port {port} ")))
    };
    lists_port("master") || lists_port("replicas")
}

/// Increments a counter whose last acknowledged value was `acknowledged`. An attempt without a reply may have counted too.
fn increment(port: u16, acknowledged: u64) -> anyhow::Result<u64> {
    let mut attempts = 0;
    let count: u64 = eventually(|| {
        attempts += 1;
        Ok(Connection::open(port)?.call("incr count")?.parse()?)
    })?;
    ensure!((acknowledged + 1..=acknowledged + attempts).contains(&count), "{count} follows {acknowledged}");
    Ok(count)
}
