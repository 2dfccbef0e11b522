//! Clients of a reshard that is held up, plain clients after a reshard to one shard, and a shard that has lost the steps of one.

use std::fs;
use std::process::Command;

use anyhow::{Context, bail, ensure};
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use rustix::process::Signal;

use super::members;
use super::members::SECOND;
use super::resharding::Running;

/// A key of the first of two shards: slot 685.
const STAYING: &str = "t3";

/// Keys of the second, in the order in which they move: slots 8227, 8463 and 16056.
const EARLY: &str = "t173";
const LARGE: &str = "t23";
const LATE: &str = "t71";

/// A key that goes from the first of two shards to a third: slot 7048.
const TO_THIRD: &str = "t42";

/// Copying it takes over a hundred commits.
const LARGE_BYTES: usize = 64 << 20;

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 3)?;
    held_up(&cluster)?;
    back_to_one_shard(&mut cluster)?;
    drop(cluster);
    lost_steps(althing)
}

/// Stops the host of the target while a large key is being copied to it.
fn held_up(cluster: &Cluster) -> anyhow::Result<()> {
    members::create_second(cluster, "--shards 2 --replicas 1")?;
    let (source, target) = (leader_of(cluster, LARGE)?, leader_of(cluster, STAYING)?);
    ensure!(source != target, "one member hosts both shards");
    let port = cluster.port(SECOND, source);
    let mut client = Connection::open(port)?;
    client.call(&format!("setrange {LARGE} {} x", LARGE_BYTES - 1))?;

    let (mut popper, mut reader) = (Connection::open(port)?, Connection::open(port)?);
    let mut unblocked = Connection::open(port)?;
    let unblocked_id = unblocked.call("client id")?;
    popper.send_lines(&[format!("blpop {{{LARGE}}}list 0")])?;
    reader.send_lines(&[format!("xread block 0 streams {{{LARGE}}}stream $")])?;
    unblocked.send_lines(&[format!("blpop {{{LARGE}}}list 0")])?;
    wait_until_blocked(&mut client, 3)?;

    let reshard = Running::start(
        cluster.admin().bare().args(["--json", "keyspace", "reshard", SECOND, "--shards", "1"]),
    )?;
    // Unlike a command, a script does not wait for a frozen key that it has not declared.
    let probe = format!("eval redis.call('del','{{{LARGE}}}probe') 1 {LATE}");
    eventually(|| client.expect(&probe, "ERR Script attempted to access a non local key"))?;
    cluster.signal(target, Signal::STOP)?;
    for _ in 0..2 {
        client.expect(&format!("del {{{LARGE}}}probe"), "TRYAGAIN")?;
    }
    client.expect(&format!("strlen {LARGE}"), &LARGE_BYTES.to_string())?;
    client.expect(&format!("client unblock {unblocked_id}"), "1")?;
    ensure!(unblocked.read_text()? == "nil");
    cluster.signal(target, Signal::CONT)?;

    // This key has moved, which the catalog records only after the large one.
    let transaction = eventually(|| watched_write(port, EARLY))?;
    ensure!(transaction == "OK", "EXEC answered {transaction}, although the watched key did not change");
    reshard.finish()?;

    client.call(&format!("rpush {{{LARGE}}}list job"))?;
    client.call(&format!("xadd {{{LARGE}}}stream 1-1 f v"))?;
    ensure!(popper.read_text()?.ends_with("list job") && reader.read_text()?.ends_with("stream 1-1 f v"));
    client.expect(&format!("strlen {LARGE}"), &LARGE_BYTES.to_string())?;
    println!("redis: blocked clients and watches go on through a reshard that is held up");
    Ok(())
}

