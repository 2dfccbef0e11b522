//! Replicas, votes and leaders that move while members are drained, killed and removed.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::fleet::{EVENTS, Fleet, SECOND};
use crate::keyspaces::setup::{eventually, items};
use cluster::tools::{self, Althing};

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
    let mut fleet = Fleet::start(althing, &ZONES, &FLAGS, None)?;
    let outcome = check(althing, &mut fleet);
    fleet.explain(outcome)
}

fn check(althing: &Althing, fleet: &mut Fleet) -> anyhow::Result<()> {
    create(fleet)?;
    leave_and_return(fleet)?;
    remove_a_voter(fleet)?;
    repair(althing, fleet)
}

/// [`EVENTS`] has a replica in each zone. [`SECOND`] has only one, on a member that had none, and another protocol.
fn create(fleet: &Fleet) -> anyhow::Result<()> {
    let admin = fleet.althing(ADMIN);
    eventually(|| {
        admin.is_refused("keyspace create events --replicas 3 --leader-zone d", "no member in zone")
    })?;
    for (keyspace, options) in
        [(EVENTS, "--replicas 3 --leader-zone c"), (SECOND, "--replicas 1 --consensus zab")]
    {
        eventually(|| {
            admin.output(&format!("keyspace create {keyspace} {options}"))?;
            admin.prints(&format!("keyspace show {keyspace}"), "ready")
        })?;
        for key in 0..KEYS {
            eventually(|| fleet.etcdctl(keyspace, ADMIN).run(&format!("put key{key} value")))?;
        }
    }
    eventually(|| {
        let voters = fleet.voters("default", ADMIN)?.concat();
        ensure!(voters.len() == 5, "group 0 has the voters {voters:?}");
        Ok(())
    })?;
    println!("placement: six initial members become five voters and a standby");
    Ok(())
}

fn leave_and_return(fleet: &mut Fleet) -> anyhow::Result<()> {
    let hosts = eventually(|| fleet.voters(EVENTS, ADMIN))?.concat();
    let [first, second] = if hosts.contains(&ZONE_C[0]) { ZONE_C } else { [ZONE_C[1], ZONE_C[0]] };
    await_leader(fleet, first)?;

    // It is down while its replica moves away, so it still has the old files when the group returns.
    fleet.kill(&[first])?;
    change(fleet, "drain", first, "")?;
    await_leader(fleet, second)?;
    change(fleet, "undrain", first, "")?;
    change(fleet, "drain", second, " --no-wait")?;
    fleet.restart(&[first])?;
    fleet.kill(&fleet.all())?;
    fleet.restart(&fleet.all())?;
    await_leader(fleet, first)?;
    eventually(|| {
        let copies = |member| fleet.stored(member).iter().filter(|keyspace| *keyspace == EVENTS).count();
        ensure!(copies(first) == 1 && fleet.stored(second).is_empty(), "old replicas still have files");
        Ok(())
    })?;
    change(fleet, "undrain", second, "")?;
    has_all_keys(fleet, EVENTS)?;
    println!(
        "placement: a replica returns to a member across a crash of all, and its leader stays in its zone"
    );

    let only_host = eventually(|| fleet.voters(SECOND, ADMIN)?.concat().pop().context("it has no voter"))?;
    change(fleet, "drain", only_host, "")?;
    has_all_keys(fleet, SECOND)?;
    change(fleet, "undrain", only_host, "")?;
    println!("placement: a group of one replica moves with its data");
    Ok(())
}

