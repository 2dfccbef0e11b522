//! `cargo xtask evidence`: runs other projects' suites, the campaigns and the benchmarks on one build.
//!
//! ```text
//!   a part ──▶ reliability/evidence.json: its last result ──┬─▶ <!-- evidence: NAME --> … <!-- end --> in the manual
//!      └─────▶ reliability/ledger.jsonl, for a campaign ────┘
//! ```
//!
//! A part passes only if its program succeeded and printed the figures that show it. Anything else is recorded as a failure.
//! The benchmarks keep their own figures, and write their own page.

mod campaigns;
mod comparison;
mod figures;
mod outside;
pub mod pages;
mod programs;
pub mod results;

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use clap::{ArgGroup, Args, ValueEnum, value_parser};
use report::campaign::Kind;
use serde::{Deserialize, Serialize};

use self::programs::{Program, Programs};
use self::results::{Outcome, Record, Results, abbreviated};
use crate::steps::Steps;
use crate::{command, tasks};

const CAMPAIGN_MINUTES_MAX: u32 = 15;

#[derive(Args)]
#[command(group = ArgGroup::new("built").args(["althing", "programs"]).multiple(true).requires("commit"))]
pub struct EvidenceArgs {
    /// Only these parts [default: all that have not passed at this commit]
    parts: Vec<Part>,
    /// Test this optimised build, instead of making the release build
    #[arg(long, value_name = "FILE")]
    althing: Option<PathBuf>,
    /// Build nothing, and take althing, e2e, sim-cluster, nemesis, bench and stock-client from here, as far as they are needed
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// The commit that the given althing was built from; for the part `cluster`, the given sim-cluster
    #[arg(long, requires = "built")]
    commit: Option<String>,
    /// How long each campaign runs
    #[arg(long, default_value_t = CAMPAIGN_MINUTES_MAX, value_parser = value_parser!(u32).range(1..=i64::from(CAMPAIGN_MINUTES_MAX)))]
    minutes: u32,
}

/// One part of the evidence, in the order of the pages' rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Part {
    /// Redis' TCL suite
    Redis,
    /// redis-py's own tests, on Redis and on Althing
    RedisPy,
    /// libmemcached's test of the protocol
    Memccapable,
    /// pymemcache's integration tests
    Pymemcache,
    /// kazoo's own tests
    Kazoo,
    /// py-consul's own tests, on Consul and on Althing
    PyConsul,
    /// Tests of HTTP's caching rules, through the gateway
    HttpCache,
    /// `etcdctl check perf --load=m`; needs an idle machine
    EtcdPerfM,
    /// `etcdctl check perf --load=l`; needs an idle machine
    EtcdPerfL,
    /// `althing sim compare`: the consensus protocols' costs and recovery times
    Comparison,
    /// A campaign of fresh seeds for every protocol of `althing sim`
    Sim,
    /// A campaign of fresh seeds for whole simulated servers
    Cluster,
    /// A campaign of faults on real processes, with every service; needs root
    Nemesis,
    /// `bench peers --save`; needs an idle machine
    Benchmarks,
}

/// How a part is run.
enum Method {
    Suite(&'static outside::Suite),
    Comparison,
    Campaign(campaigns::Runner),
    Benchmarks,
}

/// Runs the parts, and saves each result and the pages as soon as it has them. A part that fails does not stop the others.
///
/// # Errors
/// A part failed, a program cannot be built or found, or a result cannot be saved.
pub fn run(args: &EvidenceArgs) -> anyhow::Result<()> {
    let mut programs = Programs::new(args)?;
    let mut parts = args.parts.clone();
    if parts.is_empty() {
        let results = Results::load()?;
        for &part in Part::value_variants() {
            if results.has_passed(part, &programs.commit(part.server())?) {
                println!("{} has already passed at this commit", part.name());
            } else {
                parts.push(part);
            }
        }
    }
    // All at once: a missing program must not replace a result, and a build must not disturb a measurement.
    for part in &parts {
        part.programs().into_iter().try_for_each(|program| programs.provide(program))?;
    }
    let commits = parts.iter().map(|part| programs.commit(part.server())).collect::<Result<Vec<_>, _>>()?;
    Steps::timed(|steps| {
        let mut failed = Vec::new();
        for (&part, commit) in parts.iter().zip(commits) {
            let step = || run_and_save(part, commit, &programs, args.minutes);
            if let Err(error) = steps.run(&part.name(), step) {
                eprintln!("error: {error:#}");
                failed.push(part.name());
            }
        }
        ensure!(failed.is_empty(), "these parts failed: {}", failed.join(" "));
        Ok(())
    })
}

fn run_and_save(part: Part, commit: String, programs: &Programs, minutes: u32) -> anyhow::Result<()> {
    let version = (part.server() == Program::Althing).then(|| programs.version()).transpose()?;
    let outcome = part.run(programs, &commit, minutes).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        Outcome::default()
    });
    let has_passed = outcome.has_passed;
    let date = command::output(Command::new("date").args(["-u", "+%Y-%m-%d"]))?.trim_end().to_owned();
    let cores = std::thread::available_parallelism()?.get();
    Results::save(part, Record { commit, version, date, cores, outcome })?;
    pages::write()?;
    ensure!(has_passed, "{} is recorded as failed", part.name());
    Ok(())
}

