//! The cluster replaces a damaged replica and a dead member by itself, and an operator changes single replicas.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Client, Cluster};
use workloads::healing::hosts;

use super::SECOND;

const MEMBERS: usize = 4;

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, MEMBERS)?.with_flags(&["--replace-dead-after=5s"]);
    let mut cluster = cluster.with_ports(&[SECOND])?.started()?;
    let admin = cluster.admin();
    admin.run(&format!("keyspace create {SECOND} --model redis --replicas 3"))?;
    eventually(|| cluster.redis(SECOND, 0)?.expect("set kept yes", "OK"))?;

    let damaged = await_hosts(&admin, &cluster, |_| true)?[0];
    admin.run(&format!("members maintenance {} --for 1h", cluster.name(damaged)))?;
    cluster.kill(&[damaged])?;
    let replica =
        fs::read_dir(cluster.nodes[damaged].data_dir.join("groups"))?.next().context("no replica")??;
    let segment = replica.path().join("member/log/log-0000000000000001");
    File::options().write(true).open(segment)?.write_all_at(&[0xee; 4096], 0)?;
    cluster.spawn(damaged)?;
    cluster.wait_until_serving(damaged)?;
    admin.run(&format!("members maintenance {} --for 0", cluster.name(damaged)))?;
    let held = await_hosts(&admin, &cluster, |held| !held.contains(&damaged))?;
    admin.mentions("automation history", "the replica does not work")?;
    println!("placement: a replica that cannot start is copied to another member");

    let (from, to) = (cluster.name(held[0]), cluster.name(damaged));
    let command = |verb: &str, flags: String| format!("keyspace {verb} {SECOND} --shard 0{flags}");
    admin.is_refused(&command("cancel-move", String::new()), "no replica of the shard is being copied")?;
    admin.is_refused(&command("move", format!(" --from {to} --to {from}")), "has no replica of the shard")?;
    eventually(|| admin.run(&command("move", format!(" --from {from} --to {to}"))))?;
    await_hosts(&admin, &cluster, |now| now.contains(&damaged) && !now.contains(&held[0]))?;
    eventually(|| admin.run(&command("rebuild", format!(" --member {to}"))))?;
    let held = await_hosts(&admin, &cluster, |now| !now.contains(&damaged))?;
    println!("placement: an operator moves a replica, and rebuilds it");

    cluster.kill(&[held[0]])?;
    let admin = cluster.althing(damaged);
    await_hosts(&admin, &cluster, |now| !now.contains(&held[0]))?;
    admin.mentions("automation history", &format!("declared {} dead", cluster.name(held[0])))?;
    eventually(|| cluster.redis(SECOND, damaged)?.expect("get kept", "yes"))?;
    println!("placement: a dead member's replica is replaced, and the history says why");
    Ok(())
}

/// Waits until the shard is at rest on three members for which `is_right` holds, and returns them.
fn await_hosts(
    admin: &Client,
    cluster: &Cluster,
    is_right: impl Fn(&[usize]) -> bool,
) -> anyhow::Result<Vec<usize>> {
    eventually(|| {
        std::thread::sleep(Duration::from_millis(200));
        let names = hosts(admin)?;
        let held: Vec<_> =
            (0..MEMBERS).filter(|node| names.iter().any(|name| name == cluster.name(*node))).collect();
        ensure!(held.len() == 3 && is_right(&held), "the shard is on {names:?}");
        Ok(held)
    })
}
