//! Campaigns of fresh seeds. Their lines go into the ledger under the commit of the program that ran, not that of the checkout.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use report::campaign::{self, Begun, Campaign, Cases, Failed, Kind};
use serde::Deserialize;

use super::EvidenceArgs;
use super::coverage::Coverage;
use super::programs::{Program, Programs};
use super::results::Outcome;
use super::seeds::Search;
use crate::command::{self, root};
use crate::{ledger, simulation};

/// More than `althing sim` runs in a campaign, which the clock ends.
const SEEDS_MAX: &str = "1000000000";

/// How long each consensus protocol runs.
const CONSENSUS_MINUTES: u32 = 5;

/// How long each of the simulator's other protocols runs.
const ALGORITHM_MINUTES: u32 = 2;

/// The exit code of `althing sim` when it has found nothing until it was interrupted.
const INTERRUPTED: i32 = 130;

/// What runs a campaign.
#[derive(Clone, Copy)]
pub enum Runner {
    Protocols,
    Cluster,
    Nemesis,
}

/// A line of `sim cluster --json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum ClusterLine {
    Seed { seed: u64, simulated_seconds: f64, failure: Option<ClusterFailure>, replay: Option<String> },
    Summary { seeds: u64 },
}

#[derive(Deserialize)]
struct ClusterFailure {
    check: String,
}

impl Runner {
    pub fn kind(self) -> Kind {
        match self {
            Runner::Protocols => Kind::Sim,
            Runner::Cluster => Kind::Cluster,
            Runner::Nemesis => Kind::Nemesis,
        }
    }

    /// Its name on the page.
    pub fn title(self) -> &'static str {
        match self {
            Runner::Protocols => "[The protocol simulator](../docs/internals/simulation.md)",
            Runner::Cluster => "[Whole simulated servers](../docs/internals/cluster-simulation.md)",
            Runner::Nemesis => "[Real processes](../docs/internals/nemesis.md#every-service)",
        }
    }

    /// # Errors
    /// It cannot be started, or does not say what it ran.
    pub(super) fn run(
        self,
        programs: &Programs,
        commit: &str,
        args: &EvidenceArgs,
        search: &Search,
    ) -> anyhow::Result<Outcome> {
        let has_passed = match self {
            Runner::Protocols => protocols(programs.path(Program::Althing), commit, args),
            Runner::Cluster => {
                return cluster(programs.path(Program::SimCluster), commit, args.minutes, search);
            }
            Runner::Nemesis => nemesis(programs, commit, args.minutes),
        }?;
        Ok(Outcome { has_passed, ..Outcome::default() })
    }
}

pub(super) fn protocol_names() -> impl Iterator<Item = &'static str> {
    simulation::PROTOCOLS.into_iter().chain(simulation::ALGORITHMS.iter().copied())
}

/// Each protocol is a campaign of its own.
fn protocols(althing: &Path, commit: &str, args: &EvidenceArgs) -> anyhow::Result<bool> {
    let mut has_passed = true;
    for (run, minutes) in protocol_runs(args.minutes).filter(|(run, _)| args.selects(run[0])) {
        println!("{}:", run[0]);
        let line = tempfile::NamedTempFile::new()?;
        let status = Command::new("timeout")
            .args(["--foreground", "--preserve-status", "--signal=INT", &format!("{minutes}m")])
            .arg(althing)
            .args(["sim", "--seeds", SEEDS_MAX, "--from", &fresh_seed()?, "--protocol"])
            .args(run)
            .arg("--ledger")
            .arg(line.path())
            .current_dir(root())
            .status()
            .context("cannot start timeout")?;
        let is_clean = record(read_line(line.path())?, commit)?;
        has_passed &= is_clean && status.code() == Some(INTERRUPTED);
    }
    Ok(has_passed)
}

/// The arguments of each run from the protocol's name on, and its minutes.
fn protocol_runs(minutes_max: u32) -> impl Iterator<Item = (Vec<&'static str>, u32)> {
    let consensus =
        simulation::PROTOCOLS.into_iter().map(|name| (vec![name, "--buggify"], CONSENSUS_MINUTES));
    let others = simulation::ALGORITHMS.iter().map(|name| (vec![*name], ALGORITHM_MINUTES));
    consensus.chain(others).map(move |(run, minutes)| (run, minutes.min(minutes_max)))
}

