//! `cargo xtask evidence`: runs other projects' suites, the campaigns and the benchmarks on one build.
//!
//! ```text
//!   a part ──▶ reliability/results.json: its last result ───┬─▶ <!-- evidence: NAME --> … <!-- end --> in the manual
//!      └─────▶ reliability/ledger.jsonl, for a campaign ────┘
//! ```
//!
//! The parts are the rows of the tier `evidence` in the table of checks, and the rows that the services' `maturity` depends on.
//! A part passes only if its program succeeded and printed the figures that show it. Anything else is recorded as a failure.
//! The benchmarks keep their own figures, and write their own page.

pub mod campaigns;
mod checks;
mod comparison;
mod coverage;
mod figures;
mod follow_up;
mod maturity;
pub mod outside;
pub mod pages;
mod programs;
pub mod results;
mod seeds;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::ensure;
use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args, value_parser};
use report::campaign::Kind;

use self::coverage::Coverage;
use self::programs::{Program, Programs};
use self::results::{Outcome, Record, Results, abbreviated};
use self::seeds::Search;
use crate::builds::{Build, SIM_CLUSTER};
use crate::check::code::Code;
use crate::check::results::{Entry, Verdict, summarize};
use crate::check::row::{Row, Step};
use crate::check::table::TABLE;
use crate::{command, tasks};

const CAMPAIGN_MINUTES_MAX: u32 = 15;

#[derive(Args)]
#[command(group = ArgGroup::new("built").args(["althing", "programs"]).multiple(true).requires("commit"))]
pub struct EvidenceArgs {
    /// Only these parts [default: all that have not passed on the code that they guard]
    #[arg(value_parser = PossibleValuesParser::new(Part::all().map(Part::name)))]
    parts: Vec<String>,
    /// Only the checks that Stable needs besides the campaigns, as far as they have not passed on the code that they guard
    #[arg(long, conflicts_with = "parts")]
    maturity: bool,
    /// Test this optimised build, instead of making the package's binary
    #[arg(long, value_name = "FILE")]
    althing: Option<PathBuf>,
    /// Build nothing, and take althing, e2e, sim-cluster, nemesis, bench and stock-client from here, as far as they are needed
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// The commit that the given althing was built from; for the parts `cluster` and `cluster/marks`, the given sim-cluster
    #[arg(long, requires = "built")]
    commit: Option<String>,
    /// The longest that a campaign runs. In `sim`, each protocol is a campaign of five minutes or less. `cluster` runs as many campaigns as Stable needs
    #[arg(long, default_value_t = CAMPAIGN_MINUTES_MAX, value_parser = value_parser!(u32).range(1..=i64::from(CAMPAIGN_MINUTES_MAX)))]
    minutes: u32,
    /// In `sim`, run only this protocol, and keep the results of the others; repeatable
    #[arg(long = "protocol", value_name = "NAME", value_parser = PossibleValuesParser::new(campaigns::protocol_names()))]
    protocols: Vec<String>,
}

impl EvidenceArgs {
    fn selects(&self, protocol: &str) -> bool {
        self.protocols.is_empty() || self.protocols.iter().any(|name| name == protocol)
    }
}

/// One row of the evidence.
#[derive(Clone, Copy)]
struct Part {
    row: &'static Row,
    method: Method,
}

