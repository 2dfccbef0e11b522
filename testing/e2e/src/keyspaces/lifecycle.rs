//! The short suite: keyspaces are refused, created, restarted, limited and deleted.

use anyhow::ensure;

use super::setup::{Client, Members, eventually, items, sorted};
use super::users;
use cluster::tools::Althing;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut members = Members::start(althing, &["--bcrypt-cost=4"])?;
    refusals_change_nothing(&members)?;
    members.althing(0).run("keyspace create events --model etcd --consensus zab")?;
    members.althing(1).run("keyspace create jobs --quota 64KiB")?;
    members.althing(2).is_refused("keyspace create events", "already exists")?;
    Client::althing(althing, members.url("jobs", 0))
        .is_refused("get key --keyspace events", "serves only")?;
    members_are_listed_with_their_ports(&members)?;
    writes_survive(&mut members, &[1], "one member is killed")?;
    writes_survive(&mut members, &[0, 1, 2], "all members are killed")?;
    quotas_are_separate(&members)?;
    a_deleted_keyspace_is_gone(&mut members)?;
    users::check(&members)
}

fn refusals_change_nothing(members: &Members) -> anyhow::Result<()> {
    let identity = || std::fs::read(members.data_dir(0).join("member/identity"));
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
        members.althing(0).is_refused(line, reason)?;
    }
    members.etcdctl("events", 0)?.is_refused("put k v", "althing keyspace create events")?;
    ensure!(
        identity()? == before && !members.data_dir(0).join("groups").exists(),
        "a refusal changed the data directory"
    );
    println!("bad requests are refused, and change nothing");
    Ok(())
}

fn members_are_listed_with_their_ports(members: &Members) -> anyhow::Result<()> {
    let expected = [0, 1, 2].map(|place| members.url("events", place));
    eventually(|| {
        let list = members.etcdctl("events", 2)?.json("member list -w json")?;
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
fn writes_survive(members: &mut Members, killed: &[usize], what: &str) -> anyhow::Result<()> {
    let keyspaces = ["default", "events", "jobs"];
    let value = |keyspace| format!("{keyspace}-{}", killed.len());
    for keyspace in keyspaces {
        members.etcdctl(keyspace, 1)?.run(&format!("put key {}", value(keyspace)))?;
    }
    members.kill(killed)?;
    members.restart(killed)?;
    for keyspace in keyspaces {
        let read =
            eventually(|| members.etcdctl(keyspace, 1)?.run("get key --consistency s --print-value-only"))?;
        ensure!(read == value(keyspace), "{what}: keyspace {keyspace} first answers {read:?}");
    }
    println!("{what}: each keyspace first answers with its own last write");
    Ok(())
}

fn quotas_are_separate(members: &Members) -> anyhow::Result<()> {
    let put = format!("put large {}", "x".repeat(100_000));
    for keyspace in ["jobs", "events", "default"] {
        members.etcdctl(keyspace, 0)?.run(&put)?; // the write that crosses a quota is still accepted
    }
    eventually(|| members.etcdctl("jobs", 0)?.is_refused("put more 1", "database space exceeded"))?;
    members.etcdctl("events", 0)?.run("put more 1")?;
    members.etcdctl("default", 0)?.run("put more 1")?;
    println!("a keyspace over its quota refuses writes, and the others do not");
    Ok(())
}

fn a_deleted_keyspace_is_gone(members: &mut Members) -> anyhow::Result<()> {
    members.kill(&[2])?;
    eventually(|| members.althing(0).run("keyspace list"))?;
    members.althing(0).is_refused("keyspace create more", "cannot reach member n3")?;
    members.althing(0).run("keyspace delete jobs")?;
    members.etcdctl("jobs", 0)?.is_refused("get key", "does not exist")?;
    members.restart(&[2])?;
    for place in 0..3 {
        let groups = members.data_dir(place).join("groups");
        eventually(|| {
            ensure!(std::fs::read_dir(&groups)?.count() == 1, "{} keeps a deleted group", groups.display());
            Ok(())
        })?;
    }
    members.althing(2).run("keyspace create jobs")?;
    members.etcdctl("jobs", 0)?.prints("get key", "")?;
    println!(
        "a deleted keyspace leaves no files, also on a member that was down; its name can be used again"
    );
    Ok(())
}
