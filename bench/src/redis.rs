//! A Redis keyspace beside Debian's Redis: throughput by `redis-benchmark`, memory for small keys, and reads during a checkpoint.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::tools::{self, Althing, AlthingArgs};
use e2e::redis::members;
use e2e::redis::programs::{self, Redis};
use report::table::Table;

/// The command and the pipeline's depth.
const LOADS: [(&str, u32); 4] = [("set", 1), ("set", 16), ("get", 1), ("get", 16)];

/// Keys that are loaded by one command: few enough that checkpoints are taken during the load, as they would be in use.
const LOAD_BATCH: usize = 250;

/// `cargo xtask bench redis`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    althing: AlthingArgs,
    /// Rounds, in each of which every server has its turn
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Requests in one turn without a pipeline; with one, there are six times as many
    #[arg(long, default_value_t = 40_000)]
    requests: u32,
    /// Keys for the measurement of memory and of the checkpoint
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
}

/// # Errors
/// A program is missing, or a request fails.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let althing = flags.althing.find()?;
    throughput(&althing, flags)?;
    memory_and_checkpoint(&althing, flags.keys)
}

fn throughput(althing: &Althing, flags: &Flags) -> anyhow::Result<()> {
    let redis = Redis::start(&["--appendonly", "yes", "--appendfsync", "always"])?;
    let (one, three) = (members::start(althing, 1)?, members::start(althing, 3)?);
    let version = Connection::open(redis.port)?.info("redis_version")?;
    let mut table = Table::new(&["requests/s", "Redis", "1 member", "÷ Redis", "3 members", "÷ Redis"]);
    for (command, depth) in LOADS {
        eprintln!("{command}, pipeline of {depth}");
        let mut rates = [Vec::new(), Vec::new(), Vec::new()];
        for _ in 0..flags.rounds {
            for (rates, port) in rates.iter_mut().zip([
                redis.port,
                one.port("redis", 0),
                three.port("redis", members::leader(&three)?),
            ]) {
                rates.push(requests_per_second(
                    port,
                    command,
                    depth,
                    flags.requests * if depth > 1 { 6 } else { 1 },
                )?);
            }
        }
        let [redis, one, three] = rates.map(|rates| percentile(rates, 50));
        let figures = [
            format!("{one:.0}"),
            format!("{:.2}", one / redis),
            format!("{three:.0}"),
            format!("{:.2}", three / redis),
        ];
        table.add_row(
            [format!("{} -P {depth}", command.to_uppercase()), format!("{redis:.0}")]
                .into_iter()
                .chain(figures),
        );
    }
    println!(
        "redis-benchmark, 50 connections, 100,000 keys, medians of {} rounds; Redis {version} with appendfsync always:",
        flags.rounds
    );
    println!("{table}\n(the floors for one member are 0.6 for SET and 0.7 for GET)\n");
    Ok(())
}

fn requests_per_second(port: u16, command: &str, depth: u32, requests: u32) -> anyhow::Result<f64> {
    let arguments = format!("-p {port} -t {command} -P {depth} -n {requests} -r 100000 --csv");
    let output = tools::run(Command::new(programs::tool("redis-benchmark")?).args(arguments.split(' ')))?;
    let rate = output.lines().last().and_then(|line| line.split(',').nth(1)?.trim_matches('"').parse().ok());
    rate.with_context(|| format!("redis-benchmark printed {output:?}"))
}

fn percentile(mut samples: Vec<f64>, percent: usize) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples.get(samples.len() * percent / 100).copied().unwrap_or(f64::NAN)
}

fn key(index: usize) -> String {
    format!("key:{index:012}")
}

/// Stores `keys` keys of 16 bytes with values of 10, and returns the server's resident memory afterwards.
fn fill(port: u16, pid: u32, keys: u32) -> anyhow::Result<f64> {
    let mut connection = Connection::open(port)?;
    for first in (0..keys as usize).step_by(LOAD_BATCH) {
        let names: Vec<_> = (first..(first + LOAD_BATCH).min(keys as usize)).map(key).collect();
        connection.send([["mset"]
            .into_iter()
            .chain(names.iter().flat_map(|name| [name.as_str(), "0123456789"]))
            .collect()])?;
        connection.read_text()?;
    }
    std::thread::sleep(Duration::from_secs(2));
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse::<f64>().ok());
    Ok(kib.context("no VmRSS")? * 1024.0)
}

fn memory_and_checkpoint(althing: &Althing, keys: u32) -> anyhow::Result<()> {
    eprintln!("loading {keys} keys");
    let redis = Redis::start(&[])?;
    let theirs = fill(redis.port, redis.process.id(), keys)?;
    drop(redis);
    let cluster = members::start(althing, 1)?;
    let ours = fill(cluster.port("redis", 0), cluster.pid(0).context("the member has ended")?, keys)?;
    println!(
        "Resident memory with {keys} small keys: Redis {:.0} MB, one member {:.0} MB, ratio {:.2} (floor 1.2)",
        theirs / 1e6,
        ours / 1e6,
        ours / theirs
    );

    let (mut connection, unfinished) =
        (cluster.redis("redis", 0)?, unfinished_checkpoint(&cluster.nodes[0].data_dir)?);
    while unfinished.exists() {
        std::thread::sleep(Duration::from_millis(10));
    }
    let started = Instant::now();
    let idle = read_p99_us(&mut connection, keys, || started.elapsed() < Duration::from_secs(2))?;
    // A checkpoint starts once the log has enough entries, and has outgrown the last one.
    let filler = format!("set filler {}", "x".repeat((keys as usize / 200).max(1)));
    while !unfinished.exists() {
        ensure!(started.elapsed() < Duration::from_secs(300), "no checkpoint starts");
        connection.call(&filler)?;
    }
    let started = Instant::now();
    let busy = read_p99_us(&mut connection, keys, || unfinished.exists())?;
    println!(
        "GET p99 of one connection: {idle:.0} µs idle, {busy:.0} µs during a checkpoint of {:.1?}, ratio {:.2}",
        started.elapsed(),
        busy / idle
    );
    Ok(())
}

/// The file that exists while the only keyspace's checkpoint is being written.
fn unfinished_checkpoint(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let group = std::fs::read_dir(data_dir.join("groups"))?.next().context("there is no group")??;
    Ok(group.path().join("member/state/checkpoint.new"))
}

fn read_p99_us(connection: &mut Connection, keys: u32, goes_on: impl Fn() -> bool) -> anyhow::Result<f64> {
    let mut samples = Vec::new();
    while goes_on() {
        let (line, sent) = (format!("get {}", key(samples.len() * 7_919 % keys as usize)), Instant::now());
        connection.call(&line)?;
        samples.push(sent.elapsed().as_secs_f64() * 1e6);
    }
    Ok(percentile(samples, 99))
}
