//! Uses a keyspace with one shard through a member that does not host it, while the hosts fail and the shard moves.

use anyhow::{Context, ensure};

use super::deployment::{Deployment, SECOND, eventually, wait_until_serving};
use cluster::redis::Connection;
use cluster::tools::Althing;

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut deployment = Deployment::start(althing, 4)?;
    deployment.create_second("--replicas 3")?;
    let (hosts, others): (Vec<usize>, Vec<usize>) = (0..4).partition(|member| is_host(&deployment, *member));
    let [other] = others[..] else { anyhow::bail!("the members {hosts:?} host the keyspace") };
    let port = deployment.second_ports[other];
    let mut subscriber = Connection::open(port)?;
    subscriber.expect("subscribe news", "subscribe news 1")?;

    let mut count = increment(port, 0)?;
    for host in &hosts {
        deployment.kill(&[*host])?;
        count = increment(port, count)?;
        deployment.restart(&[*host])?;
        wait_until_serving(&deployment.second_ports)?;
    }
    // It may have missed a message when the host that its member used was killed.
    ensure!(subscriber.call("ping").is_err(), "the subscriber is still connected");

    let mut lasting = Connection::open(port)?;
    deployment.althing(&format!("members drain {}", deployment.cluster.nodes[hosts[0]].name))?;
    eventually(|| is_host(&deployment, other).then_some(()).context("the shard has not arrived"))?;
    count = increment(deployment.second_ports[hosts[0]], count)?;
    lasting.expect("get count", &count.to_string())?;
    println!(
        "redis: a member without a replica serves on when any host is killed, and when the shard moves to it"
    );
    Ok(())
}

/// Whether Sentinel names a member as the master or as a replica.
fn is_host(deployment: &Deployment, member: usize) -> bool {
    let port = deployment.second_ports[member];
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
