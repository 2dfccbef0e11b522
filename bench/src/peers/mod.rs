//! Every service beside the system whose protocol it speaks, in one run and under stock clients.

mod etcd;
mod failover;
mod gateway;
mod memcached;
mod results;
mod threads;
mod valkey;
mod zookeeper;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use cluster::tools::{Althing, AlthingArgs};

use self::results::{Label, Results, Row, Unit};
use crate::machine;
use crate::turns::{Extent, median};

/// `cargo xtask bench peers`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("2")))]
pub struct Flags {
    /// What to measure [default: everything]
    parts: Vec<Part>,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    althing: AlthingArgs,
    /// Another althing binary to measure too, such as the last release
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
    /// Update bench/results/peers.json and the manual's table and picture. Named parts replace only their own rows
    #[arg(long)]
    save: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Throughput of one member and of three
    Valkey,
    /// Throughput of 15 shards beside that of one
    Shards,
    /// Throughput of one member
    Memcached,
    /// CPU time and memory of the gateway
    Nginx,
    /// CPU time of three members, fresh and aged
    Etcd,
    /// CPU time of three members
    Zookeeper,
    /// The time from a leader's SIGKILL to the next acknowledged write
    Failover,
    /// The threads of a member under `althing dev`
    Threads,
}

/// What the parts share.
struct Run {
    /// The build under test, and then the baseline if there is one.
    builds: Vec<Althing>,
    extent: Extent,
    rows: Vec<Row>,
    failures: Vec<String>,
}

/// # Errors
/// A program is missing, or a request fails. The other rows are still measured, printed and saved.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let mut builds = vec![flags.althing.find()?];
    if let Some(path) = &flags.baseline {
        let binary = path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?;
        builds.push(Althing { binary, consensus: builds[0].consensus });
    }
    let machine = machine::measure()?.to_string();
    let mut run = Run { builds, extent: flags.extent.settled(), rows: Vec::new(), failures: Vec::new() };
    for part in if flags.parts.is_empty() { Part::value_variants() } else { &flags.parts } {
        let started = Instant::now();
        let measured = match part {
            Part::Valkey => valkey::measure(&mut run),
            Part::Shards => valkey::measure_shards(&mut run),
            Part::Memcached => memcached::measure(&mut run),
            Part::Nginx => gateway::measure(&mut run),
            Part::Etcd => etcd::measure(&mut run),
            Part::Zookeeper => zookeeper::measure(&mut run),
            Part::Failover => {
                failover::measure(&mut run);
                Ok(())
            }
            Part::Threads => threads::measure(&mut run),
        };
        if let Err(error) = measured {
            run.add(Err(error.context(format!("the part {part:?} failed"))));
        }
        eprintln!("{part:?} took {} s", started.elapsed().as_secs());
    }
    let Run { extent: Extent { rounds, seconds, .. }, rows, failures, .. } = run;
    let results = Results { machine, rounds, seconds, rows };
    print!("{}", if flags.json { results.json()? } else { results.text() });
    if flags.save {
        let results = if flags.parts.is_empty() { results } else { results.over_saved()? };
        results.save()?;
    }
    ensure!(failures.is_empty(), "rows are missing: {}", failures.join("; "));
    Ok(())
}

/// Creates a keyspace with the least durability that a build has. A baseline may lack `none`.
fn without_disk(create: impl Fn(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    create("none").or_else(|error| match format!("{error:#}").contains("invalid value") {
        true => create("memory"),
        false => Err(error),
    })
}

impl Run {
    /// Starts something with each build.
    fn start<T>(&self, start: impl FnMut(&Althing) -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
        self.builds.iter().map(start).collect()
    }

    /// For etcd and ZooKeeper, which would take longer to fill than to measure.
    fn with_fewer_keys(&self) -> Extent {
        Extent { keys: self.extent.keys.div_ceil(5), ..self.extent.clone() }
    }

    fn add(&mut self, row: anyhow::Result<Row>) {
        match row {
            Ok(row) => self.rows.push(row),
            Err(error) => {
                eprintln!("{error:#}");
                self.failures.push(error.to_string());
            }
        }
    }

    /// Adds a row. `theirs` is the peer, and `ours` has one subject for each build. Each round starts with another of them.
    fn compare<S>(
        &mut self,
        label @ (peer, workload, unit): Label,
        theirs: S,
        ours: impl IntoIterator<Item = S>,
        mut measure: impl FnMut(&mut S) -> anyhow::Result<f64>,
    ) {
        let mut subjects: Vec<S> = std::iter::once(theirs).chain(ours).collect();
        let count = subjects.len();
        let mut samples = vec![Vec::new(); count];
        for round in 0..self.extent.rounds as usize {
            for index in (round..round + count).map(|turn| turn % count) {
                let name = [peer, "Althing", "the baseline"][index];
                match measure(&mut subjects[index]) {
                    Ok(sample) => samples[index].push(sample),
                    Err(error) => {
                        return self.add(Err(error.context(format!("{workload} failed on {name}"))));
                    }
                }
            }
        }
        eprintln!("{peer}, {workload}: {samples:.1?} {}", unit.symbol());
        let medians: Vec<f64> = samples.into_iter().map(|rounds| median(rounds.into_iter())).collect();
        self.rows.push(Row::new(label, Some(medians[0]), &medians[1..]));
    }
}
