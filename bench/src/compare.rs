//! Two builds of Althing in one run: the servers' CPU time for an etcd put and for a Redis SET.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use cluster::Cluster;
use cluster::tools::{self, Althing, AlthingArgs};
use cluster::wait::eventually;
use e2e::redis::programs;

use crate::client::Client;
use crate::scaling::usage::cpu_time;
use crate::turns::{Extent, by_turns, median};

/// Runs on each new cluster. Clusters differ more than the runs on one do, so there are several of both.
const RUNS: u32 = 3;

/// In one run of `redis-benchmark`.
const SETS: u32 = 50_000;

/// `cargo xtask bench compare`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("2")))]
#[command(mut_arg("keys", |keys| keys.default_value("20000")))]
pub struct Flags {
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    althing: AlthingArgs,
    /// The althing binary to compare with
    #[arg(long, value_name = "FILE")]
    baseline: PathBuf,
    /// Send the puts with this build of bench/stock-client [default: with the baseline's `althing bench`]
    #[arg(long, value_name = "FILE")]
    stock_client: Option<PathBuf>,
}

struct Contestant {
    name: &'static str,
    cluster: Cluster,
}

/// Microseconds of all members together.
#[derive(Clone, Copy)]
struct Cpu {
    put: f64,
    set: f64,
}

/// # Errors
/// A cluster does not start, or a request fails.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let (tested, extent) = (flags.althing.find()?, flags.extent.settled());
    let baseline = Althing { binary: flags.baseline.canonicalize()?, consensus: tested.consensus };
    let put = |cluster: &Cluster| {
        let client = Client::of(&baseline.binary, cluster, &extent);
        let client = match &flags.stock_client {
            Some(binary) => client.through_stock_client(binary),
            None => client,
        };
        anyhow::Ok(client.timed("put", &[], extent.clients)?.load()?.cpu_us)
    };
    let benchmark = programs::tool("redis-benchmark")?;
    let (mut before, mut after) = (Vec::new(), Vec::new());
    for _ in 0..extent.rounds {
        let contestants = [Contestant::start("baseline", &baseline)?, Contestant::start("tested", &tested)?];
        contestants
            .iter()
            .try_for_each(|it| Client::of(&baseline.binary, &it.cluster, &extent).fill().map(drop))?;
        let runs =
            by_turns(&contestants, RUNS, |it| Ok(Cpu { put: put(&it.cluster)?, set: it.set(&benchmark)? }))?;
        before.extend(&runs[0]);
        after.extend(&runs[1]);
    }
    println!(
        "\n| servers' CPU, µs | baseline | tested | median ratio of {} pairs |\n|---|---|---|---|",
        before.len()
    );
    print_row("etcd put", &before, &after, |cpu| cpu.put);
    print_row("Redis SET", &before, &after, |cpu| cpu.set);
    Ok(())
}

/// Runs at the same place in `before` and `after` were next to each other in time.
fn print_row(name: &str, before: &[Cpu], after: &[Cpu], figure: fn(&Cpu) -> f64) {
    let ratio = median(before.iter().zip(after).map(|(before, after)| figure(after) / figure(before)));
    let [before, after] = [before, after].map(|runs| median(runs.iter().map(figure)));
    println!("| {name} | {before:.2} | {after:.2} | {ratio:.3} |");
}

impl Contestant {
    fn start(name: &'static str, althing: &Althing) -> anyhow::Result<Contestant> {
        let cluster = Cluster::plan(althing, althing.nodes())?.with_ports(&["redis"])?.started()?;
        eventually(|| cluster.redis("redis", 0)?.call("set warm up"))?;
        Ok(Contestant { name, cluster })
    }

    /// The CPU time of a SET at the leader, from 50 connections.
    fn set(&self, benchmark: &Path) -> anyhow::Result<f64> {
        let cluster = &self.cluster;
        let pids: Option<Vec<u32>> = cluster.nodes.iter().map(cluster::Node::pid).collect();
        let (pids, port) =
            (pids.context("a member has ended")?, cluster.port("redis", cluster.leader_of("redis")?));
        let before = cpu_time(&pids)?;
        tools::run(
            Command::new(benchmark).args(format!("-p {port} -t set -n {SETS} -r 100000 --csv").split(' ')),
        )?;
        Ok(cpu_time(&pids)?.saturating_sub(before).as_secs_f64() * 1e6 / f64::from(SETS))
    }
}

impl fmt::Display for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl fmt::Display for Cpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} µs for a put, {:.2} µs for a SET", self.put, self.set)
    }
}
