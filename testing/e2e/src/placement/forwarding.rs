//! What clients do through a member that has no replica of their keyspace.

use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use tls::testing::{Authority, Wish};

use super::{EVENTS, SECOND};

const ZONES: [&str; 3] = ["a", "b", "c"];
const PYTHON_PACKAGES: [&str; 2] = ["kazoo==2.11.0", "websocket-client==1.8.*"];
const FLAGS: [&str; 2] = ["--client-cert-auth", "--election-timeout=3000"];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let authority = Arc::new(Authority::new());
    let cluster = super::start(althing, &ZONES, &FLAGS, Some(authority.clone()))?;
    let backup = tempfile::tempdir()?;
    let backup = backup.path().join("all").display().to_string();
    let outcome = create(&cluster)
        .and_then(|()| etcd_api(&cluster))
        .and_then(|()| python_clients(&cluster, &authority))
        .and_then(|()| users(&cluster))
        .and_then(|()| {
            cluster.althing(cluster.outsider(EVENTS)?).run(&format!("snapshot save --all {backup}")).map(drop)
        });
    cluster.explain(outcome)?;
    drop(cluster);

    let cluster = super::start(althing, &ZONES, &FLAGS, Some(authority))?;
    cluster.explain(restore(&cluster, &backup))
}

fn create(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(0);
    eventually(|| admin.is_refused("keyspace create system --replicas 1", "every member"))?;
    eventually(|| admin.is_refused("keyspace create events --replicas 1 --leader-zone moon", "moon"))?;
    admin.run("keyspace create system")?;
    admin.run("keyspace create events --replicas 1")?;
    admin.run("keyspace create second --model zookeeper --replicas 1")?;
    admin.mentions("members", "ZONE")?;
    let findings = admin.output("doctor --election-timeout 3000")?;
    ensure!(
        findings.contains("would stop events"),
        "doctor names no zone that events depends on:\n{findings}"
    );
    ensure!(
        !findings.contains("does not run it"),
        "doctor misses replicas that nobody asked for:\n{findings}"
    );
    Ok(())
}

fn etcd_api(cluster: &Cluster) -> anyhow::Result<()> {
    let outsider = cluster.outsider(EVENTS)?;
    let (etcdctl, althing) = (cluster.etcdctl(EVENTS, outsider)?, cluster.althing(outsider));
    let granted = etcdctl.run("lease grant 60")?;
    let lease = granted.split(' ').nth(1).context("no lease")?;
    etcdctl.run(&format!("put leased yes --lease {lease}"))?;
    etcdctl.mentions(&format!("lease keep-alive --once {lease}"), "keepalived")?;
    etcdctl.run(&format!("lease revoke {lease}"))?;
    ensure!(etcdctl.run("get leased")?.is_empty(), "a key outlives its lease");
    etcdctl.is_refused("get key --rev 1000000", "future revision")?;
    etcdctl.mentions("lock door echo inside", "inside")?;
    etcdctl.run("endpoint health")?;
    althing.mentions("lock --keyspace events gate -- echo inside", "inside")?;
    althing.run("locks --keyspace events")?;
    althing.run("put kept yes --keyspace events")?;
    println!("placement: leases, locks and errors pass through a member without a replica");
    Ok(())
}

fn python_clients(cluster: &Cluster, authority: &Authority) -> anyhow::Result<()> {
    let (etcd, zookeeper) = (cluster.outsider(EVENTS)?, cluster.outsider(SECOND)?);
    let ports = [cluster.port(EVENTS, etcd), cluster.port("default", etcd), cluster.port(SECOND, zookeeper)];
    let shown = authority.options("ann", Wish::default());
    let mut command = Command::new(tools::python_with("python-placement", &PYTHON_PACKAGES)?);
    command.arg("-B").arg(tools::scripts_dir().join("clients/placement/forwarded.py"));
    command.args(ports.map(|port| port.to_string())).arg(authority.certificate_file());
    print!("{}", tools::run(command.args(shown.cert_file).args(shown.key_file))?);
    Ok(())
}

/// Users change through a member without a replica, and each change holds at once.
fn users(cluster: &Cluster) -> anyhow::Result<()> {
    let outsider = cluster.outsider(EVENTS)?;
    let (root, ann) = (cluster.etcdctl(EVENTS, outsider)?, cluster.etcdctl_as("ann", EVENTS, outsider)?);
    let stranger = cluster.etcdctl_as("stranger", EVENTS, outsider)?;
    for line in ["user add root:secret", "user grant-role root root", "user add ann:hers", "role add own"] {
        root.run(line)?;
    }
    root.run("user grant-role ann own")?;
    root.run("auth enable")?;
    for _ in 0..3 {
        ann.is_refused("put ann/key 1", "permission denied")?;
        root.run("role grant-permission own readwrite ann/ --prefix")?;
        ann.run("put ann/key 1")?;
        stranger.is_refused("get ann/key", "permission denied")?;
        stranger.mentions("--user ann:hers get ann/key", "1")?;
        root.run("role revoke-permission own ann/ --prefix")?;
    }
    println!("placement: the host sees the client's certificate or token, and each change of rights at once");
    Ok(())
}

fn restore(cluster: &Cluster, backup: &str) -> anyhow::Result<()> {
    cluster.althing(2).run(&format!("snapshot restore {backup}"))?;
    for keyspace in [EVENTS, SECOND] {
        let voters = cluster.voters(keyspace, 0)?;
        ensure!(voters.concat().len() == 1, "{keyspace} is restored on the members {voters:?}");
    }
    for member in cluster.all() {
        eventually(|| cluster.etcdctl(EVENTS, member)?.mentions("get kept", "yes"))?;
    }
    println!(
        "placement: a backup taken through a member without the replicas restores them, placed as before"
    );
    Ok(())
}
