//! An etcd keyspace on three of four members.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::ensure;
use cluster::Cluster;
use cluster::process::Process;
use cluster::tools::Althing;
use cluster::wait::eventually;

use super::EVENTS;

/// The first two members share a zone, so one of them gets no replica.
const ZONES: [&str; 4] = ["a", "a", "b", "c"];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = super::start(althing, &ZONES, &[], None)?;
    let outcome = check(&mut cluster);
    cluster.explain(outcome)
}

fn check(cluster: &mut Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(3);
    eventually(|| admin.is_refused("keyspace create events --replicas 5", "needs 5 members"))?;
    eventually(|| {
        admin.output("keyspace create events --replicas 3")?;
        admin.mentions("keyspace show events", "ready")
    })?;
    let outsider = eventually(|| cluster.outsider(EVENTS))?;
    ensure!(outsider < 2, "the replicas are not in three zones");
    ensure!(cluster.stored(outsider).is_empty(), "a member without a replica has files of it");
    let host = 1 - outsider;

    let mut watcher = Watcher::start(cluster, outsider)?;
    let mut write = |cluster: &Cluster, member: usize, value: &str| {
        eventually(|| cluster.etcdctl(EVENTS, member)?.run(&format!("put key {value}")))?;
        eventually(|| watcher.has_seen(cluster, value))
    };
    write(cluster, outsider, "forwarded")?;
    eventually(|| cluster.althing(outsider).mentions("get key --keyspace events", "forwarded"))?;
    println!("placement: a member without a replica forwards writes, reads and a watch");

    let name = cluster.name(host).to_owned();
    eventually(|| admin.mentions(&format!("keyspace plan --drain {name}"), cluster.name(outsider)))?;
    eventually(|| admin.mentions(&format!("members drain {name}"), "drained"))?;
    write(cluster, host, "drained")?;
    eventually(|| {
        ensure!(
            cluster.stored(host).is_empty() && cluster.stored(outsider) == [EVENTS],
            "the replica has not moved"
        );
        Ok(())
    })?;
    println!("placement: a drain moves the replica within its zone, and its old host forwards");

    cluster.kill(&[2])?;
    write(cluster, host, "killed")?;
    cluster.kill(&[0, 1, 3])?;
    cluster.restart(&cluster.all())?;
    let found = eventually(|| cluster.etcdctl(EVENTS, host)?.run("get key --print-value-only"))?;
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
    fn start(cluster: &Cluster, member: usize) -> anyhow::Result<Watcher> {
        let output = cluster.dir().join("watched");
        let mut watch = cluster.etcdctl(EVENTS, member)?.command("watch --rev 1 --prefix key");
        Ok(Watcher { member, process: Process::start(watch.stdout(File::create(&output)?))?, output })
    }

    fn has_seen(&mut self, cluster: &Cluster, value: &str) -> anyhow::Result<()> {
        // etcdctl gives up when its member knows no leader, which a slow election can cause.
        if self.process.has_ended()? {
            *self = Watcher::start(cluster, self.member)?;
        }
        ensure!(fs::read_to_string(&self.output)?.contains(value), "the watcher has not seen {value}");
        Ok(())
    }
}