/// Kills and removes a voter of group 0 that has a replica of [`EVENTS`], and none of [`SECOND`].
fn remove_a_voter(fleet: &mut Fleet) -> anyhow::Result<()> {
    await_rest(fleet)?;
    let victim = eventually(|| {
        let [voters, events, second] =
            ["default", EVENTS, SECOND].map(|keyspace| fleet.voters(keyspace, ADMIN));
        let (voters, second) = (voters?.concat(), second?.concat());
        let is_fit = |member: &usize| *member != ADMIN && voters.contains(member) && !second.contains(member);
        events?.concat().into_iter().find(is_fit).context("no member is fit")
    })?;
    fleet.kill(&[victim])?;
    let (admin, name) = (fleet.althing(ADMIN), fleet.name(victim));
    eventually(|| {
        admin.output(&format!("members remove {name}"))?;
        ensure!(!admin.run("members")?.contains(name), "{name} is still a member");
        Ok(())
    })?;
    eventually(|| {
        let (voters, hosts) =
            (fleet.voters("default", ADMIN)?.concat(), fleet.voters(EVENTS, ADMIN)?.concat());
        let zones: String = hosts.iter().map(|host| ZONES[*host]).collect();
        ensure!(
            voters.len() == 5 && zones == "abc",
            "group 0 has the voters {voters:?}, {EVENTS} has {hosts:?}"
        );
        Ok(())
    })?;
    has_all_keys(fleet, EVENTS)?;
    println!(
        "placement: the standby takes over the vote of a dead member, and its zone takes over its replica"
    );
    await_rest(fleet)?;
    fleet.kill(&fleet.all().into_iter().filter(|member| *member != victim).collect::<Vec<_>>())
}

/// All members are down. One goes on alone, with the keyspaces that it has a replica of, and no others.
fn repair(althing: &Althing, fleet: &mut Fleet) -> anyhow::Result<()> {
    let kept = fleet.stored(ADMIN);
    let mut repair = Command::new(&althing.binary);
    repair
        .args(["repair-quorum", "--i-accept-data-loss", "--data-dir"])
        .arg(&fleet.cluster.nodes[ADMIN].data_dir);
    let report = tools::run(&mut repair)?;
    fleet.restart(&[ADMIN])?;
    let admin = fleet.althing(ADMIN);
    for keyspace in [EVENTS, SECOND] {
        let is_kept = kept.iter().any(|stored| stored == keyspace);
        let is_named = report.contains(&format!("keyspace {keyspace}: all of it would be lost"));
        ensure!(is_named != is_kept, "the survivor has {kept:?}, and repair-quorum said:\n{report}");
        if is_kept {
            has_all_keys(fleet, keyspace)?;
        } else {
            let read = admin.run(&format!("get key0 --keyspace {keyspace}"));
            ensure!(read.is_err() && fleet.stored(ADMIN).len() == kept.len(), "{keyspace} has started over");
        }
    }
    for keyspace in [EVENTS, SECOND] {
        admin.run(&format!("keyspace delete {keyspace} --yes"))?;
    }
    println!("placement: after repair-quorum the survivor serves what it had, and the rest can be deleted");
    Ok(())
}

fn change(fleet: &Fleet, command: &str, member: usize, options: &str) -> anyhow::Result<()> {
    eventually(|| {
        fleet.althing(ADMIN).run(&format!("members {command} {}{options}", fleet.name(member))).map(drop)
    })
}

/// Waits until nothing is left to move, and [`ADMIN`] has the files of its replicas only.
fn await_rest(fleet: &Fleet) -> anyhow::Result<()> {
    eventually(|| {
        fleet.althing(ADMIN).prints("keyspace plan", "nothing to move")?;
        let hosts = [fleet.voters(EVENTS, ADMIN)?.concat(), fleet.voters(SECOND, ADMIN)?.concat()].concat();
        let replicas = hosts.iter().filter(|host| **host == ADMIN).count();
        ensure!(fleet.stored(ADMIN).len() == replicas, "old replicas still have files");
        Ok(())
    })
}

fn await_leader(fleet: &Fleet, member: usize) -> anyhow::Result<()> {
    eventually(|| {
        let shown = fleet.althing(ADMIN).json(&format!("keyspace show {EVENTS} --json"))?;
        let is_led = |group: &Value| group["leader"]["name"] == fleet.name(member);
        ensure!(items(&shown["groups"]).any(is_led), "{} does not lead: {shown}", fleet.name(member));
        Ok(())
    })
}

fn has_all_keys(fleet: &Fleet, keyspace: &str) -> anyhow::Result<()> {
    let keys = eventually(|| fleet.etcdctl(keyspace, ADMIN).run("get key --prefix --keys-only"))?;
    let count = keys.split_whitespace().count();
    ensure!(count == KEYS, "{keyspace} has {count} of {KEYS} keys");
    Ok(())
}
