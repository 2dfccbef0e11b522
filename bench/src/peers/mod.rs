//! Every service beside the system whose protocol it speaks, for one build.

mod arrivals;
mod delayed_links;
mod etcd;
mod etcd_stress;
mod failover;
mod hung_sync;
mod idle;
mod locks;
mod memcached;
mod memory;
mod neighbours;
mod nginx;
pub mod page;
mod ratio;
mod replica_disks;
mod results;
mod run;
mod slow_syncs;
mod transactions;
mod valkey;
mod zookeeper;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use cluster::Identity;
use cluster::tools::{Althing, AlthingArgs};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

pub use self::nginx::{CONNECTIONS, MODERATE_RATE_EACH, h2load, start_origin};
use self::results::{Build, Kind, Results};
use self::run::Run;
use crate::machine;
use crate::turns::Extent;

/// `cargo xtask bench peers`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("1")))]
#[command(mut_arg("rounds", |rounds| rounds.default_value("9")))]
pub struct Flags {
    /// What to measure [default: everything]
    parts: Vec<Part>,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    althing: AlthingArgs,
    /// The commit that the measured binary was built from, which the page then names beside its version
    #[arg(long, value_name = "HASH")]
    commit: Option<String>,
    /// Another althing binary to compare with in every round, such as the last release or a plain build
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
    /// After each part, update bench/results/peers.json, the manual and the README. Saved rows of another build are dropped
    #[arg(long, conflicts_with = "quick")]
    save: bool,
}

/// In the order of the page's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Part {
    /// Throughput of one member, with and without a disk
    Valkey,
    /// Throughput of three members
    Replicated,
    /// Throughput of three members whose syncs take 1 ms longer
    SlowSyncs,
    /// Throughput of three members beside a Valkey that waits for a replica's disk
    ReplicaDisks,
    /// The latency of writes that arrive at random
    Arrivals,
    /// Throughput of 15 shards beside that of one
    Shards,
    /// Throughput of one member, with and without a disk
    Memcached,
    /// Hand-overs of a contended lock, with a round trip of 2 ms between members
    Locks,
    /// Throughput of two-phase commit over two databases
    Transactions,
    /// CPU time of three members
    Etcd,
    /// CPU time of whole listings, counts, watches and locks, as the store ages
    EtcdAged,
    /// Compaction, large listings, many watches and leases, and a new member; it needs 12 GiB of disk
    EtcdStress,
    /// CPU time of three members
    Zookeeper,
    /// CPU time of idle members, with few groups and with 1,000
    Idle,
    /// Memory for each Redis key
    Memory,
    /// CPU time and memory of the gateway
    Nginx,
    /// The time from a leader's SIGKILL to the next acknowledged write
    Failover,
    /// The latency of a quiet client while others flood the server
    Neighbours,
    /// The latency of other requests while a keyspace's sync hangs
    HungSync,
}

/// # Errors
/// A program is missing, or a request fails. The other rows are still measured, printed and saved.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    // For idle connections and many groups. The servers inherit it.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let mut builds = vec![flags.althing.find()?];
    if let Some(path) = &flags.baseline {
        let binary = path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?;
        builds.push(Althing { binary, consensus: builds[0].consensus });
    }
    if flags.save {
        ensure!(
            !cfg!(unoptimised),
            "figures of an unoptimised client are not saved: run `cargo xtask bench`"
        );
        builds.iter().try_for_each(|build| Identity::of(&build.binary)?.require_release())?;
    }
    let extent = flags.extent.settled();
    let mut results = Results {
        build: Build::of(&builds[0], flags.commit.clone())?,
        baseline: builds.get(1).map(|baseline| Build::of(baseline, None)).transpose()?,
        machine: machine::measure()?,
        extent: extent.clone(),
        rows: Vec::new(),
    };
    if flags.save && !flags.parts.is_empty() {
        results = results.continuing(Results::load()?)?;
    }
    let parts = if flags.parts.is_empty() { Part::value_variants() } else { &flags.parts };
    let mut failures = Vec::new();
    for (number, &part) in (1..).zip(parts) {
        eprintln!("part {number} of {}: {}", parts.len(), part.name());
        let (started, mut run) = (Instant::now(), Run::new(part, builds.clone(), extent.clone()));
        if let Err(error) = part.measure(&mut run) {
            run.fail(&error);
        }
        eprintln!("{} took {} s", part.name(), started.elapsed().as_secs());
        let (rows, failed) = run.finish();
        failures.extend(failed);
        if rows.is_empty() {
            continue;
        }
        results.update(rows);
        if flags.save
            && let Err(error) = results.save().and_then(|()| page::write())
        {
            failures.push(format!("cannot save {}: {error:#}", part.name()));
        }
    }
    print!("{}", if flags.json { results.json()? } else { page::tables(&results) });
    ensure!(failures.is_empty(), "figures are missing:\n{}", failures.join("\n"));
    Ok(())
}

impl Part {
    fn measure(self, run: &mut Run) -> anyhow::Result<()> {
        match self {
            Part::Valkey => valkey::measure_one_member(run),
            Part::Replicated => valkey::measure_three_members(run),
            Part::SlowSyncs => valkey::measure_slow_syncs(run),
            Part::ReplicaDisks => replica_disks::measure(run),
            Part::Arrivals => arrivals::measure(run),
            Part::Shards => valkey::measure_shards(run),
            Part::Memcached => memcached::measure(run),
            Part::Locks => locks::measure(run),
            Part::Transactions => transactions::measure(run),
            Part::Etcd => etcd::measure(run),
            Part::EtcdAged => etcd_stress::measure_aged(run),
            Part::EtcdStress => {
                etcd_stress::measure(run);
                Ok(())
            }
            Part::Zookeeper => zookeeper::measure(run),
            Part::Idle => idle::measure(run),
            Part::Memory => memory::measure(run),
            Part::Nginx => nginx::measure(run),
            Part::Failover => {
                failover::measure(run);
                Ok(())
            }
            Part::Neighbours => neighbours::measure(run),
            Part::HungSync => {
                hung_sync::measure(run);
                Ok(())
            }
        }
    }

    /// As on the command line.
    fn name(self) -> String {
        self.to_possible_value().expect("no part is hidden").get_name().to_owned()
    }
}
