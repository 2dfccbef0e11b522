//! Every workload that a release can serve without authentication, on members of the usual size.

use std::time::Duration;

use anyhow::Context;
use cluster::Cluster;
use cluster::wait::eventually;
use workloads::crowd::{HashFields, WithCrowd};
use workloads::etcd::{Etcd, WithClients};
use workloads::inserts::Inserts;
use workloads::lifecycle::Lifecycle;
use workloads::memcached::Items;
use workloads::outbox::{Outbox, Unordered};
use workloads::redis::{Followers, MemoryOnly, Outages, RedisKeys};
use workloads::services::{ETCD_LOAD, SHARDED};
use workloads::settings::{Settings, TUNED};
use workloads::{Running, services};

const COMPACTED: &str = "compacted";
const FOLLOWED: &str = "followed";
const VOLATILE: &str = "volatile";

/// The keyspaces beside those of [`services`], with the options of `keyspace create`.
const KEYSPACES: [(&str, &str); 4] = [
    (COMPACTED, "--model etcd"),
    (TUNED, "--model redis"),
    (FOLLOWED, "--model redis"),
    (VOLATILE, "--model redis --replicas 3 --durability none"),
];

/// How long a member may take to notice that it is cut off or stalled, on a busy machine.
const DETECTION_LIMIT: Duration = Duration::from_secs(25);

/// The workloads, while they run.
pub struct Loads {
    /// Those that can move to a mirror in the middle of their history.
    movable: Vec<Running>,
    /// Those that judge single members, administer the cluster, or use a keyspace that is not mirrored.
    bound: Vec<Running>,
}

/// The `--listen` ports that every member needs.
pub fn ports() -> Vec<&'static str> {
    services::ports().into_iter().chain(KEYSPACES.map(|(name, _)| name)).collect()
}

/// Creates the keyspaces, and waits until they serve.
pub fn create_keyspaces(cluster: &Cluster) -> anyhow::Result<()> {
    services::create_keyspaces(cluster)?;
    let admin = cluster.admin();
    for (name, options) in KEYSPACES {
        admin.insist(&format!("keyspace create {name} {options}"), "already exists")?;
        eventually(|| admin.mentions(&format!("keyspace show {name}"), "ready"))?;
    }
    Ok(())
}

impl Loads {
    pub fn start(cluster: &Cluster) -> anyhow::Result<Loads> {
        let status = eventually(|| cluster.admin().json("upgrade status --json"))?;
        let version = status["version"].as_u64().context("the status has no version")?;
        let crowds = WithCrowd(WithCrowd(Inserts(RedisKeys("redis")), HashFields(SHARDED)), Items);
        let mut movable = services::start(cluster)?;
        movable.extend([
            services::start_etcd("etcd", "default", cluster),
            services::start_bulk_deletes(cluster),
            services::start_scripts(cluster),
            Running::start(
                "etcd's clients",
                WithClients(Etcd { keyspace: COMPACTED, options: ETCD_LOAD }),
                cluster,
            ),
            Running::start("crowds", crowds, cluster),
        ]);
        let mut bound = services::start_probes(cluster, DETECTION_LIMIT);
        bound.extend([
            Running::start("settings", Settings::new(cluster, 1), cluster),
            Running::start("keyspaces", Lifecycle::new(cluster), cluster),
            // It is told of no restart, because none that `can-stop` has allowed may excuse a loss.
            Running::start("memory-only", MemoryOnly::new(VOLATILE, cluster, Outages::default), cluster),
        ]);
        if version >= 4 {
            movable.push(Running::start("outbox", Outbox("cache"), cluster));
            bound.push(Running::start("Redis followers", Followers(FOLLOWED), cluster));
        } else {
            movable.push(Running::start("outbox", Unordered(Outbox("cache")), cluster));
        }
        Ok(Loads { movable, bound })
    }

    /// Waits until every client has got through each of `members`.
    pub fn await_progress(&mut self, members: &[usize]) -> anyhow::Result<()> {
        std::thread::scope(|scope| {
            let bound = scope.spawn(|| services::await_progress(&mut self.bound, members, 1));
            let movable = services::await_progress(&mut self.movable, members, 1);
            bound.join().expect("waiting does not panic").and(movable)
        })
    }

    /// Stops and checks the workloads that cannot move to a mirror.
    pub fn finish_bound(&mut self) -> anyhow::Result<()> {
        finish(std::mem::take(&mut self.bound))
    }

    /// Stops and checks the others.
    pub fn finish_movable(&mut self) -> anyhow::Result<()> {
        finish(std::mem::take(&mut self.movable))
    }
}

/// Gives every verdict, also after one has failed.
fn finish(loads: Vec<Running>) -> anyhow::Result<()> {
    loads.iter().for_each(Running::stop);
    let mut failures = Vec::new();
    for load in loads {
        let name = load.name();
        match load.finish() {
            Ok(summary) => println!("{name}: {summary}"),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