fn cluster(sim_cluster: &Path, commit: &str, minutes: u32, search: &Search) -> anyhow::Result<Outcome> {
    let begun = Begun::now();
    let mut command = Command::new(sim_cluster);
    command.args(["--minutes", &minutes.to_string(), "--keep-going", "--json"]).args(search.options());
    println!("sim cluster --minutes={minutes} {}", search.options().join(" "));
    let finished = command::tee(command)?;
    let (campaign, is_whole) = read_cluster(&finished.output, &begun);
    let threads = std::thread::available_parallelism()?.get() as u64;
    // What has run counts, also if the search itself broke off.
    let is_clean = record(Campaign { threads, ..campaign }, commit)?;
    ensure!(is_whole, "sim-cluster ended with {}, and without a summary of its seeds", finished.status);
    let coverage = Coverage::read(&finished.output, search.is_pinned())
        .context("sim-cluster has not named its marks")?;
    Ok(Outcome { has_passed: is_clean && finished.status.success(), coverage, ..Outcome::default() })
}

/// Also returns whether the summary counts the seeds that were read.
fn read_cluster(output: &str, begun: &Begun) -> (Campaign, bool) {
    let (mut seeds, mut failures, mut seconds, mut summary) = (Vec::new(), Vec::new(), 0.0, None);
    for line in output.lines().filter_map(|line| serde_json::from_str(line).ok()) {
        match line {
            ClusterLine::Seed { seed, simulated_seconds, failure, replay } => {
                seeds.push(seed);
                seconds += simulated_seconds;
                failures.extend(failure.map(|failure| Failed {
                    case: seed.to_string(),
                    promise: failure.check,
                    replay: replay.unwrap_or_default(),
                    closed: None,
                }));
            }
            ClusterLine::Summary { seeds } => summary = Some(seeds),
        }
    }
    let cases = Cases { from: seeds.iter().copied().min().unwrap_or(0), count: seeds.len() as u64 };
    let hours = campaign::hours(Duration::from_secs_f64(seconds));
    let campaign = Campaign {
        // Each seed chooses its own.
        protocol: "all".to_owned(),
        cases,
        simulated_hours: hours,
        cluster_hours: hours,
        failures,
        ..Campaign::ended(Kind::Cluster, begun)
    };
    (campaign, summary == Some(cases.count))
}

fn nemesis(programs: &Programs, commit: &str, minutes: u32) -> anyhow::Result<bool> {
    let line = tempfile::NamedTempFile::new()?;
    let status = Command::new(programs.path(Program::Nemesis))
        .args(["--services", "--minutes", &minutes.to_string(), "--seed", &fresh_seed()?, "--althing"])
        .arg(programs.path(Program::Althing))
        .arg("--ledger")
        .arg(line.path())
        .current_dir(root())
        .status()
        .context("cannot start nemesis")?;
    Ok(record(read_line(line.path())?, commit)? && status.success())
}

/// The time in microseconds. No run gets through seeds that fast, so none is run twice.
fn fresh_seed() -> anyhow::Result<String> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_micros().to_string())
}

fn read_line(path: &Path) -> anyhow::Result<Campaign> {
    campaign::read(path)?.pop().context("the campaign ended without saying what it ran")
}

/// Appends a campaign to the ledger, and returns whether it found nothing.
fn record(campaign: Campaign, commit: &str) -> anyhow::Result<bool> {
    ensure!(campaign.cases.count > 0, "the campaign ran nothing");
    let campaign = Campaign { commit: commit.to_owned(), ..campaign };
    campaign.append(&ledger::path())?;
    Ok(campaign.failures.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: &str = r#"{"seed":8,"setup":"","hash":"a","simulated_seconds":900.0,"failure":null,"replay":null}
warning: seed 7 is still running
{"seed":7,"simulated_seconds":900.0,"failure":{"check":"liveness","detail":"…"},"replay":"again"}
"#;

    #[test]
    fn each_consensus_protocol_gets_five_minutes_unless_the_limit_is_lower() {
        let minutes = |name, limit| protocol_runs(limit).find(|(run, _)| run[0] == name).unwrap().1;
        for name in simulation::PROTOCOLS {
            assert_eq!([minutes(name, 15), minutes(name, 2)], [5, 2]);
        }
        assert_eq!(minutes("swim", 15), 2);
    }

    #[test]
    fn the_seeds_of_whole_servers_make_one_line_of_the_ledger() {
        let output = format!("{SEEDS}{}", r#"{"seeds":2,"failed":[7],"simulated_seconds":1800.0}"#);
        let (campaign, is_whole) = read_cluster(&output, &Begun::now());
        assert!(is_whole);
        assert_eq!((campaign.cases, campaign.cluster_hours), (Cases { from: 7, count: 2 }, 0.5));
        let open: Vec<_> = campaign.open().map(|it| [&*it.case, &*it.promise, &*it.replay]).collect();
        assert_eq!(open, [["7", "liveness", "again"]]);
    }

    #[test]
    fn a_search_that_broke_off_or_lost_a_line_is_not_whole() {
        assert!(!read_cluster(SEEDS, &Begun::now()).1);
        assert!(!read_cluster(&format!("{SEEDS}{}", r#"{"seeds":3}"#), &Begun::now()).1);
    }
}
