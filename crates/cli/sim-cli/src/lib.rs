//! `althing sim`: tests a protocol in the deterministic simulator, and shows the results.
//!
//! ```text
//!   sim --seeds N        search: many seeds on all cores, a summary, the line that replays a failure
//!   sim --seed N         replay: one seed, with --trace FILE written down
//!   sim sweep            every disk fault at every disk effect of scripted clusters
//!   sim shrink --seed N  minimise a failing seed's fault schedule
//!   sim explore          every order of events in a small cluster
//!   sim compare          protocols side by side, under the same faults
//!   sim balance          load-balancing policies side by side
//!   sim scale            Raft, gossip and placement in large clusters over three regions
//!   sim show FILE        read a trace, or write it for other programs
//!   sim schedule SEED    the seed's fault schedule as text, to edit and pass to --schedule
//! ```

mod algorithms;
mod balance;
mod compare;
mod explore;
mod hashes;
mod interrupt;
mod ledger;
mod mining;
pub mod protocols;
mod replay;
mod scale;
mod schedule;
mod search;
pub mod show;
mod shrink;
mod subject;
mod sweep;
pub mod traced;

use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use report::failure::{Failure, Outcome};
use report::output;

use protocols::Protocol;
use search::Search;
use subject::{Subject, SubjectArgs};

/// How many seeds are tried if nothing is said.
const SEEDS: u64 = 100;
/// With more nodes than this, one seed is the default.
const MANY_NODES: u64 = 100;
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
    /// Number of seeds to run [default: 100, or 1 with more than 100 nodes]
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
    /// Add each node's log and timers to the trace, for `althing lab`
    #[arg(long, requires = "trace")]
    trace_state: bool,
}

#[derive(Clone, Debug, Subcommand)]
enum SimCommand {
    /// Print a trace, or export it for Perfetto or ShiViz
    Show(show::ShowArgs),
    /// Compare the protocols' cost per write and recovery time after faults
    Compare(compare::CompareArgs),
    /// Compare the load-balancing policies with a slow and a failing backend
    Balance(balance::BalanceArgs),
    /// Measure Raft, gossip and placement in large clusters over three regions
    Scale(scale::ScaleArgs),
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
        /// The protocol, which affects the number of nodes and the kinds of fault
        #[arg(long, value_name = "NAME", default_value_t)]
        protocol: Protocol,
        /// Number of nodes, at most 100, or 1000 for swim [default: chosen by the seed]
        #[arg(long, value_name = "N", value_parser = count::<{ subject::NODES_MAX }>)]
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
            matches!(
                command,
                SimCommand::Balance(_)
                    | SimCommand::Compare(_)
                    | SimCommand::Explore(_)
                    | SimCommand::Scale(_)
                    | SimCommand::Sweep(_)
            )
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
        Some(SimCommand::Balance(args)) => return balance::run(args, json),
        Some(SimCommand::Scale(args)) => return scale::run(args, json),
        Some(SimCommand::Schedule { seed, protocol, nodes }) => {
            let schedule = Subject::new(*protocol, *nodes)?.schedule_of(*seed);
            return output::bytes(schedule.to_string().as_bytes());
        }
        None => {}
    }
    let is_huge = args.subject.nodes.is_some_and(|nodes| nodes > MANY_NODES);
    let count = args.seeds.unwrap_or(if is_huge { 1 } else { SEEDS });
    let seeds = args.seed.map_or_else(|| seed_range(args.from, count), |seed| Ok(seed..=seed))?;
    match (args.subject.resolve(seeds)?, args.seed) {
        (Subject::Consensus(mut options), Some(seed)) => {
            options.trace_state = args.trace_state;
            replay::run(&options, seed, args.trace.as_deref())
        }
        (Subject::Consensus(options), None) => search::run(&args.search(options, count, json)),
        (Subject::Algorithm(mut options), Some(seed)) => {
            options.trace_state = args.trace_state;
            algorithms::replay(&options, seed, args.trace.as_deref())
        }
        (Subject::Algorithm(options), None) => algorithms::search::run(&args.search(options, count, json)),
    }
}

impl SimArgs {
    fn search<O>(&self, options: O, count: u64, json: bool) -> Search<O> {
        let (hashes, ledger) = (self.hashes.clone(), self.ledger.clone());
        Search { options, from: self.from, count, jobs: thread_count(self.jobs), hashes, ledger, json }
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
