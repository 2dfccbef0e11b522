//! Replicas, votes and leaders that move while members are drained, killed and removed.

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Cluster, items};
use serde_json::Value;

use super::{EVENTS, SECOND};

const ZONES: [&str; 6] = ["a", "a", "b", "b", "c", "c"];

/// The two members of the zone in which [`EVENTS`] is led.
const ZONE_C: [usize; 2] = [4, 5];

/// It stays up, and is the survivor of the repair.
const ADMIN: usize = 0;

/// So few entries are kept that a new replica needs a checkpoint.
const FLAGS: [&str; 2] = ["--snapshot-count=10", "--snapshot-catchup-entries=2"];

/// The keys that are written to each keyspace before anything moves.
const KEYS: usize = 25;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = super::start(althing, &ZONES, &FLAGS, None)?;
    let outcome = check(althing, &mut cluster);
    cluster.explain(outcome)
}

fn check(althing: &Althing, cluster: &mut Cluster) -> anyhow::Result<()> {
    create(cluster)?;
    leave_and_return(cluster)?;
    remove_a_voter(cluster)?;
    repair(althing, cluster)
}

/// [`EVENTS`] has a replica in each zone. [`SECOND`] has only one, on a member that had none, and another protocol.
fn create(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(ADMIN);
    eventually(|| {
        admin.is_refused("keyspace create events --replicas 3 --leader-zone d", "no member in zone")
    })?;
    for (keyspace, options) in
        [(EVENTS, "--replicas 3 --leader-zone c"), (SECOND, "--replicas 1 --consensus zab")]
    {
        eventually(|| {
            admin.output(&format!("keyspace create {keyspace} {options}"))?;
            admin.mentions(&format!("keyspace show {keyspace}"), "ready")
        })?;
        for key in 0..KEYS {
            eventually(|| cluster.etcdctl(keyspace, ADMIN)?.run(&format!("put key{key} value")))?;
        }
    }
    eventually(|| {
        let voters = cluster.voters("default", ADMIN)?.concat();
        ensure!(voters.len() == 5, "group 0 has the voters {voters:?}");
        Ok(())
    })?;
    println!("placement: six initial members become five voters and a standby");
    Ok(())
}

fn leave_and_return(cluster: &mut Cluster) -> anyhow::Result<()> {
    let hosts = eventually(|| cluster.voters(EVENTS, ADMIN))?.concat();
    let [first, second] = if hosts.contains(&ZONE_C[0]) { ZONE_C } else { [ZONE_C[1], ZONE_C[0]] };
    await_leader(cluster, first)?;

    // It is down while its replica moves away, so it still has the old files when the group returns.
    cluster.kill(&[first])?;
    change(cluster, "drain", first, "")?;
    await_leader(cluster, second)?;
    change(cluster, "undrain", first, "")?;
    change(cluster, "drain", second, " --no-wait")?;
    cluster.restart(&[first])?;
    cluster.kill(&cluster.all())?;
    cluster.restart(&cluster.all())?;
    await_leader(cluster, first)?;
    eventually(|| {
        let copies = |member| cluster.stored(member).iter().filter(|keyspace| *keyspace == EVENTS).count();
        ensure!(copies(first) == 1 && cluster.stored(second).is_empty(), "old replicas still have files");
        Ok(())
    })?;
    change(cluster, "undrain", second, "")?;
    has_all_keys(cluster, EVENTS)?;
    println!(
        "placement: a replica returns to a member across a crash of all, and its leader stays in its zone"
    );

    let only_host = eventually(|| cluster.voters(SECOND, ADMIN)?.concat().pop().context("it has no voter"))?;
    change(cluster, "drain", only_host, "")?;
    has_all_keys(cluster, SECOND)?;
    change(cluster, "undrain", only_host, "")?;
    println!("placement: a group of one replica moves with its data");
    Ok(())
}

