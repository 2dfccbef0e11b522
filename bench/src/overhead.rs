//! What tracing and encryption at rest cost: the servers' CPU time for a put, with and without.

use std::fmt;

use cluster::Cluster;
use cluster::tools::AlthingArgs;

use crate::client::{Client, Load};
use crate::machine;
use crate::turns::{Extent, by_turns, median};

/// Runs on each new cluster. Clusters differ more than the runs on one do, so there are several of both.
const RUNS: u32 = 4;

#[derive(Debug, clap::Args)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("5")))]
#[command(mut_arg("seconds", |seconds| seconds.default_value("2")))]
#[command(mut_arg("keys", |keys| keys.default_value("20000")))]
pub struct Flags {
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    althing: AlthingArgs,
}

/// A running cluster.
struct Contestant {
    name: String,
    cluster: Cluster,
}

/// Compares the default with `--trace-memory=0`.
///
/// # Errors
/// A cluster does not start, or a request fails; likewise below.
pub fn of_tracing(flags: &Flags) -> anyhow::Result<()> {
    compare(flags, "tracing", &["--trace-memory=0".to_owned()], &[])
}

/// Compares `--encryption-key-file` with the default.
pub fn of_encryption(flags: &Flags) -> anyhow::Result<()> {
    let keys = tempfile::tempdir()?;
    compare(flags, "encryption", &[], &[e2e::encryption::key_flag(keys.path(), "a")?])
}

/// Measures members with a feature off and on by turns, and prints the medians and the spread of the difference.
fn compare(flags: &Flags, feature: &str, off_flags: &[String], on_flags: &[String]) -> anyhow::Result<()> {
    let (althing, extent) = (flags.althing.find()?, flags.extent.settled());
    println!("{}\n", machine::measure()?);
    let start = |name, flags: &[String]| {
        let cluster = Cluster::plan(&althing, althing.nodes())?.with_flags(flags).started()?;
        Client::of(&althing.binary, &cluster, &extent).fill()?;
        anyhow::Ok(Contestant { name, cluster })
    };
    let put = |it: &Contestant| {
        Client::of(&althing.binary, &it.cluster, &extent).timed("put", &[], extent.clients)?.load()
    };
    let (mut off, mut on) = (Vec::new(), Vec::new());
    for _ in 0..extent.rounds {
        let contestants =
            [start(format!("{feature} off"), off_flags)?, start(format!("{feature} on"), on_flags)?];
        let loads = by_turns(&contestants, RUNS, put)?;
        off.extend(&loads[0]);
        on.extend(&loads[1]);
    }
    println!("\n{extent}, {RUNS} runs a round\n");
    report(feature, &off, &on);
    Ok(())
}

/// Runs at the same place in `off` and `on` were next to each other in time.
fn report(feature: &str, off: &[Load], on: &[Load]) {
    println!("| {feature} | puts a second | servers' CPU for a put, µs | p99, µs |\n|---|---|---|---|");
    for (name, loads) in [("off", off), ("on", on)] {
        let Load { per_second, cpu_us, p99_us, .. } = Load::median(loads);
        println!("| {name} | {per_second:.0} | {cpu_us:.2} | {p99_us:.0} |");
    }
    let mut costs: Vec<f64> =
        on.iter().zip(off).map(|(on, off)| 100.0 * (on.ratio(off).cpu_us - 1.0)).collect();
    costs.sort_by(f64::total_cmp);
    let (lower, upper) = (costs[costs.len() / 4], costs[costs.len() * 3 / 4]);
    let cost = median(costs.iter().copied());
    println!(
        "\nThe cost of {feature} is {cost:+.1} % of CPU for a put (quartiles of {} pairs: {lower:+.1} and {upper:+.1} %).",
        costs.len()
    );
}

impl fmt::Display for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
