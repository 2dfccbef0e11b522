//! Redis keyspaces beside Valkey, under `valkey-benchmark` and BullMQ.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::wait::eventually;
use cluster::{Cluster, tools};
use e2e::redis::programs::{self, Redis};
use e2e::redis::{bullmq, members};

use super::{Run, Unit, without_disk};

pub const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

const SET: &str = "set key:__rand_int__ xxx";
const GET: &str = "get key:__rand_int__";
const EVAL: &str = "eval return(redis.call('incr',KEYS[1])) 1 counter:__rand_int__";

/// A load's name, its command, and the pipeline's depth.
type Load = (&'static str, &'static str, u32);

const ONE_MEMBER: [Load; 4] = [
    ("SET", SET, 1),
    ("SET, pipeline of 16", SET, 16),
    ("GET, pipeline of 16", GET, 16),
    ("EVAL, pipeline of 16", EVAL, 16),
];
const IN_MEMORY: Load = ("SET, pipeline of 16, no log", SET, 16);
const THREE_MEMBERS: [Load; 2] = [("SET, 3 members", SET, 1), ("GET, 3 members", GET, 1)];

/// As many as fit beside `default` in a member of the releases that have 16 groups.
const SHARDS: u32 = 15;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let valkey = start(&DURABLE)?;
    let single = run.start(|build| members::start(build, 1))?;
    fill(run, valkey.port, &single, "redis")?;
    for load in ONE_MEMBER {
        compare(run, load, vec![valkey.port], single.iter().map(|it| it.ports("redis")));
    }
    let (jobs, ours) = (2_500 * run.extent.seconds, single.iter().map(|it| it.port("redis", 0)));
    run.compare(("Valkey", "BullMQ job", Unit::PerSecond), valkey.port, ours, |port| {
        bullmq::jobs_per_second(*port, jobs)
    });
    for cluster in &single {
        without_disk(|durability| members::create_second(cluster, &format!("--durability {durability}")))?;
    }
    let without_log = start(&[])?;
    fill(run, without_log.port, &single, members::SECOND)?;
    compare(run, IN_MEMORY, vec![without_log.port], single.iter().map(|it| it.ports(members::SECOND)));
    drop((single, without_log));

    let clusters = run.start(|build| members::start(build, 3))?;
    let _replicas = [replica_of(&valkey)?, replica_of(&valkey)?];
    fill(run, valkey.port, &clusters, "redis")?;
    for load in THREE_MEMBERS {
        compare(run, load, vec![valkey.port; 3], clusters.iter().map(|it| it.ports("redis")));
    }
    Ok(())
}

/// Three members with many shards, beside the same build with one. The baseline is shown against that too.
pub fn measure_shards(run: &mut Run) -> anyhow::Result<()> {
    let start = |build: &_, shards: u32| {
        let cluster = Cluster::plan(build, 3)?.with_ports(&[members::SECOND])?.started()?;
        members::create_second(&cluster, &format!("--shards {shards}"))?;
        anyhow::Ok(cluster)
    };
    let (one, many) = (start(&run.builds[0], 1)?, run.start(|build| start(build, SHARDS))?);
    let (seconds, keys) = (run.extent.seconds, run.extent.keys);
    // A cluster client sends each key to its shard's leader, and needs its own hash tag for that.
    let arguments = format!("-c 48 --duration {seconds} -r {keys} set key:{{tag}}:__rand_int__ xxx");
    let label = ("Althing, 1 shard", "SET over 15 shards, 3 members", Unit::PerSecond);
    let leader = one.port(members::SECOND, one.leader_of(members::SECOND)?);
    let ours = many.iter().map(|it| (it.port(members::SECOND, 0), format!("--cluster {arguments}")));
    run.compare(label, (leader, arguments.clone()), ours, |(port, arguments)| {
        requests_per_second(*port, arguments)
    });
    Ok(())
}

/// An asynchronous replica that syncs its own log too, once it has caught up.
fn replica_of(primary: &Redis) -> anyhow::Result<Redis> {
    Connection::open(primary.port)?.call("config set repl-diskless-sync-delay 0")?;
    let replica = start(&DURABLE)?;
    Connection::open(replica.port)?.call(&format!("replicaof 127.0.0.1 {}", primary.port))?;
    eventually(|| {
        let link = Connection::open(replica.port)?.info("master_link_status")?;
        ensure!(link == "up", "the link of Valkey's replica is {link}");
        Ok(())
    })?;
    Ok(replica)
}

pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    Ok(programs::valkey()?.join(name))
}

pub fn start(flags: &[&str]) -> anyhow::Result<Redis> {
    Redis::start_program(&program("valkey-server")?, flags)
}

/// Writes every key, so that no server gains from misses.
fn fill(run: &Run, theirs: u16, ours: &[Cluster], keyspace: &str) -> anyhow::Result<()> {
    let arguments = format!("-n {0} -r {0} -P 16 --sequential {SET}", run.extent.keys);
    let mut ports = ours.iter().map(|it| it.port(keyspace, 0)).chain([theirs]);
    ports.try_for_each(|port| requests_per_second(port, &arguments).map(drop))
}

/// Runs one client process for each port of a subject, all for the same time. They share 50 connections.
fn compare(
    run: &mut Run,
    (name, command, depth): Load,
    theirs: Vec<u16>,
    ours: impl Iterator<Item = Vec<u16>>,
) {
    let (clients, seconds, keys) = (50 / theirs.len(), run.extent.seconds, run.extent.keys);
    let arguments = &format!("-c {clients} --duration {seconds} -P {depth} -r {keys} {command}");
    run.compare(("Valkey", name, Unit::PerSecond), theirs, ours, |ports| {
        std::thread::scope(|scope| {
            let clients: Vec<_> =
                ports.iter().map(|port| scope.spawn(move || requests_per_second(*port, arguments))).collect();
            clients.into_iter().map(|client| client.join().ok().context("a client has panicked")?).sum()
        })
    });
}

/// The client's own figure, which leaves out its start and end. It fails at the first error reply.
fn requests_per_second(port: u16, arguments: &str) -> anyhow::Result<f64> {
    let arguments = format!("-h 127.0.0.1 -p {port} --csv {arguments}");
    let output = tools::run(Command::new(program("valkey-benchmark")?).args(arguments.split(' ')))?;
    let rate = output.lines().find_map(|line| line.split("\",\"").nth(1)?.parse().ok());
    rate.with_context(|| format!("valkey-benchmark printed no rate: {output}"))
}
