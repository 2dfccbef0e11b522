//! Six members in three zones, under load: a seventh joins, one is drained, two shards become four, and a zone is killed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::{eventually, eventually_within};
use cluster::{Cluster, items};
use workloads::etcd::LoadOptions;

use super::redis_load::RedisLoad;
use super::{EVENTS, SECOND};
use crate::outages::EtcdLoad;
use crate::plug::judge;

/// Of the first six members, and of the seventh. Draining the first leaves two in each zone.
const ZONES: [&str; 7] = ["a", "a", "b", "b", "c", "c", "a"];
const DRAINED: usize = 0;
const KILLED: [usize; 2] = [2, 3];
/// A member that stays up.
const ADMIN: usize = 5;

/// Frequent checkpoints, so that a replica that moves is sent one. Seven members on one machine need patience with each other.
const FLAGS: [&str; 4] = [
    "--snapshot-count=500",
    "--snapshot-catchup-entries=100",
    "--election-timeout=3000",
    "--heartbeat-interval=300",
];

/// How far a member's data may be from the mean.
const SHARE_TOLERANCE: f64 = 0.25;

/// How long all moves may take.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(240);

const LOAD: LoadOptions = LoadOptions {
    writers: 4,
    readers: 2,
    keys: 32,
    think_time: Duration::from_millis(300),
    operation_timeout: Duration::from_secs(10),
    seed: 1,
};

struct Clients {
    etcd: EtcdLoad,
    redis: RedisLoad,
}

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = super::start(althing, &ZONES[..6], &FLAGS, None)?;
    let outcome = check(&mut cluster);
    cluster.explain(outcome)
}

fn check(cluster: &mut Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(ADMIN);
    admin.run("keyspace create system")?;
    admin.run("keyspace create second --model redis --shards 2 --replicas 3")?;
    admin.run("keyspace create events --replicas 3 --leader-zone b")?;
    let mut clients = Clients::start(cluster)?;
    settle(cluster)?;
    clients.go_on("six members in three zones")?;
    check_shares(cluster, &cluster.all())?;

    let joiner = cluster.plan_joiner(cluster::free_ports(1)?[0])?;
    cluster.nodes[joiner].flags.push(format!("--zone={}", ZONES[joiner]));
    cluster.join(joiner, 0, "")?;
    settle(cluster)?;
    clients.go_on("a seventh member has joined")?;

    admin.run(&format!("members drain {}", cluster.name(DRAINED)))?;
    settle(cluster)?;
    clients.go_on("a member is drained")?;

    admin.run("keyspace reshard second --shards 4")?;
    settle(cluster)?;
    clients.go_on("two shards have become four")?;
    ensure!(cluster.voters(SECOND, ADMIN)?.len() == 4, "the keyspace has not four shards");
    eventually(|| check_shares(cluster, &cluster.all()[1..]))?;
    ensure!(cluster.stored(DRAINED) == ["system"], "the drained member holds {:?}", cluster.stored(DRAINED));
    println!("{}", admin.run("members")?);
    let findings = admin.output("doctor --election-timeout 3000 --heartbeat-interval 300")?;
    ensure!(
        findings.contains("any one of the 3 zones"),
        "doctor doubts that a zone may be lost:\n{findings}"
    );

    cluster.kill(&KILLED)?;
    clients.go_on("zone b is killed")?;
    eventually(|| admin.run("put alive yes"))?;
    println!("while it is down, {}", clients.redis.verify()?);

    cluster.restart(&KILLED)?;
    clients.go_on("zone b is back")?;
    clients.finish()
}

impl Clients {
    /// The etcd clients use all six members, of which three have no replica.
    fn start(cluster: &Cluster) -> anyhow::Result<Clients> {
        let redis = RedisLoad::start(cluster.ports(SECOND).into_iter())?;
        let etcd =
            EtcdLoad::start(cluster.all().into_iter().map(|member| cluster.url(EVENTS, member)), LOAD)?;
        Ok(Clients { etcd, redis })
    }

    fn go_on(&mut self, what: &str) -> anyhow::Result<()> {
        self.etcd.await_progress().context(what.to_owned())?;
        println!("{what}: {}", self.redis.goes_on().context(what.to_owned())?);
        Ok(())
    }

    fn finish(mut self) -> anyhow::Result<()> {
        println!("at the end, {}", self.redis.verify()?);
        self.etcd.await_every_member()?;
        judge(&self.etcd.finish()?)
    }
}

/// Waits until no move is left, and every shard has one voter in each zone.
fn settle(cluster: &Cluster) -> anyhow::Result<()> {
    let is_settled = || {
        let plan = cluster.althing(ADMIN).json("keyspace plan --json")?;
        ensure!(items(&plan["moves"]).next().is_none(), "moves are left: {plan}");
        for voters in [cluster.voters(EVENTS, ADMIN)?, cluster.voters(SECOND, ADMIN)?].concat() {
            let zones: BTreeSet<_> = voters.iter().map(|member| ZONES[*member]).collect();
            ensure!(voters.len() == 3 && zones.len() == 3, "a shard has the voters {voters:?}");
        }
        Ok(())
    };
    // Each look runs three commands, on a machine that seven members keep busy.
    eventually_within(SETTLE_TIMEOUT, || {
        is_settled().inspect_err(|_| std::thread::sleep(Duration::from_secs(1)))
    })
}

/// Checks that each of `members` holds about as much of the Redis keyspace as the others.
fn check_shares(cluster: &Cluster, members: &[usize]) -> anyhow::Result<()> {
    let mut sizes = Vec::new();
    for member in members {
        let status: serde_json::Value =
            serde_json::from_str(&cluster.althing(*member).output("status --json")?)?;
        let replicas = items(&status["keyspaces"]).filter(|replica| replica["keyspace"] == SECOND);
        sizes.push(replicas.filter_map(|replica| replica["size_bytes"].as_u64()).sum::<u64>());
    }
    let mean = sizes.iter().sum::<u64>() as f64 / sizes.len() as f64;
    let is_fair = |size: &u64| (*size as f64 / mean - 1.0).abs() <= SHARE_TOLERANCE;
    ensure!(sizes.iter().all(is_fair), "the members hold unequal shares, in bytes: {sizes:?}");
    println!("bytes of the Redis keyspace on each member: {sizes:?}");
    Ok(())
}
