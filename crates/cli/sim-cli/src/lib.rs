//! `althing sim`: runs a protocol through simulated disasters, and shows what happened.
//!
//! ```text
//!   sim --seeds N        search: many seeds on all cores, a summary, the line that replays a failure
//!   sim --seed N         replay: one seed, with --trace FILE written down
//!   sim sweep            every disk fault at every disk effect of scripted clusters
//!   sim shrink --seed N  take away of a failing seed's weather what it does not need to fail
//!   sim explore          every order of events in a small world
//!   sim compare          protocols side by side, under the same weather
//!   sim show FILE        read a trace, or write it for other programs
//!   sim schedule SEED    the seed's weather as text, to edit and hand back with --schedule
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
    /// Look at something instead of running.
    #[command(subcommand)]
    command: Option<SimCommand>,
    /// What is run.
    #[command(flatten)]
    subject: SubjectArgs,
    /// How many seeds to run [default: 100]
    #[arg(long, value_name = "N", conflicts_with = "seed", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first of them
    #[arg(long, value_name = "SEED", default_value_t = 0, conflicts_with = "seed")]
    from: u64,
    /// Threads to run them on [default: one for each processor]
    #[arg(long, value_name = "N", conflicts_with = "seed", value_parser = count::<JOBS_MAX>)]
    jobs: Option<u64>,
    /// Write a digest of each seed's trace to this file, to compare builds and runs with `cmp`
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    hashes: Option<PathBuf>,
    /// Where the campaign is written down.
    #[command(flatten)]
    ledger: ledger::LedgerArgs,
    /// Run only this seed, and say what happened
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// Write the events of this run to a file
    #[arg(long, value_name = "FILE", requires = "seed")]
    trace: Option<PathBuf>,
}

/// What is run, besides the seed.
#[derive(Clone, Debug, Args)]
struct SubjectArgs {
    /// Which protocol
    #[arg(long, value_name = "NAME", default_value_t)]
    protocol: ProtocolName,
    /// How many nodes, at most 100 [default: the seed decides]
    #[arg(long, value_name = "N", value_parser = count::<NODES_MAX>)]
    nodes: Option<u64>,
    /// The weather, as `althing sim schedule` prints it, or a scenario of `althing sim compare` [default: the seed decides]
    #[arg(long, value_name = "FILE")]
    schedule: Option<PathBuf>,
    /// The cluster, clients and time-outs of `althing sim compare`, instead of the seed's
    #[arg(long)]
    calm: bool,
    /// Do what is rare and legal more often, at named sites
    #[arg(long)]
    buggify: bool,
}

#[derive(Clone, Debug, Subcommand)]
enum SimCommand {
    /// Print a trace readably, or write it for Perfetto or ShiViz
    Show(show::ShowArgs),
    /// Compare protocols: what a write costs, and how long each takes to get over what goes wrong
    Compare(compare::CompareArgs),
    /// Go through every order of events in a small world
    Explore(explore::ExploreArgs),
    /// Reduce the weather of a failing run to what it needs to fail
    Shrink(shrink::ShrinkArgs),
    /// Hit every effect of every disk of some scripted clusters with every fault, one at a time
    Sweep(sweep::SweepArgs),
    /// Print the weather that a seed makes, to edit it and hand it back with --schedule
    Schedule {
        /// The seed
        seed: u64,
        /// Which protocol: it decides how many nodes there are, and who can join them
        #[arg(long, value_name = "NAME", default_value_t)]
        protocol: ProtocolName,
        /// How many nodes, at most 100 [default: the seed decides]
        #[arg(long, value_name = "N", value_parser = count::<NODES_MAX>)]
        nodes: Option<u64>,
    },
}

/// Runs or shows.
///
/// # Errors
/// A file that cannot be read or written. A broken promise is no error here, but the exit code says it.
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
        let Self { protocol, nodes, calm, buggify, .. } = *self;
        let mut options = Options { protocol, nodes, baseline: calm, buggify, ..Options::default() };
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
        || Failure::new(format_args!("{count} seeds from {from} pass the highest seed, {}", u64::MAX));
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