/// How a part is run.
#[derive(Clone, Copy)]
pub enum Method {
    Suite(&'static outside::Suite),
    Comparison,
    Campaign(campaigns::Runner),
    Benchmarks,
    /// The command of a row of another tier.
    Check,
}

/// Runs the parts, and saves each result and the pages as soon as it has them. A part that fails does not stop the others.
///
/// # Errors
/// A part failed, a program cannot be built or found, or a result cannot be saved.
pub fn run(args: &EvidenceArgs) -> anyhow::Result<()> {
    let mut programs = Programs::new(args)?;
    let results = Results::load()?;
    let mut parts = Vec::new();
    for part in Part::all().filter(|part| !args.maturity || part.is_check()) {
        if args.parts.is_empty() && is_done(part, &results, &mut programs)? {
            println!("{} has already passed on this code", part.name());
        } else if args.parts.is_empty() || args.parts.iter().any(|name| name == part.name()) {
            parts.push(part);
        }
    }
    // All at once: a missing program must not replace a result, and a build must not disturb a measurement.
    for part in &parts {
        part.programs().into_iter().try_for_each(|program| programs.provide(program))?;
        if !part.is_check() && part.server() == Program::Althing {
            ensure!(
                programs.identity(Program::Althing)?.build != "development",
                "{} is a development build, and the part {} is of what ships",
                programs.path(Program::Althing).display(),
                part.name()
            );
        }
    }
    let commits = parts.iter().map(|part| programs.commit(part.server())).collect::<Result<Vec<_>, _>>()?;
    let begun = Instant::now();
    let mut entries = Vec::new();
    for (&part, commit) in parts.iter().zip(commits) {
        println!("\n── {}", part.name());
        let started = Instant::now();
        let verdict = if let Err(error) = part.row.provide_needs() {
            Verdict::NotRun(format!("{error:#}"))
        } else if let Err(error) = run_part(part, &commit, &programs, args) {
            eprintln!("error: {error:#}");
            Verdict::Failed
        } else {
            Verdict::Passed
        };
        entries.push(Entry {
            name: part.name().to_owned(),
            scope: Vec::new(),
            verdict,
            seconds: started.elapsed().as_secs(),
        });
    }
    summarize(entries, begun.elapsed().as_secs(), "cargo xtask evidence")
}

/// Runs one part on the package's binary, for `cargo xtask check`.
///
/// # Errors
/// As [`run`].
pub fn run_row(row: &'static Row) -> anyhow::Result<()> {
    let parts = vec![Part::of(row).expect("it is a row of the evidence").name().to_owned()];
    run(&EvidenceArgs {
        parts,
        maturity: false,
        althing: None,
        programs: None,
        commit: None,
        minutes: CAMPAIGN_MINUTES_MAX,
        protocols: Vec::new(),
    })
}

/// A check that has passed on another kind of build runs again.
fn is_done(part: Part, results: &Results, programs: &mut Programs) -> anyhow::Result<bool> {
    let code = Code::at(&programs.commit(part.server())?)?.fingerprint(part.row);
    let has_passed = results.has_passed(part.name(), &code);
    if has_passed && part.kind() == Some(Kind::Cluster) {
        return Ok(Search::next(&results.0[part.name()].outcome.coverage).is_none());
    }
    if !has_passed || !part.is_check() {
        return Ok(has_passed);
    }
    programs.provide(part.server())?;
    Ok(results.0[part.name()].build == Some(programs.identity(part.server())?.build))
}

/// `cluster` goes on until every service has its seeds. A failure ends it, since the mend will expire the seeds that have held.
fn run_part(part: Part, commit: &str, programs: &Programs, args: &EvidenceArgs) -> anyhow::Result<()> {
    if part.kind() != Some(Kind::Cluster) {
        return run_and_save(part, commit.to_owned(), programs, args, &Search::default());
    }
    let code = Some(Code::at(commit)?.fingerprint(part.row));
    let held_so_far = || -> anyhow::Result<Coverage> {
        let record = Results::load()?.0.remove(part.name()).filter(|record| record.code == code);
        let coverage = record.map(|record| record.outcome.coverage).unwrap_or_default();
        println!("{}", seeds::progress(&coverage));
        Ok(coverage)
    };
    // A part that is named always runs, also if no seed is lacking.
    let mut search = Search::next(&held_so_far()?).unwrap_or_default();
    loop {
        run_and_save(part, commit.to_owned(), programs, args, &search)?;
        let Some(next) = Search::next(&held_so_far()?) else { return Ok(()) };
        ensure!(next != search, "no seed of {} has run what is lacking", search.options().join(" "));
        search = next;
    }
}

fn run_and_save(
    part: Part,
    commit: String,
    programs: &Programs,
    args: &EvidenceArgs,
    search: &Search,
) -> anyhow::Result<()> {
    let identity = programs.identity(part.server())?;
    let version = Some(identity.version);
    let code = Some(Code::at(&commit)?.fingerprint(part.row));
    let sha256 = Some(command::sha256(programs.path(part.server()))?);
    let mut outcome = part.run(programs, &commit, args, search).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        Outcome::default()
    });
    let has_passed = outcome.has_passed;
    let date = command::today()?;
    let cores = std::thread::available_parallelism()?.get();
    let skipped =
        campaigns::protocol_names().filter(|name| part.kind() == Some(Kind::Sim) && !args.selects(name));
    let mut results = Results::load()?;
    let earlier = results.earlier_commits(part.name(), &commit, skipped);
    if part.kind() == Some(Kind::Cluster)
        && let Some(last) = results.0.remove(part.name()).filter(|last| last.code == code)
    {
        outcome.coverage.add(&last.outcome.coverage);
    }
    let build = Some(identity.build);
    let record =
        Record { commit, code, is_expired: false, earlier, version, build, sha256, date, cores, outcome };
    Results::save(part.name(), record)?;
    pages::write()?;
    ensure!(has_passed, "{} is recorded as failed", part.name());
    Ok(())
}

