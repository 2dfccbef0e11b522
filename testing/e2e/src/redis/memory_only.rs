//! Keyspaces with `--durability none`, and messages that bypass the log.

use std::fs;

use anyhow::ensure;
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::eventually;

use super::members::{self, SECOND};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 3)?;
    messages_take_no_entries(&cluster)?;
    println!("redis: messages reach the subscribers of all members in order, without the log");
    restarts(&mut cluster)?;
    println!("redis: a memory-only keyspace survives a rolling restart, and says so when it is emptied");
    Ok(())
}

fn messages_take_no_entries(cluster: &Cluster) -> anyhow::Result<()> {
    const COUNT: u64 = 90;
    let connect =
        || cluster.ports("redis").into_iter().map(Connection::open).collect::<anyhow::Result<Vec<_>>>();
    let (mut subscribers, mut publishers) = (connect()?, connect()?);
    subscribers.iter_mut().try_for_each(|it| it.call("subscribe news").map(drop))?;
    let entries = || {
        let status = cluster.althing(0).json("status --json")?;
        let redis = status["keyspaces"].as_array().into_iter().flatten().find(|it| it["keyspace"] == "redis");
        anyhow::Ok(redis.and_then(|it| it["index"].as_u64()).unwrap_or(0))
    };
    // A member that is slow for a moment makes the leader fall back to the log.
    eventually(|| {
        let before = entries()?;
        for number in 0..COUNT {
            publishers[number as usize % 3].expect(&format!("publish news {number}"), "3")?;
        }
        for subscriber in &mut subscribers {
            for number in 0..COUNT {
                let message = subscriber.read_text()?;
                assert_eq!(message, format!("message news {number}"));
            }
        }
        let added = entries()? - before;
        ensure!(before > 0 && added < COUNT / 2, "{COUNT} messages took {added} entries after {before}");
        Ok(())
    })
}

fn restarts(cluster: &mut Cluster) -> anyhow::Result<()> {
    let directories =
        |cluster: &Cluster| anyhow::Ok(fs::read_dir(cluster.nodes[0].data_dir.join("groups"))?.count());
    let call = |cluster: &Cluster, member, line| {
        eventually(|| Connection::open(cluster.port(SECOND, member))?.call(line))
    };
    let before = directories(cluster)?;
    members::create_second(cluster, "--durability none")?;
    call(cluster, 0, "config set maxmemory 50000000")?;
    call(cluster, 0, "set cached yes")?;
    ensure!(directories(cluster)? == before, "the keyspace has a directory");
    ensure!(cluster.admin().run(&format!("keyspace update {SECOND} --set durability=disk")).is_err());
    for member in 0..3 {
        eventually(|| cluster.admin().run(&format!("members can-stop {}", cluster.name(member))))?;
        cluster.kill(&[member])?;
        members::restart(cluster, &[member])?;
        ensure!(
            call(cluster, member, "get cached")? == "yes",
            "the restart of member {member} has lost the key"
        );
    }
    eventually(|| cluster.admin().mentions(&format!("keyspace show {SECOND}"), "maxmemory=50000000"))?;
    cluster.kill(&[0, 1])?;
    members::restart(cluster, &[0, 1])?;
    for member in 0..3 {
        ensure!(call(cluster, member, "get cached")? == "nil", "member {member} still has the key");
    }
    eventually(|| {
        Connection::open(cluster.port(SECOND, 0))?.expect("config get maxmemory", "maxmemory 50000000")
    })?;
    eventually(|| cluster.admin().mentions("status", "lost its data")).map(drop)
}
