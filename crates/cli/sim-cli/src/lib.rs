//! `althing sim`: tests a consensus protocol in the deterministic simulator, and shows the results.
//!
//! ```text
//!   sim --seeds N        search: many seeds on all cores, a summary, the line that replays a failure
//!   sim --seed N         replay: one seed, with --trace FILE written down
//!   sim sweep            every disk fault at every disk effect of scripted clusters
//!   sim shrink --seed N  minimise a failing seed's fault schedule
//!   sim explore          every order of events in a small cluster
//!   sim compare          protocols side by side, under the same faults
//!   sim show FILE        read a trace, or write it for other programs
//!   sim schedule SEED    the seed's fault schedule as text, to edit and pass to --schedule
//! ```

mod compare;
mod explore;
mod hashes;
mod interrupt;
mod ledger;
mod replay;
mod schedule;
mod search;
pub mod show;
mod shrink;
mod sweep;

use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use report::escape::shell_word;
use report::failure::{Failure, Outcome};
use report::output;
use sim_consensus::{Options, ProtocolName};

/// How many seeds are tried if nothing is said.
const SEEDS: u64 = 100;
/// Messages grow with the square of the nodes, and the simulator bounds the events of a run.
const NODES_MAX: u64 = 100;
/// The most threads.
const JOBS_MAX: u64 = 1024;

/// `althing sim`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct SimArgs {
    /// A tool to run instead of simulating seeds.
    #[command(subcommand)]
    command: Option<SimCommand>,
    /// What to simulate.
    #[command(flatten)]
    subject: SubjectArgs,
    /// Number of seeds to run [default: 100]
    #[arg(long, value_name = "N", conflicts_with = "seed", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0, conflicts_with = "seed")]
    from: u64,
    /// Number of threads [default: one per CPU]
    #[arg(long, value_name = "N", conflicts_with = "seed", value_parser = count::<JOBS_MAX>)]
    jobs: Option<u64>,
    /// Write a digest of each seed's trace to this file, to compare builds and runs with `cmp`
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    hashes: Option<PathBuf>,
    /// Where the results are recorded.
    #[command(flatten)]
    ledger: ledger::LedgerArgs,
    /// Run only this seed, and print its result
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// Write this run's trace to a file
    #[arg(long, value_name = "FILE", requires = "seed")]
    trace: Option<PathBuf>,
}

/// What to simulate, apart from the seed.
#[derive(Clone, Debug, Args)]
struct SubjectArgs {
    /// The consensus protocol
    #[arg(long, value_name = "NAME", default_value_t)]
    protocol: ProtocolName,
    /// Number of nodes, at most 100 [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = count::<NODES_MAX>)]
    nodes: Option<u64>,
    /// A fault schedule as `althing sim schedule` prints it, or the name of an `althing sim compare` scenario [default:
    /// chosen by the seed]
    #[arg(long, value_name = "FILE")]
    schedule: Option<PathBuf>,
    /// Use the fixed cluster, clients and timeouts of `althing sim compare` instead of the seed's
    #[arg(long, alias = "calm")]
    baseline: bool,
    /// Enable buggify points, which make rare but legal code paths more likely
    #[arg(long)]
    buggify: bool,
}

#[derive(Clone, Debug, Subcommand)]
enum SimCommand {
    /// Print a trace, or export it for Perfetto or ShiViz
    Show(show::ShowArgs),
    /// Compare the protocols' cost per write and recovery time after faults
    Compare(compare::CompareArgs),
    /// Model-check a small cluster by exploring every order of events
    Explore(explore::ExploreArgs),
    /// Minimise a failing fault schedule
    Shrink(shrink::ShrinkArgs),
    /// Inject every disk fault at every disk operation of scripted scenarios, one at a time
    Sweep(sweep::SweepArgs),
    /// Print a seed's fault schedule, to edit and pass to --schedule
    Schedule {
        /// The seed
        seed: u64,
        /// The consensus protocol, which affects the number of nodes and the membership changes
        #[arg(long, value_name = "NAME", default_value_t)]
        protocol: ProtocolName,
        /// Number of nodes, at most 100 [default: chosen by the seed]
        #[arg(long, value_name = "N", value_parser = count::<NODES_MAX>)]
        nodes: Option<u64>,
    },
}

/// Runs or shows.
///
/// # Errors
/// A file that cannot be read or written. An invariant violation shows in the exit code.
pub fn run(args: &SimArgs, json: bool) -> Outcome {
    let has_json = match &args.command {
        Some(command) => {
            matches!(command, SimCommand::Compare(_) | SimCommand::Explore(_) | SimCommand::Sweep(_))
        }
        None => args.seed.is_none(),
    };
    if json && !has_json {
        output::warning("--json is ignored: this command has no JSON output");
    }
    match &args.command {
        Some(SimCommand::Show(args)) => return show::run(args),
        Some(SimCommand::Compare(args)) => return compare::run(args, json),
        Some(SimCommand::Explore(args)) => return explore::run(args, json),
        Some(SimCommand::Shrink(args)) => return shrink::run(args),
        Some(SimCommand::Sweep(args)) => return sweep::run(args, json),
        Some(SimCommand::Schedule { seed, protocol, nodes }) => {
            let options = Options { protocol: *protocol, nodes: *nodes, ..Options::default() };
            return output::bytes(sim_consensus::schedule_of(&options, *seed).to_string().as_bytes());
        }
        None => {}
    }
    let count = args.seeds.unwrap_or(SEEDS);
    let seeds = args.seed.map_or_else(|| seed_range(args.from, count), |seed| Ok(seed..=seed))?;
    let options = args.subject.options(seeds)?;
    match args.seed {
        Some(seed) => replay::run(&options, seed, args.trace.as_deref()),
        None => search::run(&search::Search {
            options,
            from: args.from,
            count,
            jobs: thread_count(args.jobs),
            hashes: args.hashes.clone(),
            ledger: args.ledger.clone(),
            json,
        }),
    }
}

impl SubjectArgs {
    /// The options for runs of these seeds.
    fn options(&self, seeds: RangeInclusive<u64>) -> Result<Options, Failure> {
        let Self { protocol, nodes, baseline, buggify, .. } = *self;
        let mut options = Options { protocol, nodes, baseline, buggify, ..Options::default() };
        if let Some(path) = &self.schedule {
            options.schedule = Some(schedule::read(path)?);
            options.schedule_file = Some(shell_word(path.display()));
        }
        schedule::check(&options, seeds)?;
        Ok(options)
    }
}

/// The seeds `from` and up.
fn seed_range(from: u64, count: u64) -> Result<RangeInclusive<u64>, Failure> {
    let last = from.checked_add(count.saturating_sub(1));
    let too_many =
        || Failure::new(format_args!("{count} seeds from {from} exceed the highest seed, {}", u64::MAX));
    last.map(|last| from..=last).ok_or_else(too_many)
}

/// Parses a count from 1 to `MAX`.
fn count<const MAX: u64>(text: &str) -> Result<u64, String> {
    let count = text.trim().parse().ok().filter(|count| (1..=MAX).contains(count));
    count.ok_or_else(|| format!("not a number from 1 to the limit of {MAX}"))
}

/// How many threads to start.
fn thread_count(jobs: Option<u64>) -> usize {
    jobs.map_or_else(|| std::thread::available_parallelism().map_or(1, NonZero::get), |jobs| jobs as usize)
}
