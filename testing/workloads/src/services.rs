//! Every service at once: the ports, keyspaces and workloads of a cluster that runs them all.

use std::time::Duration;

use anyhow::Context;
use cluster::Cluster;
use cluster::wait::eventually;

use crate::etcd::bulk_deletes::BulkDeletes;
use crate::etcd::{Etcd, LoadOptions};
use crate::eventual::Eventual;
use crate::freshness::Freshness;
use crate::idempotency::Idempotency;
use crate::indexes::Indexes;
use crate::inserts::Inserts;
use crate::local_reads::LocalReads;
use crate::locks::Locks;
use crate::memcached::Items;
use crate::quorum_reads::QuorumReads;
use crate::redis::{
    Abandoned, Channel, Expiry, Listings, RedisKeys, Removals, Scripts, Sentinels, Structures,
};
use crate::registry::{Instances, Routes};
use crate::sagas::Sagas;
use crate::transactions::Transactions;
use crate::zookeeper::Znodes;
use crate::{Running, kv};

/// The Redis keyspace that has several shards.
pub const SHARDED: &str = "sharded";

/// Ports whose keyspaces the members create themselves.
const BUILT_IN: [&str; 4] = ["redis", "memcached", "zookeeper", "gateway"];

const CREATED: [(&str, &str); 5] = [
    ("placed", "--replicas 3"),
    ("cache", "--model redis --replicas 3"),
    ("scripts", "--model redis --replicas 3"),
    (SHARDED, "--model redis --shards 2 --replicas 3"),
    ("cart", "--model eventual --quorum strict"),
];

/// A light load.
pub const ETCD_LOAD: LoadOptions = LoadOptions {
    writers: 2,
    readers: 2,
    keys: 16,
    think_time: Duration::from_millis(250),
    operation_timeout: Duration::from_secs(10),
    seed: 1,
};

/// The `--listen` ports that every member needs.
pub fn ports() -> Vec<&'static str> {
    BUILT_IN.into_iter().chain(CREATED.map(|(name, _)| name)).collect()
}

/// Those of [`ports`] that speak Redis' protocol.
pub fn redis_ports() -> Vec<&'static str> {
    let created = CREATED.into_iter().filter(|(_, options)| speaks_redis(options)).map(|(name, _)| name);
    ["redis"].into_iter().chain(created).collect()
}

/// Whether the port of a keyspace that is created with these options speaks Redis' protocol.
pub fn speaks_redis(options: &str) -> bool {
    options.contains("--model redis") || options.contains("--model eventual")
}

/// Creates the keyspaces, and waits until they serve.
///
/// # Errors
/// That takes too long.
pub fn create_keyspaces(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(0);
    for (name, options) in CREATED {
        admin.insist(&format!("keyspace create {name} {options}"), "already exists")?;
    }
    for name in ["system", "redis", "memcached", "zookeeper"].into_iter().chain(CREATED.map(|(name, _)| name))
    {
        eventually(|| admin.mentions(&format!("keyspace show {name}"), "ready"))?;
    }
    eventually(|| kv::list(cluster.addresses("placed")[0], "key")).map(drop)
}

/// Starts the workloads that a released program passes too, except for etcd's clients of `default`.
///
/// # Errors
/// The registry does not answer.
pub fn start(cluster: &Cluster) -> anyhow::Result<Vec<Running>> {
    let structures = |keyspace| Structures { keyspace, pause: Duration::from_millis(500) };
    Ok(vec![
        start_etcd("placed etcd", "placed", cluster),
        Running::start("Redis", structures("redis"), cluster),
        Running::start("placed Redis", structures("cache"), cluster),
        Running::start("sharded Redis", Inserts(RedisKeys(SHARDED)), cluster),
        Running::start("memcached", Inserts(Items), cluster),
        Running::start("ZooKeeper", Inserts(Znodes("zookeeper")), cluster),
        Running::start("eventual", Eventual("cart"), cluster),
        Running::start("locks", Locks, cluster),
        Running::start("transactions", Transactions(["default", "placed"]), cluster),
        Running::start("sagas", Sagas, cluster),
        Running::start("registry", Inserts(Instances), cluster),
        Running::start("gateway", Inserts(Routes::new(cluster)?), cluster),
    ])
}

/// Starts a light load on an etcd keyspace.
pub fn start_etcd(name: &'static str, keyspace: &'static str, cluster: &Cluster) -> Running {
    Running::start(name, Etcd { keyspace, options: ETCD_LOAD }, cluster)
}

/// Starts the scripts, which need cluster version 2.
pub fn start_scripts(cluster: &Cluster) -> Running {
    Running::start("Redis scripts", Scripts("scripts"), cluster)
}

/// Starts the large deletes. They write to `default`, so they run only beside etcd's workload.
pub fn start_bulk_deletes(cluster: &Cluster) -> Running {
    Running::start("bulk deletes", BulkDeletes, cluster)
}

/// Starts the workloads for guarantees other than durability, on the ports that the cluster has. They need the newest version.
/// Within `limit`, a member must notice that it is cut off or stalled.
pub fn start_probes(cluster: &Cluster, limit: Duration) -> Vec<Running> {
    // Under PBFT, members compare neither their clocks nor their progress.
    let trusts_peers = !cluster.flags(0).iter().any(|flag| flag == "pbft");
    let on_port = |port| match port {
        "default" => vec![Running::start("local reads", LocalReads, cluster)],
        "redis" if trusts_peers => vec![
            Running::start("abandoned commands", Abandoned("redis"), cluster),
            Running::start("expiry", Expiry("redis"), cluster),
            Running::start("removals", Removals("redis"), cluster),
            Running::start("Sentinel", Sentinels { keyspace: "redis", limit }, cluster),
            Running::start("subscribers", Freshness { feed: Channel("redis"), limit }, cluster),
        ],
        "cart" => vec![Running::start("quorum reads", QuorumReads("cart"), cluster)],
        SHARDED => vec![Running::start("listings", Listings(SHARDED), cluster)],
        "zookeeper" if trusts_peers => {
            vec![Running::start("ZooKeeper reads", Freshness { feed: Znodes("zookeeper"), limit }, cluster)]
        }
        "gateway" => vec![
            Running::start("idempotency keys", Idempotency, cluster),
            Running::start("Consul indexes", Indexes, cluster),
        ],
        _ => Vec::new(),
    };
    cluster.port_names().flat_map(on_port).collect()
}

/// [`Running::await_progress`] for all workloads at the same time.
///
/// # Errors
/// One of them makes none.
pub fn await_progress(loads: &mut [Running], members: &[usize], count: u64) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let waits: Vec<_> =
            loads.iter_mut().map(|load| scope.spawn(move || load.await_progress(members, count))).collect();
        waits.into_iter().try_for_each(|wait| wait.join().ok().context("a thread panicked")?)
    })
}
