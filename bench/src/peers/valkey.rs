//! Redis keyspaces beside Valkey, under `valkey-benchmark` and BullMQ.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use e2e::redis::members::SECOND;
use e2e::redis::programs::{self, Redis};
use e2e::redis::{bullmq, members};

use super::ratio::{Ratio, quotients};
use super::run::{client, without_disk};
use super::slow_syncs::SlowSyncs;
use super::{Kind, Run};
use crate::turns::Extent;

pub const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

const SET: &str = "set key:__rand_int__ xxx";
const GET: &str = "get key:__rand_int__";
const EVAL: &str = "eval return(redis.call('incr',KEYS[1])) 1 counter:__rand_int__";
/// What an idle worker sends.
const EMPTY_POP: &str = "rpop queue:__rand_int__";

/// A load's name, its command, its connections, and the depth of their pipelines.
type Load = (&'static str, &'static str, usize, u32);

const ONE_MEMBER: [Load; 5] = [
    ("`SET`", SET, 50, 1),
    ("`SET`, pipeline of 16", SET, 50, 16),
    ("`GET`, pipeline of 16", GET, 50, 16),
    ("`EVAL`, pipeline of 16", EVAL, 50, 16),
    ("`RPOP` that finds nothing", EMPTY_POP, 50, 1),
];
const WITHOUT_DISK: Load = ("`SET`, pipeline of 16, no disk", SET, 50, 16);
const AT_LEADER: [Load; 2] =
    [("`SET`, leader of 3 members", SET, 48, 1), ("`GET`, leader of 3 members", GET, 48, 1)];
const SLOW_SYNCS: Load = ("`SET`, leader of 3 members, syncs 1 ms slower", SET, 48, 1);
const AT_ALL: [Load; 2] = [("`SET`, all 3 members", SET, 48, 1), ("`GET`, all 3 members", GET, 48, 1)];

/// As many as fit beside `default` in a member of the releases that have 16 groups.
const SHARDS: u32 = 15;
/// For the leaders of new shards to reach their places.
const SETTLE: Duration = Duration::from_secs(3);

/// Where the clients connect.
enum Target<'a> {
    /// One client process for each port. They share the connections.
    Ports(Vec<u16>),
    /// The member that leads this keyspace's only shard.
    Leader(&'a Cluster, &'static str),
}

pub fn measure_one_member(run: &mut Run) -> anyhow::Result<()> {
    let extent = run.extent.clone();
    let valkey = start(&DURABLE)?;
    fill(valkey.port, &extent)?;
    let ours = run.start(|build| start_filled(build, 1, &extent))?;
    for load in ONE_MEMBER {
        compare(run, load, vec![valkey.port], ours.iter().map(|it| Target::Ports(it.ports("redis"))));
    }
    let (jobs, ports) = (1_500 * extent.seconds, ours.iter().map(|it| it.port("redis", 0)));
    run.compare((Kind::Throughput, "Valkey", "BullMQ job"), valkey.port, ports, |port| {
        bullmq::jobs_per_second(*port, jobs)
    });
    drop((valkey, ours));

    let valkey = start(&[])?;
    fill(valkey.port, &extent)?;
    let ours = run.start(|build| {
        let cluster = Cluster::plan(build, 1)?.with_ports(&[SECOND])?.started()?;
        without_disk(|durability| members::create_second(&cluster, &format!("--durability {durability}")))?;
        fill(cluster.port(SECOND, 0), &extent)?;
        Ok(cluster)
    })?;
    compare(run, WITHOUT_DISK, vec![valkey.port], ours.iter().map(|it| Target::Ports(it.ports(SECOND))));
    Ok(())
}

pub fn measure_three_members(run: &mut Run) -> anyhow::Result<()> {
    let extent = run.extent.clone();
    let valkey = start(&DURABLE)?;
    let _replicas = [replica_of(&valkey)?, replica_of(&valkey)?];
    fill(valkey.port, &extent)?;
    let ours = run.start(|build| {
        let cluster = start_filled(build, 3, &extent)?;
        pause_balancing(&cluster)?;
        Ok(cluster)
    })?;
    for load in AT_LEADER {
        compare(run, load, vec![valkey.port], ours.iter().map(|it| Target::Leader(it, "redis")));
    }
    for load in AT_ALL {
        compare(run, load, vec![valkey.port; 3], ours.iter().map(|it| Target::Ports(it.ports("redis"))));
    }
    Ok(())
}

