//! The clusters of the training, and what happens to each.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::{PATIENCE, eventually, until};
use consensus_dispatch::ProtocolName;
use rustix::process::Signal;
use tls::testing::Authority;
use workloads::etcd::{Etcd, WithClients};
use workloads::outbox::Outbox;
use workloads::{Running, services};

use crate::clients::{Connect, http, memcached, redis, zookeeper};
use crate::gateway;
use crate::traffic::Traffic;
use crate::tunnels::Tunnels;

/// Instrumented members are slow, and the machine may be busy.
const FLAGS: [&str; 2] = ["--allow-outbound=127.0.0.1", "--election-timeout=2000"];

/// A leader keeps the log for a member until that has been silent for 5 s.
const SILENCE: Duration = Duration::from_secs(6);

const PORTS: [&str; 7] = ["redis", "cart", "volatile", "sharded", "memcached", "zookeeper", "gateway"];

/// Arguments of `keyspace create`.
const KEYSPACES: [&str; 4] = [
    "placed",
    "cart --model eventual",
    "volatile --model redis --durability none",
    "sharded --model redis --shards 4",
];

/// A name, a port, the client, and the scale of its traffic.
const LOADS: [(&str, &str, Connect, f64); 14] = [
    ("Redis strings", "redis", redis::strings, 8.0),
    ("Redis pipelines", "redis", redis::pipelines, 0.5),
    ("Redis structures", "redis", redis::structures, 0.5),
    ("Redis reads", "redis", redis::reads, 2.0),
    ("Redis scripts", "redis", redis::scripts, 0.5),
    ("Redis without a disk", "volatile", redis::pipelines, 1.0),
    ("Redis shards", "sharded", redis::shards, 2.0),
    ("eventual", "cart", redis::eventual, 0.25),
    ("memcached", "memcached", memcached::cache, 1.0),
    ("ZooKeeper", "zookeeper", zookeeper::nodes, 1.0),
    ("locks", "default", http::locks, 0.4),
    ("transactions", "default", http::transactions, 0.1),
    ("Consul", "default", http::consul, 0.1),
    ("gateway", "gateway", http::site, 1.0),
];

/// The scenarios of `althing sim`, and their numbers of seeds. The simulator never waits, so more would outweigh the server.
const SIMULATIONS: [(&str, u32); 17] = [
    ("raft", 10),
    ("zab", 4),
    ("vsr", 4),
    ("multipaxos", 4),
    ("pbft", 2),
    ("2pc", 4),
    ("3pc", 4),
    ("swim", 2),
    ("pow", 2),
    ("redis", 2),
    ("zookeeper", 2),
    ("eventual", 2),
    ("locks", 2),
    ("saga", 2),
    ("balancer", 2),
    ("archive", 2),
    ("queue", 2),
];

pub fn single(althing: &Althing, traffic: Traffic) -> anyhow::Result<()> {
    with_started(Cluster::plan(althing, 1)?.with_ports(&PORTS)?, |cluster| {
        run_loads(cluster, traffic, &|port| cluster.addresses(port))?;
        gateway::run_standalone(cluster, traffic)?;
        stop(cluster, &[0])?;
        cluster.restart(&[0])?;
        eventually(|| cluster.redis("redis", 0)?.call("SET saved yes"))?;
        let backup = cluster.dir().join("backup");
        tools::run(cluster.admin().command("snapshot save --all").arg(&backup))?;
        with_started(Cluster::plan(althing, 3)?.with_ports(&PORTS)?, |restored| {
            tools::run(restored.admin().command("snapshot restore").arg(&backup))?;
            eventually(|| restored.redis("redis", 0)?.expect("GET saved", "yes"))
        })
    })
}

pub fn replicated(althing: &Althing, traffic: Traffic) -> anyhow::Result<()> {
    with_started(Cluster::plan(althing, 3)?.with_ports(&PORTS)?, |cluster| {
        run_loads(cluster, traffic, &|port| cluster.addresses(port))?;
        // Two members return with short logs, so the third needs a checkpoint.
        stop(cluster, &cluster.all())?;
        for node in &mut cluster.nodes {
            node.flags.extend(["--snapshot-count=100", "--snapshot-catchup-entries=10"].map(String::from));
        }
        cluster.restart(&[0, 1])?;
        eventually(|| cluster.althing(0).run("bench put --clients 1 --total 1"))?;
        std::thread::sleep(SILENCE);
        traffic.run("Redis with a member down", &cluster.addresses("redis")[..2], redis::strings)?;
        eventually(|| cluster.althing(0).run("bench put --clients 1 --total 500"))?;
        cluster.restart(&[2])?;
        until("the member has installed a checkpoint", || {
            Ok(cluster.samples(2, "etcd_network_snapshot_receive_success")?.iter().any(|count| *count > 0.0))
        })
    })
}