impl Part {
    fn name(self) -> String {
        self.to_possible_value().expect("no part is hidden").get_name().to_owned()
    }

    fn method(self) -> Method {
        match self {
            Part::Redis => Method::Suite(&outside::REDIS),
            Part::RedisPy => Method::Suite(&outside::REDIS_PY),
            Part::Memccapable => Method::Suite(&outside::MEMCCAPABLE),
            Part::Pymemcache => Method::Suite(&outside::PYMEMCACHE),
            Part::Kazoo => Method::Suite(&outside::KAZOO),
            Part::PyConsul => Method::Suite(&outside::PY_CONSUL),
            Part::HttpCache => Method::Suite(&outside::HTTP_CACHE),
            Part::EtcdPerfM => Method::Suite(&outside::ETCD_PERF_M),
            Part::EtcdPerfL => Method::Suite(&outside::ETCD_PERF_L),
            Part::Comparison => Method::Comparison,
            Part::Sim => Method::Campaign(campaigns::Runner::Protocols),
            Part::Cluster => Method::Campaign(campaigns::Runner::Cluster),
            Part::Nemesis => Method::Campaign(campaigns::Runner::Nemesis),
            Part::Benchmarks => Method::Benchmarks,
        }
    }

    /// The kind of its lines in the ledger.
    fn kind(self) -> Option<Kind> {
        match self.method() {
            Method::Campaign(runner) => Some(runner.kind()),
            Method::Suite(_) | Method::Comparison | Method::Benchmarks => None,
        }
    }

    /// The program that has the code under test.
    fn server(self) -> Program {
        if self == Part::Cluster { Program::SimCluster } else { Program::Althing }
    }

    fn programs(self) -> Vec<Program> {
        let drivers: &[Program] = match self.method() {
            Method::Suite(suite) => suite.programs(),
            Method::Campaign(campaigns::Runner::Nemesis) => &[Program::Nemesis],
            Method::Benchmarks => &[Program::Bench, Program::StockClient],
            Method::Campaign(_) | Method::Comparison => &[],
        };
        [&[self.server()], drivers].concat()
    }

    fn run(self, programs: &Programs, commit: &str, minutes: u32) -> anyhow::Result<Outcome> {
        match self.method() {
            Method::Suite(suite) => suite.run(programs),
            Method::Comparison => comparison::run(programs.path(Program::Althing)),
            Method::Campaign(runner) => runner.run(programs, commit, minutes),
            Method::Benchmarks => benchmarks(programs, commit),
        }
    }
}

fn benchmarks(programs: &Programs, commit: &str) -> anyhow::Result<Outcome> {
    tasks::install_peers()?;
    command::run(
        tasks::bench_command(programs.path(Program::Bench))?
            .args(["peers", "--save", "--commit", abbreviated(commit), "--althing"])
            .arg(programs.path(Program::Althing)),
    )?;
    Ok(Outcome { has_passed: true, ..Outcome::default() })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        _args: EvidenceArgs,
    }

    #[test]
    fn a_given_build_needs_its_commit_and_a_campaign_has_a_limit() {
        for (line, is_accepted) in [
            ("", true),
            ("kazoo sim --althing a --commit c --minutes 2", true),
            ("cluster --programs p --commit c", true),
            ("--programs p --althing a --commit c", true),
            ("--althing a", false),
            ("--programs p", false),
            ("--commit c", false),
            ("--minutes 16", false),
            ("--minutes 0", false),
        ] {
            let words = ["evidence"].into_iter().chain(line.split_whitespace());
            assert_eq!(Line::try_parse_from(words).is_ok(), is_accepted, "{line}");
        }
    }

    #[test]
    fn a_part_is_saved_under_its_name_on_the_command_line() {
        for part in Part::value_variants() {
            assert_eq!(serde_json::json!(part), part.name());
        }
    }
}