/// A write that waits for two commits, or a round that is too small, costs little on a fast disk. Here it shows.
pub fn measure_slow_syncs(run: &mut Run) -> anyhow::Result<()> {
    let extent = run.extent.clone();
    let slow = SlowSyncs::compile()?;
    let server = slow.wrap(&program("valkey-server")?)?;
    let start = || Redis::start_program(&server, &DURABLE);
    let valkey = start()?;
    let _replicas = [follow(start()?, &valkey)?, follow(start()?, &valkey)?];
    fill(valkey.port, &extent)?;
    let ours = run.start(|build| {
        let mut cluster = Cluster::plan(build, 3)?.with_ports(&["redis"])?;
        cluster.nodes.iter_mut().for_each(|node| node.launcher = slow.launcher());
        let cluster = cluster.started()?;
        members::wait_until_serving(&cluster.ports("redis"))?;
        fill(cluster.port("redis", 0), &extent)?;
        pause_balancing(&cluster)?;
        Ok(cluster)
    })?;
    compare(run, SLOW_SYNCS, vec![valkey.port], ours.iter().map(|it| Target::Leader(it, "redis")));
    Ok(())
}

/// Three members with many shards, beside three of the same build with one.
pub fn measure_shards(run: &mut Run) -> anyhow::Result<()> {
    let extent = run.extent.clone();
    let start = |build: &Althing, shards: u32| {
        let cluster = Cluster::plan(build, 3)?.with_ports(&[SECOND])?.started()?;
        members::create_second(&cluster, &format!("--shards {shards}"))?;
        anyhow::Ok(cluster)
    };
    let pairs = run.start(|build| {
        let pair = [start(build, SHARDS)?, start(build, 1)?];
        std::thread::sleep(SETTLE);
        pair.iter().try_for_each(pause_balancing)?;
        Ok(pair)
    })?;
    // A cluster client puts a random hash tag into each key, so nearly all its keys are new. The other's must be new too.
    let subjects = pairs.iter().flat_map(|[many, one]| {
        [
            (Target::Leader(one, SECOND), format!("-r 100000000 {SET}")),
            (
                Target::Ports(vec![many.port(SECOND, 0)]),
                "--cluster -r 100000000 set key:{tag}:__rand_int__ xxx".to_owned(),
            ),
        ]
    });
    let [rates] = run.rounds("`SET` over shards", subjects.collect(), |(target, arguments)| {
        target.requests_per_second(48, arguments, &extent).map(|rate| [rate])
    })?;
    let (one, many): (Vec<_>, Vec<_>) =
        rates.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).unzip();
    run.add_solo((Kind::Shards, "", "`SET`s a second over 15 shards"), &many, None);
    let ratios: Vec<_> = many.iter().zip(&one).map(|(many, one)| quotients(many, one)).collect();
    run.add_solo(
        (Kind::Shards, "", "The rate over 15 shards ÷ that over one"),
        &ratios,
        Some(Ratio::of(&many[0], &one[0])),
    );
    Ok(())
}

pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    Ok(programs::valkey()?.join(name))
}

pub fn start(flags: &[&str]) -> anyhow::Result<Redis> {
    Redis::start_program(&program("valkey-server")?, flags)
}

/// Runs `command` once for each of so many keys.
pub fn write_each(port: u16, keys: u32, command: &str, extent: &Extent) -> anyhow::Result<()> {
    benchmark(port, &format!("-n {keys} -r {keys} -P 16 --sequential {command}"), extent).map(drop)
}

/// Writes every key, so that no server gains from misses.
pub fn fill(port: u16, extent: &Extent) -> anyhow::Result<()> {
    write_each(port, extent.keys, SET, extent)
}

pub fn start_filled(build: &Althing, count: usize, extent: &Extent) -> anyhow::Result<Cluster> {
    let cluster = members::start(build, count)?;
    fill(cluster.port("redis", 0), extent)?;
    Ok(cluster)
}