pub fn services(althing: &Althing) -> anyhow::Result<()> {
    let plan = Cluster::plan(althing, 3)?.with_ports(&services::ports())?.with_ports(&["compacted"])?;
    with_started(plan, |cluster| {
        cluster.admin().insist("keyspace create compacted", "already exists")?;
        services::create_keyspaces(cluster)?;
        eventually(|| cluster.admin().mentions("keyspace show compacted", "ready"))?;
        let etcd = WithClients(Etcd { keyspace: "compacted", options: services::ETCD_LOAD });
        let mut loads = services::start(cluster)?;
        loads.extend([
            services::start_scripts(cluster),
            Running::start("etcd's clients", etcd, cluster),
            Running::start("outbox", Outbox("cache"), cluster),
        ]);
        services::await_progress(&mut loads, &cluster.all(), 2)?;
        for member in cluster.all() {
            stop(cluster, &[member])?;
            cluster.restart(&[member])?;
        }
        services::await_progress(&mut loads, &cluster.all(), 2)?;
        loads.iter().for_each(Running::stop);
        for load in loads {
            println!("  {}: {}", load.name(), load.finish()?);
        }
        Ok(())
    })
}

pub fn secured(althing: &Althing, traffic: Traffic) -> anyhow::Result<()> {
    let authority = Arc::new(Authority::new());
    with_started(Cluster::plan(althing, 3)?.with_ports(&PORTS)?.secured(Some(authority.clone())), |cluster| {
        let tunnels = Tunnels::open(cluster, &authority)?;
        run_loads(cluster, traffic.scaled(0.25), &|port| tunnels.addresses(port))
    })
}

pub fn protocols(althing: &Althing, traffic: Traffic) -> anyhow::Result<()> {
    for &consensus in ProtocolName::ALL.iter().filter(|it| **it != althing.consensus) {
        let althing = Althing { consensus, ..althing.clone() };
        // Under PBFT, `default` is the only keyspace.
        let ports: &[&str] = if consensus == ProtocolName::Pbft { &[] } else { &["redis"] };
        println!("  with {consensus}:");
        with_started(Cluster::plan(&althing, althing.nodes())?.with_ports(ports)?, |cluster| {
            for port in ports {
                traffic.run("Redis strings", &cluster.addresses(port), redis::strings)?;
            }
            traffic.scaled(0.1).run_etcd(cluster.program(), &cluster.addresses("default"))
        })?;
    }
    Ok(())
}

pub fn simulator(althing: &Althing) -> anyhow::Result<()> {
    for (protocol, seeds) in SIMULATIONS {
        // The counters are not atomic, so threads that run the same code lose counts.
        let arguments = ["sim", "--jobs=1", "--protocol", protocol, "--seeds", &seeds.to_string()];
        tools::run(Command::new(&althing.binary).args(arguments))?;
    }
    Ok(())
}

fn run_loads(
    cluster: &Cluster,
    traffic: Traffic,
    addresses: &dyn Fn(&str) -> Vec<SocketAddr>,
) -> anyhow::Result<()> {
    for arguments in KEYSPACES {
        cluster.admin().insist(&format!("keyspace create {arguments}"), "already exists")?;
    }
    gateway::add_site(cluster)?;
    for (name, port, connect, weight) in LOADS {
        traffic.scaled(weight).run(name, &addresses(port), connect)?;
    }
    traffic.run_etcd(cluster.program(), &addresses("default"))
}

/// Starts a cluster for `train`, and stops it afterwards.
fn with_started(plan: Cluster, train: impl FnOnce(&mut Cluster) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut cluster = plan.with_flags(&FLAGS).started()?;
    let members = cluster.all();
    let outcome = train(&mut cluster).and_then(|()| stop(&mut cluster, &members));
    cluster.explain(outcome)
}

fn stop(cluster: &mut Cluster, members: &[usize]) -> anyhow::Result<()> {
    members.iter().try_for_each(|member| cluster.signal(*member, Signal::TERM))?;
    for &member in members {
        let status = cluster.wait_until_ended_within(PATIENCE, member)?;
        ensure!(status.success(), "{} ended with {status}", cluster.name(member));
    }
    Ok(())
}