impl Method {
    /// The build that has the code under test.
    pub fn build(self) -> Build {
        match self {
            Method::Campaign(campaigns::Runner::Cluster) => SIM_CLUSTER.build,
            _ => Build::Dist,
        }
    }
}

impl Part {
    /// In the order of the pages' rows.
    fn all() -> impl Iterator<Item = Part> {
        TABLE.iter().filter_map(Part::of)
    }

    fn of(row: &'static Row) -> Option<Part> {
        match row.steps[..] {
            [Step::Evidence(method)] => Some(Part { row, method }),
            _ => maturity::needs(row.name).then_some(Part { row, method: Method::Check }),
        }
    }

    fn is_check(self) -> bool {
        matches!(self.method, Method::Check)
    }

    /// On the command line, and in the saved results.
    fn name(self) -> &'static str {
        self.row.name.trim_start_matches("evidence/")
    }

    /// The kind of its lines in the ledger.
    fn kind(self) -> Option<Kind> {
        match self.method {
            Method::Campaign(runner) => Some(runner.kind()),
            Method::Suite(_) | Method::Comparison | Method::Benchmarks | Method::Check => None,
        }
    }

    /// The program that has the code under test.
    fn server(self) -> Program {
        let is_simulated = match self.method {
            Method::Check => checks::driver_of(self.row) == Some(Program::SimCluster),
            method => method.build() != Build::Dist,
        };
        if is_simulated { Program::SimCluster } else { Program::Althing }
    }

    fn programs(self) -> Vec<Program> {
        let drivers: &[Program] = match self.method {
            Method::Suite(suite) => suite.programs(),
            Method::Campaign(campaigns::Runner::Nemesis) => &[Program::Nemesis],
            Method::Benchmarks => &[Program::Bench, Program::StockClient],
            Method::Check => &Vec::from_iter(checks::driver_of(self.row)),
            Method::Campaign(_) | Method::Comparison => &[],
        };
        [&[self.server()], drivers].concat()
    }

    fn run(
        self,
        programs: &Programs,
        commit: &str,
        args: &EvidenceArgs,
        search: &Search,
    ) -> anyhow::Result<Outcome> {
        match self.method {
            Method::Suite(suite) => suite.run(programs),
            Method::Comparison => comparison::run(programs.path(Program::Althing)),
            Method::Campaign(runner) => runner.run(programs, commit, args, search),
            Method::Benchmarks => benchmarks(programs, commit),
            Method::Check => checks::run(self.row, programs),
        }
    }
}

fn benchmarks(programs: &Programs, commit: &str) -> anyhow::Result<Outcome> {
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
            ("limits/etcd --programs p --commit c", true),
            ("--maturity kazoo", false),
            ("--althing a", false),
            ("--programs p", false),
            ("--commit c", false),
            ("--minutes 16", false),
            ("--minutes 0", false),
            ("sim --protocol raft --protocol archive", true),
            ("sim --protocol none", false),
        ] {
            let words = ["evidence"].into_iter().chain(line.split_whitespace());
            assert_eq!(Line::try_parse_from(words).is_ok(), is_accepted, "{line}");
        }
    }

    #[test]
    fn every_saved_result_has_a_row() {
        for name in Results::load().unwrap().0.keys() {
            let is_row = TABLE.iter().any(|row| row.name == name);
            assert!(is_row || Part::all().any(|part| part.name() == name), "{name}");
        }
    }
}