/// Under load the balancer would move a leader away from its clients. A baseline may have no balancer.
pub fn pause_balancing(cluster: &Cluster) -> anyhow::Result<()> {
    match cluster.admin().run("automation pause") {
        Err(error) if !format!("{error:#}").contains("unrecognized subcommand") => Err(error),
        _ => Ok(()),
    }
}

/// An asynchronous replica that syncs its own log too, once it has caught up.
pub fn replica_of(primary: &Redis) -> anyhow::Result<Redis> {
    follow(start(&DURABLE)?, primary)
}

fn follow(replica: Redis, primary: &Redis) -> anyhow::Result<Redis> {
    Connection::open(primary.port)?.call("config set repl-diskless-sync-delay 0")?;
    Connection::open(replica.port)?.call(&format!("replicaof 127.0.0.1 {}", primary.port))?;
    eventually(|| {
        let link = Connection::open(replica.port)?.info("master_link_status")?;
        ensure!(link == "up", "the link of Valkey's replica is {link}");
        Ok(())
    })?;
    Ok(replica)
}

fn compare<'a>(
    run: &mut Run,
    (name, command, connections, depth): Load,
    theirs: Vec<u16>,
    ours: impl Iterator<Item = Target<'a>>,
) {
    let extent = run.extent.clone();
    let arguments = format!("-P {depth} -r {} {command}", extent.keys);
    run.compare((Kind::Throughput, "Valkey", name), Target::Ports(theirs), ours, |target| {
        target.requests_per_second(connections, &arguments, &extent)
    });
}

impl Target<'_> {
    /// Runs the load for one round.
    fn requests_per_second(
        &self,
        connections: usize,
        arguments: &str,
        extent: &Extent,
    ) -> anyhow::Result<f64> {
        let load = &|port, connections| {
            benchmark(port, &format!("-c {connections} --duration {} {arguments}", extent.seconds), extent)
        };
        match self {
            Target::Ports(ports) => std::thread::scope(|scope| {
                let each = connections / ports.len();
                let clients: Vec<_> =
                    ports.iter().map(|port| scope.spawn(move || load(*port, each))).collect();
                clients.into_iter().map(|it| it.join().ok().context("a client has panicked")?).sum()
            }),
            Target::Leader(cluster, keyspace) => {
                for _ in 0..2 {
                    let leader = cluster.leader_of(keyspace)?;
                    let rate = load(cluster.port(keyspace, leader), connections)?;
                    if cluster.leader_of(keyspace)? == leader {
                        return Ok(rate);
                    }
                    eprintln!("  the leader has changed during a round");
                }
                bail!("the leader keeps changing")
            }
        }
    }
}

/// The client's own rate, which leaves out its start and end.
fn benchmark(port: u16, arguments: &str, extent: &Extent) -> anyhow::Result<f64> {
    benchmark_column(port, arguments, "rps", extent)
}

/// One column of `valkey-benchmark`'s report. It fails at the first error reply.
pub fn benchmark_column(port: u16, arguments: &str, name: &str, extent: &Extent) -> anyhow::Result<f64> {
    let arguments = format!("-h 127.0.0.1 -p {port} --csv {arguments}");
    let output = tools::run(client(program("valkey-benchmark")?, extent).args(arguments.split(' ')))?;
    column(&output, name).with_context(|| format!("valkey-benchmark printed no {name}: {output}"))
}

/// Every cell is quoted. In cluster mode, other lines come first.
fn column(output: &str, name: &str) -> Option<f64> {
    let mut rows =
        output.lines().filter_map(|line| Some(line.strip_prefix('"')?.strip_suffix('"')?.split("\",\"")));
    let place = rows.next()?.position(|title| title == name)?;
    rows.next()?.nth(place)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_is_found_by_its_title() {
        let output =
            "Cluster has 3 nodes\n\"test\",\"rps\",\"p99_latency_ms\"\n\"eval f(a,b)\",\"500.5\",\"0.25\"\n";
        assert_eq!(
            ["rps", "p99_latency_ms", "p50"].map(|name| column(output, name)),
            [Some(500.5), Some(0.25), None]
        );
    }
}
