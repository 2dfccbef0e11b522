//! Keyspaces on one member of three: forwarded clients keep their port's policy, and logins need no quorum of group 0.

use anyhow::ensure;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Client, Cluster, free_port};

use super::setup::{FAST_HASHES, add_users, as_user, create_token, grant_in, kazoo};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 3)?.with_flags(&[FAST_HASHES]).with_zones(&["a", "b", "c"]);
    let mut cluster = cluster.with_ports(&["cache", "events", "jobs"])?;
    let (etcd, zookeeper) = (free_port()?, free_port()?);
    let open = format!("--listen=events=127.0.0.1:{etcd}?auth=none,jobs=127.0.0.1:{zookeeper}?auth=none");
    cluster.nodes[1].flags.push(open);
    let mut cluster = cluster.started()?;
    let outcome = check(&mut cluster, etcd, zookeeper);
    cluster.explain(outcome)?;
    println!("login: a shard with its own quorum takes passwords and tokens without group 0");
    Ok(())
}

fn check(cluster: &mut Cluster, open_etcd: u16, open_zookeeper: u16) -> anyhow::Result<()> {
    let root = add_users(cluster)?;
    for keyspace in ["cache --model redis", "events", "jobs --model zookeeper"] {
        root.insist(&format!("keyspace create {keyspace} --replicas 1 --leader-zone a"), "exists")?;
    }
    grant_in(&root, &["cache", "events", "jobs"])?;
    let token = create_token(&root, "ci")?;
    root.run("auth enable")?;

    let forwarded = Client::new(tools::etcd()?.join("etcdctl"), format!("127.0.0.1:{open_etcd}"));
    eventually(|| forwarded.run("put /b 1"))?;
    forwarded.is_refused("user list", "guarded less")?;
    cluster.etcdctl("events", 1)?.is_refused("get /b", "user name is empty")?;
    ensure!(kazoo(open_zookeeper, &[], "create('/a', b'v')")? == "/a");
    ensure!(kazoo(cluster.port("jobs", 1), &[], "get('/a')")? == "NoAuthError");

    cluster.kill(&[1, 2])?;
    for secret in ["first-secret", &token] {
        let (mut redis, login) = (cluster.redis("cache", 0)?, format!("ann:{secret}"));
        redis.expect("auth ann wrong", "WRONGPASS")?;
        redis.expect(&format!("auth ann {secret}"), "OK")?;
        redis.expect("set /a 1", "OK")?;
        as_user(cluster.etcdctl("events", 0)?, &login).run("put /a 1")?;
        ensure!(kazoo(cluster.port("jobs", 0), &[&login], "get('/a')[0]")? == "b'v'");
    }
    Ok(())
}
