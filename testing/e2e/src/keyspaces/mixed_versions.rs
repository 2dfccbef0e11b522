//! The upgrade rule, against the released binary.

use std::path::Path;

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Client, Cluster, free_ports};
use rustix::process::Signal;

pub fn run(althing: &Althing, released: &Path) -> anyhow::Result<()> {
    let released = released.canonicalize()?;
    let ports = free_ports(4)?;
    let mut cluster = Cluster::plan_at(althing, &ports[..3])?;
    for (node, binary) in [&althing.binary, &althing.binary, &released].into_iter().enumerate() {
        cluster.set_binary(binary);
        cluster.spawn(node)?;
    }
    (0..3).try_for_each(|node| cluster.wait_until_serving(node))?;
    let at = |node: usize| Client::new(althing.binary.clone(), format!("127.0.0.1:{}", ports[node].0));

    at(2).run("put key before")?;
    at(0).prints("get key", "before")?;
    at(0).is_refused("keyspace create events", "an older version of althing runs on member n3")?;
    at(2).is_refused("put key other --keyspace events", "does not support --keyspace")?;
    println!(
        "with a released member the cluster serves `default`, and refuses a keyspace, naming that member"
    );

    switch(&mut cluster, 0, &released)?;
    at(0).prints("get key", "before")?;
    println!("after the refusal a member can still be downgraded");

    switch(&mut cluster, 0, &althing.binary)?;
    switch(&mut cluster, 2, &althing.binary)?;
    eventually(|| at(0).run("keyspace list"))?;
    at(0).run("keyspace create events")?;
    at(2).run("put key after --keyspace events")?;
    println!("once all are upgraded, the keyspace is created");

    cluster.stop(2, Signal::KILL)?;
    is_refused(&mut cluster, 2, &released)?;
    start(&mut cluster, 2, &althing.binary)?;
    at(2).prints("get key --keyspace events", "after")?;
    println!("the released program refuses a member's data, and leaves it whole");

    at(0).run(&format!("members add n4 --peer-urls http://127.0.0.1:{}", ports[3].1))?;
    let joiner = cluster.plan_joiner(ports[3])?;
    is_refused(&mut cluster, joiner, &released)?;
    start(&mut cluster, joiner, &althing.binary)?;
    eventually(|| at(3).prints("get key --keyspace events", "after"))?;
    println!("the released program cannot join; the new one can, and gets the keyspace");
    Ok(())
}

fn switch(cluster: &mut Cluster, node: usize, binary: &Path) -> anyhow::Result<()> {
    cluster.stop(node, Signal::TERM)?;
    start(cluster, node, binary)
}

fn start(cluster: &mut Cluster, node: usize, binary: &Path) -> anyhow::Result<()> {
    cluster.set_binary(binary);
    cluster.spawn(node)?;
    cluster.wait_until_serving(node)
}

fn is_refused(cluster: &mut Cluster, node: usize, binary: &Path) -> anyhow::Result<()> {
    cluster.set_binary(binary);
    cluster.spawn(node)?;
    let (status, log) = (cluster.wait_until_ended(node)?, cluster.log_tail(node));
    ensure!(
        !status.success() && log.contains("of a newer version of althing"),
        "it ends with {status}:\n{log}"
    );
    Ok(())
}
