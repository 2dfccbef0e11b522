//! An etcd keyspace on three of four members.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::ensure;

use super::fleet::{EVENTS, Fleet};
use crate::keyspaces::setup::eventually;
use cluster::process::Process;
use cluster::tools::Althing;

/// The first two members share a zone, so one of them gets no replica.
const ZONES: [&str; 4] = ["a", "a", "b", "c"];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut fleet = Fleet::start(althing, &ZONES, &[], None)?;
    let outcome = check(&mut fleet);
    fleet.explain(outcome)
}

fn check(fleet: &mut Fleet) -> anyhow::Result<()> {
    let admin = fleet.althing(3);
    eventually(|| admin.is_refused("keyspace create events --replicas 5", "needs 5 members"))?;
    eventually(|| {
        admin.output("keyspace create events --replicas 3")?;
        admin.prints("keyspace show events", "ready")
    })?;
    let outsider = eventually(|| fleet.outsider(EVENTS))?;
    ensure!(outsider < 2, "the replicas are not in three zones");
    ensure!(fleet.stored(outsider).is_empty(), "a member without a replica has files of it");
    let host = 1 - outsider;

    let mut watcher = Watcher::start(fleet, outsider)?;
    let mut write = |fleet: &Fleet, member: usize, value: &str| {
        eventually(|| fleet.etcdctl(EVENTS, member).run(&format!("put key {value}")))?;
        eventually(|| watcher.has_seen(fleet, value))
    };
    write(fleet, outsider, "forwarded")?;
    eventually(|| fleet.althing(outsider).prints("get key --keyspace events", "forwarded"))?;
    println!("placement: a member without a replica forwards writes, reads and a watch");

    let name = fleet.name(host).to_owned();
    eventually(|| admin.prints(&format!("keyspace plan --drain {name}"), fleet.name(outsider)))?;
    eventually(|| admin.prints(&format!("members drain {name}"), "drained"))?;
    write(fleet, host, "drained")?;
    eventually(|| {
        ensure!(
            fleet.stored(host).is_empty() && fleet.stored(outsider) == [EVENTS],
            "the replica has not moved"
        );
        Ok(())
    })?;
    println!("placement: a drain moves the replica within its zone, and its old host forwards");

    fleet.kill(&[2])?;
    write(fleet, host, "killed")?;
    fleet.kill(&[0, 1, 3])?;
    fleet.restart(&fleet.all())?;
    let found = eventually(|| fleet.etcdctl(EVENTS, host).run("get key --print-value-only"))?;
    ensure!(found == "killed", "after a restart of all members the value is {found:?}");
    println!("placement: nothing is lost when one member is killed, and then all");
    Ok(())
}

/// `etcdctl watch` at one member.
struct Watcher {
    member: usize,
    process: Process,
    output: PathBuf,
}

impl Watcher {
    fn start(fleet: &Fleet, member: usize) -> anyhow::Result<Watcher> {
        let output = fleet.cluster.dir().join("watched");
        let mut watch = fleet.etcdctl(EVENTS, member).command("watch --rev 1 --prefix key");
        Ok(Watcher { member, process: Process::start(watch.stdout(File::create(&output)?))?, output })
    }

    fn has_seen(&mut self, fleet: &Fleet, value: &str) -> anyhow::Result<()> {
        // etcdctl gives up when its member knows no leader, which a slow election can cause.
        if self.process.has_ended()? {
            *self = Watcher::start(fleet, self.member)?;
        }
        ensure!(fs::read_to_string(&self.output)?.contains(value), "the watcher has not seen {value}");
        Ok(())
    }
}
