//! The short suite: keyspaces are refused, created, restarted, limited and deleted.

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Client, Cluster, items};

use super::members;
use super::members::sorted;
use super::users;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, &["--bcrypt-cost=4"])?;
    refusals_change_nothing(&cluster)?;
    cluster.althing(0).run("keyspace create events --model etcd --consensus zab")?;
    cluster.althing(1).run("keyspace create jobs --quota 64KiB")?;
    cluster.althing(2).is_refused("keyspace create events", "already exists")?;
    Client::new(althing.binary.clone(), cluster.url("jobs", 0))
        .is_refused("get key --keyspace events", "serves only")?;
    members_are_listed_with_their_ports(&cluster)?;
    writes_survive(&mut cluster, &[1], "one member is killed")?;
    writes_survive(&mut cluster, &[0, 1, 2], "all members are killed")?;
    quotas_are_separate(&cluster)?;
    a_deleted_keyspace_is_gone(&mut cluster)?;
    users::check(&cluster)
}

fn refusals_change_nothing(cluster: &Cluster) -> anyhow::Result<()> {
    let identity = || std::fs::read(cluster.nodes[0].data_dir.join("member/identity"));
    let before = identity()?;
    for (line, reason) in [
        ("keyspace create Events", "lowercase"),
        ("keyspace create default", "already exists"),
        ("keyspace create a --model sql", "unknown model"),
        ("keyspace create a --consensus pbft", "whole cluster"),
        ("keyspace create a --shards 2", "exactly one shard"),
        ("keyspace delete a", "does not exist"),
        ("keyspace delete default", "cannot be deleted"),
        ("put k v --keyspace a", "does not exist"),
    ] {
        cluster.althing(0).is_refused(line, reason)?;
    }
    cluster.etcdctl("events", 0)?.is_refused("put k v", "althing keyspace create events")?;
    ensure!(
        identity()? == before && !cluster.nodes[0].data_dir.join("groups").exists(),
        "a refusal changed the data directory"
    );
    println!("bad requests are refused, and change nothing");
    Ok(())
}

fn members_are_listed_with_their_ports(cluster: &Cluster) -> anyhow::Result<()> {
    let expected = [0, 1, 2].map(|place| cluster.url("events", place));
    eventually(|| {
        let list = cluster.etcdctl("events", 2)?.json("member list -w json")?;
        let urls = items(&list["members"]).flat_map(|member| items(&member["clientURLs"]));
        ensure!(
            sorted(urls.filter_map(|url| url.as_str())) == sorted(expected.iter().map(String::as_str)),
            "{list}"
        );
        Ok(())
    })?;
    println!("a keyspace's port lists the members with that keyspace's URLs");
    Ok(())
}

/// Right after a restart, even a serializable read must not show an older state.
fn writes_survive(cluster: &mut Cluster, killed: &[usize], what: &str) -> anyhow::Result<()> {
    let keyspaces = ["default", "events", "jobs"];
    let value = |keyspace| format!("{keyspace}-{}", killed.len());
    for keyspace in keyspaces {
        cluster.etcdctl(keyspace, 1)?.run(&format!("put key {}", value(keyspace)))?;
    }
    cluster.kill(killed)?;
    cluster.restart(killed)?;
    for keyspace in keyspaces {
        let read =
            eventually(|| cluster.etcdctl(keyspace, 1)?.run("get key --consistency s --print-value-only"))?;
        ensure!(read == value(keyspace), "{what}: keyspace {keyspace} first answers {read:?}");
    }
    println!("{what}: each keyspace first answers with its own last write");
    Ok(())
}

fn quotas_are_separate(cluster: &Cluster) -> anyhow::Result<()> {
    let put = format!("put large {}", "x".repeat(100_000));
    for keyspace in ["jobs", "events", "default"] {
        cluster.etcdctl(keyspace, 0)?.run(&put)?; // the write that crosses a quota is still accepted
    }
    eventually(|| cluster.etcdctl("jobs", 0)?.is_refused("put more 1", "database space exceeded"))?;
    cluster.etcdctl("events", 0)?.run("put more 1")?;
    cluster.etcdctl("default", 0)?.run("put more 1")?;
    println!("a keyspace over its quota refuses writes, and the others do not");
    Ok(())
}

fn a_deleted_keyspace_is_gone(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.kill(&[2])?;
    eventually(|| cluster.althing(0).run("keyspace list"))?;
    cluster.althing(0).is_refused("keyspace create more", "cannot reach member n3")?;
    cluster.althing(0).run("keyspace delete jobs")?;
    cluster.etcdctl("jobs", 0)?.is_refused("get key", "does not exist")?;
    cluster.restart(&[2])?;
    for node in &cluster.nodes[..3] {
        let groups = node.data_dir.join("groups");
        eventually(|| {
            ensure!(std::fs::read_dir(&groups)?.count() == 1, "{} keeps a deleted group", groups.display());
            Ok(())
        })?;
    }
    cluster.althing(2).run("keyspace create jobs")?;
    cluster.etcdctl("jobs", 0)?.prints("get key", "")?;
    println!(
        "a deleted keyspace leaves no files, also on a member that was down; its name can be used again"
    );
    Ok(())
}