/// Plain and Sentinel clients of a keyspace that had two shards.
fn back_to_one_shard(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.admin().run("keyspace reshard redis --shards 2")?;
    cluster.admin().run("keyspace reshard redis --shards 1")?;
    let leader = members::leader(cluster)?;
    let follower = (leader + 1) % cluster.nodes.len();
    let mut client = cluster.redis("redis", follower)?;
    eventually(|| client.expect(&format!("mset {STAYING} 1 {LATE} 2"), "OK"))?;
    client.expect("multi", "OK")?;
    client.expect(&format!("incr {STAYING}"), "QUEUED")?;
    client.expect(&format!("incr {LATE}"), "QUEUED")?;
    client.expect("exec", "2 3")?;

    client.expect("subscribe +switch-master", "subscribe")?;
    cluster.kill(&[leader])?;
    ensure!(client.read_text()?.starts_with("message +switch-master redis"));
    members::restart(cluster, &[leader])?;

    let mut popper = cluster.redis("redis", follower)?;
    popper.send_lines(&[format!("blpop {{{STAYING}}}list {{{LATE}}}list 0")])?;
    wait_until_blocked(&mut cluster.redis("redis", follower)?, 1)?;
    cluster.admin().run("keyspace reshard redis --shards 2")?;
    let reply = popper.read()?.flat();
    ensure!(reply.starts_with("CROSSSLOT"), "a wait for keys of two shards ended with {reply}");
    println!("redis: plain and Sentinel clients work after a reshard to one shard");
    Ok(())
}

/// Takes shard 0 back to before a reshard, as `repair-quorum` or a power loss without syncs can.
fn lost_steps(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 1)?;
    let shard = cluster.nodes[0].data_dir.join("groups").join("1");
    let (earlier, backup) = (cluster.dir().join("earlier"), cluster.dir().join("backup.rdb"));
    cluster.redis("redis", 0)?.call(&format!("set {TO_THIRD} outdated"))?;
    cluster.admin().run("keyspace reshard redis --shards 2")?;
    // After a kill, the shard's directory would not be complete without the journal.
    cluster.stop(0, Signal::TERM)?;
    tools::run(Command::new("cp").arg("-R").arg(&shard).arg(&earlier))?;
    members::restart(&mut cluster, &[0])?;

    cluster.admin().run("keyspace reshard redis --shards 3")?;
    cluster.redis("redis", 0)?.call(&format!("set {TO_THIRD} acknowledged"))?;
    cluster.kill(&[0])?;
    fs::remove_dir_all(&shard)?;
    fs::rename(&earlier, &shard)?;
    members::restart(&mut cluster, &[0])?;

    let Err(refusal) = cluster.admin().run("keyspace reshard redis --shards 1") else {
        bail!("a reshard ran although two shards own the same slots");
    };
    ensure!(refusal.to_string().contains("shard 0 disagrees"), "{refusal}");
    cluster.redis("redis", 0)?.expect(&format!("get {TO_THIRD}"), "acknowledged")?;
    tools::run(cluster.admin().bare().args(["--keyspace", "redis", "snapshot", "save"]).arg(&backup))?;
    let saved = String::from_utf8_lossy(&fs::read(&backup)?).into_owned();
    ensure!(
        saved.contains("acknowledged") && !saved.contains("outdated"),
        "the backup has the outdated value"
    );
    println!(
        "redis: the outdated keys of a shard that lost a reshard reach neither another reshard nor a backup"
    );
    Ok(())
}

/// The only member that does not redirect `key` of [`SECOND`].
fn leader_of(cluster: &Cluster, key: &str) -> anyhow::Result<usize> {
    let serves = |member: &usize| {
        let connection = Connection::open(cluster.port(SECOND, *member));
        connection.and_then(|mut it| it.call(&format!("exists {key}"))).is_ok()
    };
    eventually(|| {
        let mut serving = (0..cluster.nodes.len()).filter(serves);
        serving.next().filter(|_| serving.next().is_none()).context("the members do not agree on a leader")
    })
}

fn wait_until_blocked(client: &mut Connection, count: usize) -> anyhow::Result<()> {
    eventually(|| {
        let blocked = client.info("blocked_clients")?;
        ensure!(blocked == count.to_string(), "{blocked} clients are blocked");
        Ok(())
    })
}

/// Sets a watched key in a transaction, and returns the reply to `EXEC`.
fn watched_write(port: u16, key: &str) -> anyhow::Result<String> {
    let mut client = Connection::open(port)?;
    client.call(&format!("watch {key}"))?;
    client.call("multi")?;
    client.call(&format!("set {key} 1"))?;
    client.call("exec")
}
