//! The latency of writes that arrive at random, far below the peak rate, beside Valkey and etcd.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::wait::PATIENCE;
use etcd_proto::etcdserverpb::{KvClient, LeaseClient, LeaseGrantRequest, PutRequest};
use etcd_proto::v3lockpb::{LockClient, LockRequest, UnlockRequest};
use tokio::runtime::{Builder, Runtime};
use types::Rng;

use super::{Kind, Run, valkey};
use crate::open_loop::{self, Sender};
use crate::turns::Extent;

const CONNECTIONS: u64 = 16;

/// Outlasts any turn.
const LEASE_SECONDS: i64 = 24 * 3600;

struct Load {
    peer: &'static str,
    name: &'static str,
    per_second: u32,
    connect: fn(port: u16, Rng, &Extent) -> anyhow::Result<Sender>,
}

const SET_ONE: Load = Load { peer: "Valkey", name: "`SET`", per_second: 2_000, connect: set };
const SET_THREE: Load = Load { name: "`SET`, leader of 3 members", ..SET_ONE };
const PUT: Load = Load { peer: "etcd", name: "put", per_second: 500, connect: put };
const LOCK: Load = Load { peer: "etcd", name: "lock and unlock", per_second: 200, connect: lock };

enum Target<'a> {
    Valkey(u16),
    Etcd(&'a Cluster),
    Keyspace(&'a Cluster, &'static str),
}

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    ensure!(
        !cfg!(unoptimised),
        "this part generates its own load, so it must be optimised: run it with `cargo xtask bench`"
    );
    let extent = run.extent.clone();
    for (load, members) in [(SET_ONE, 1), (SET_THREE, 3)] {
        let theirs = valkey::start(&valkey::DURABLE)?;
        let _replicas =
            (1..members).map(|_| valkey::replica_of(&theirs)).collect::<anyhow::Result<Vec<_>>>()?;
        valkey::fill(theirs.port, &extent)?;
        let ours = run.start(|build| without_balancing(valkey::start_filled(build, members, &extent)?))?;
        compare(run, &load, Target::Valkey(theirs.port), ours.iter().map(|it| Target::Keyspace(it, "redis")));
    }
    let theirs = super::etcd::start()?;
    let ours = run.start(|build| without_balancing(Cluster::plan(build, 3)?.started()?))?;
    for load in [PUT, LOCK] {
        compare(run, &load, Target::Etcd(&theirs), ours.iter().map(|it| Target::Keyspace(it, "default")));
    }
    Ok(())
}

pub fn without_balancing(cluster: Cluster) -> anyhow::Result<Cluster> {
    valkey::pause_balancing(&cluster).map(|()| cluster)
}

fn compare<'a>(run: &mut Run, load: &Load, theirs: Target<'a>, ours: impl Iterator<Item = Target<'a>>) {
    let extent = run.extent.clone();
    // With equal seeds, all sides get the same arrivals in a round.
    let subjects = std::iter::once(theirs).chain(ours).map(|target| (target, Rng::new(1))).collect();
    match run.rounds(load.name, subjects, |(target, rng)| turn(load, target, rng, &extent)) {
        Ok([medians, tails]) => {
            run.add_rounds((Kind::MedianLatency, load.peer, load.name), &medians);
            run.add_rounds((Kind::TailLatency, load.peer, load.name), &tails);
        }
        Err(error) => run.fail(&error),
    }
}

/// Returns the median and the 99th percentile, in microseconds.
fn turn(load: &Load, target: &Target<'_>, rng: &mut Rng, extent: &Extent) -> anyhow::Result<[f64; 2]> {
    let port = target.leader_port()?;
    let mut senders = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut send = (load.connect)(port, Rng::new(rng.next_u64()), extent)?;
        send()?; // the handshake is not to be measured
        senders.push(send);
    }
    let schedule = open_loop::schedule(rng, load.per_second, Duration::from_secs(extent.seconds.into()));
    let latencies = open_loop::run(&mut senders, &schedule)?;
    ensure!(target.leader_port()? == port, "the leader has changed during a round");
    Ok([50, 99].map(|percent| latencies.percentile(percent).as_secs_f64() * 1e6))
}

impl Target<'_> {
    fn leader_port(&self) -> anyhow::Result<u16> {
        Ok(match self {
            Target::Valkey(port) => *port,
            Target::Etcd(cluster) => cluster.port("default", crate::etcd::leader(cluster)?),
            Target::Keyspace(cluster, name) => cluster.port(name, cluster.leader_of(name)?),
        })
    }
}

fn set(port: u16, mut rng: Rng, extent: &Extent) -> anyhow::Result<Sender> {
    let (mut connection, keys) = (Connection::open(port)?, u64::from(extent.keys));
    Ok(Box::new(move || connection.expect(&format!("set key:{:012} xxx", rng.below(keys)), "OK")))
}

fn put(port: u16, mut rng: Rng, extent: &Extent) -> anyhow::Result<Sender> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut kv = call(&runtime, KvClient::connect(url(port)))?;
    let value: Bytes = (0..extent.value_size).map(|_| rng.next_u64() as u8).collect();
    let keys = u64::from(extent.keys);
    Ok(Box::new(move || {
        let key = format!("{:08}", rng.below(keys)).into();
        call(&runtime, kv.put(PutRequest { key, value: value.clone(), ..PutRequest::default() })).map(drop)
    }))
}

/// Each connection has a lease and a lock of its own.
fn lock(port: u16, mut rng: Rng, _: &Extent) -> anyhow::Result<Sender> {
    named_lock(port, format!("lock-{}", rng.next_u64()).into())
}

/// Calls etcd's `Lock` and `Unlock`, always with the same lease.
pub fn named_lock(port: u16, name: Bytes) -> anyhow::Result<Sender> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut leases = call(&runtime, LeaseClient::connect(url(port)))?;
    let lease =
        call(&runtime, leases.lease_grant(LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 }))?.into_inner().id;
    let mut locks = call(&runtime, LockClient::connect(url(port)))?;
    Ok(Box::new(move || {
        let key = call(&runtime, locks.lock(LockRequest { name: name.clone(), lease }))?.into_inner().key;
        call(&runtime, locks.unlock(UnlockRequest { key })).map(drop)
    }))
}

fn call<T, E: Into<anyhow::Error>>(
    runtime: &Runtime,
    request: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<T> {
    let answer = runtime.block_on(async { tokio::time::timeout(PATIENCE, request).await });
    answer.context("the server does not answer")?.map_err(Into::into)
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}
