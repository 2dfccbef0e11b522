//! BullMQ's throughput, which is mostly that of Lua scripts.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};

use super::clients::{NODE_PACKAGES, script};
use super::members;

const ROUNDS: usize = 7;
const JOBS: u32 = 5_000;
const RATIO_MIN: f64 = 0.9;

/// Adds and completes empty jobs on the server at a loopback port.
///
/// # Errors
/// BullMQ cannot be installed, or fails.
pub fn jobs_per_second(port: u16, jobs: u32) -> anyhow::Result<f64> {
    let mut node = Command::new("node");
    node.env("NODE_PATH", tools::node_modules_with(&NODE_PACKAGES)?.join("node_modules"));
    node.arg(script("bullmq_rate.js")).args([port.to_string(), jobs.to_string()]);
    Ok(tools::run(&mut node)?.trim().parse()?)
}

/// Alternates between one member of each build.
pub(super) fn compare(althing: &Althing, baseline: &Path) -> anyhow::Result<()> {
    let baseline = Althing { binary: baseline.to_owned(), consensus: althing.consensus };
    let (ours, theirs) = (members::start(althing, 1)?, members::start(&baseline, 1)?);
    let (mut rates, mut costs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (rate, cost) = measure(ours.port("redis", 0))?;
        let (their_rate, their_cost) = measure(theirs.port("redis", 0))?;
        println!(
            "{rate:.0} jobs/s at {cost:.0} µs of server CPU each; baseline {their_rate:.0} at {their_cost:.0} µs"
        );
        rates.push(rate / their_rate);
        costs.push(cost / their_cost);
    }
    let [rate, cost] =
        [rates, costs].map(|mut ratios| *ratios.select_nth_unstable_by(ROUNDS / 2, f64::total_cmp).1);
    println!("median ratios to the baseline: {rate:.2} for jobs/s, {cost:.2} for CPU per job");
    ensure!(rate >= RATIO_MIN, "the ratio of jobs/s is below {RATIO_MIN}");
    Ok(())
}

/// Jobs a second, and the server's microseconds of CPU for each.
fn measure(port: u16) -> anyhow::Result<(f64, f64)> {
    let seconds = |name| anyhow::Ok(Connection::open(port)?.info(name)?.parse::<f64>()?);
    let cpu_seconds = || anyhow::Ok(seconds("used_cpu_user")? + seconds("used_cpu_sys")?);
    let (before, rate) = (cpu_seconds()?, jobs_per_second(port, JOBS)?);
    Ok((rate, (cpu_seconds()? - before) * 1e6 / f64::from(JOBS)))
}