/// Kills and removes a voter of group 0 that has a replica of [`EVENTS`], and none of [`SECOND`].
fn remove_a_voter(cluster: &mut Cluster) -> anyhow::Result<()> {
    await_rest(cluster)?;
    let victim = eventually(|| {
        let [voters, events, second] =
            ["default", EVENTS, SECOND].map(|keyspace| cluster.voters(keyspace, ADMIN));
        let (voters, second) = (voters?.concat(), second?.concat());
        let is_fit = |member: &usize| *member != ADMIN && voters.contains(member) && !second.contains(member);
        events?.concat().into_iter().find(is_fit).context("no member is fit")
    })?;
    cluster.kill(&[victim])?;
    let (admin, name) = (cluster.althing(ADMIN), cluster.name(victim));
    eventually(|| {
        admin.output(&format!("members remove {name}"))?;
        ensure!(!admin.run("members")?.contains(name), "{name} is still a member");
        Ok(())
    })?;
    eventually(|| {
        let (voters, hosts) =
            (cluster.voters("default", ADMIN)?.concat(), cluster.voters(EVENTS, ADMIN)?.concat());
        let zones: String = hosts.iter().map(|host| ZONES[*host]).collect();
        ensure!(
            voters.len() == 5 && zones == "abc",
            "group 0 has the voters {voters:?}, {EVENTS} has {hosts:?}"
        );
        Ok(())
    })?;
    has_all_keys(cluster, EVENTS)?;
    println!(
        "placement: the standby takes over the vote of a dead member, and its zone takes over its replica"
    );
    await_rest(cluster)?;
    cluster.kill(&cluster.all().into_iter().filter(|member| *member != victim).collect::<Vec<_>>())
}

/// All members are down. One goes on alone, with the keyspaces that it has a replica of, and no others.
fn repair(althing: &Althing, cluster: &mut Cluster) -> anyhow::Result<()> {
    let kept = cluster.stored(ADMIN);
    let mut repair = Command::new(&althing.binary);
    repair.args(["repair-quorum", "--i-accept-data-loss", "--data-dir"]).arg(&cluster.nodes[ADMIN].data_dir);
    let report = tools::run(&mut repair)?;
    cluster.restart(&[ADMIN])?;
    let admin = cluster.althing(ADMIN);
    for keyspace in [EVENTS, SECOND] {
        let is_kept = kept.iter().any(|stored| stored == keyspace);
        let is_named = report.contains(&format!("keyspace {keyspace}: all of it would be lost"));
        ensure!(is_named != is_kept, "the survivor has {kept:?}, and repair-quorum said:\n{report}");
        if is_kept {
            has_all_keys(cluster, keyspace)?;
        } else {
            let read = admin.run(&format!("get key0 --keyspace {keyspace}"));
            ensure!(
                read.is_err() && cluster.stored(ADMIN).len() == kept.len(),
                "{keyspace} has started over"
            );
        }
    }
    for keyspace in [EVENTS, SECOND] {
        admin.run(&format!("keyspace delete {keyspace} --yes"))?;
    }
    println!("placement: after repair-quorum the survivor serves what it had, and the rest can be deleted");
    Ok(())
}

fn change(cluster: &Cluster, command: &str, member: usize, options: &str) -> anyhow::Result<()> {
    eventually(|| {
        cluster.althing(ADMIN).run(&format!("members {command} {}{options}", cluster.name(member))).map(drop)
    })
}

/// Waits until nothing is left to move, and [`ADMIN`] has the files of its replicas only.
fn await_rest(cluster: &Cluster) -> anyhow::Result<()> {
    eventually(|| {
        cluster.althing(ADMIN).mentions("keyspace plan", "nothing to move")?;
        let hosts =
            [cluster.voters(EVENTS, ADMIN)?.concat(), cluster.voters(SECOND, ADMIN)?.concat()].concat();
        let replicas = hosts.iter().filter(|host| **host == ADMIN).count();
        ensure!(cluster.stored(ADMIN).len() == replicas, "old replicas still have files");
        Ok(())
    })
}

fn await_leader(cluster: &Cluster, member: usize) -> anyhow::Result<()> {
    eventually(|| {
        let shown = cluster.althing(ADMIN).json(&format!("keyspace show {EVENTS} --json"))?;
        let is_led = |group: &Value| group["leader"]["name"] == cluster.name(member);
        ensure!(items(&shown["groups"]).any(is_led), "{} does not lead: {shown}", cluster.name(member));
        Ok(())
    })
}

fn has_all_keys(cluster: &Cluster, keyspace: &str) -> anyhow::Result<()> {
    let keys = eventually(|| cluster.etcdctl(keyspace, ADMIN)?.run("get key --prefix --keys-only"))?;
    let count = keys.split_whitespace().count();
    ensure!(count == KEYS, "{keyspace} has {count} of {KEYS} keys");
    Ok(())
}
