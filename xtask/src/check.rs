//! `cargo xtask check`: selects rows from the table of checks, and runs them.
//!
//! ```text
//!   table ──▶ selection ──▶ jobs: the rows and their builds ──▶ runner ──▶ target/checks/: a log for each, and results.json
//!                ▲                                                                                                │
//!                └─ a tier, names, the change, or --again ◀───────────────────────────────────────────────────────┘
//! ```

mod audit;
mod change;
pub mod code;
mod directed;
mod failure;
pub mod history;
mod jobs;
pub mod results;
pub mod row;
mod runner;
pub mod table;

use std::io::Write;
use std::path::{self, PathBuf};

use anyhow::ensure;
use clap::{ArgGroup, Args};

use self::change::Change;
use self::code::Code;
use self::history::History;
pub use self::jobs::execute;
use self::results::Results;
use self::row::{Row, Selected, Tier};
use self::table::TABLE;

#[derive(Args)]
#[command(arg_required_else_help = true, group = ArgGroup::new("rows").args(["names", "changed", "gate", "full", "stalest"]))]
pub struct CheckArgs {
    /// Checks such as `redis/crashes`, or groups such as `redis`
    names: Vec<String>,
    /// The quick checks that guard what differs from BASE, untracked files included [default: the upstream branch, or else HEAD]
    #[arg(long, value_name = "BASE")]
    changed: Option<Option<String>>,
    /// What every change must pass, as .ci/run does
    #[arg(long)]
    gate: bool,
    /// The gate and all the long checks
    #[arg(long)]
    full: bool,
    /// The long checks that have not passed on this code, for about this long: failures first, then the oldest results
    #[arg(long, value_name = "MINUTES")]
    stalest: Option<u64>,
    /// Repeat what failed or was not run; with a selection, leave out what passed when it last ran
    #[arg(long)]
    again: bool,
    /// Build nothing, and run the named checks on the althing, e2e and other programs in this directory
    #[arg(long, value_name = "DIR", requires = "commit", conflicts_with_all = ["changed", "gate", "full", "stalest"])]
    programs: Option<PathBuf>,
    /// The commit that those programs were built from
    #[arg(long, requires = "programs")]
    commit: Option<String>,
    /// Run nothing, and show the selected checks [default: all]
    #[arg(long)]
    list: bool,
}

/// # Errors
/// A check failed or was not run, or a name is unknown.
pub fn run(args: &CheckArgs) -> anyhow::Result<()> {
    let change = args.changed.as_ref().map(|base| Change::since(base.as_deref())).transpose()?;
    let up_to = |tier| TABLE.iter().filter(|row| row.tier <= tier).map(Row::whole).collect();
    // The checks of a change and the gate leave the checkout as it is.
    let history = if change.is_some() || args.gate { None } else { Some(History::load(tested_code(args)?)?) };
    let mut selection = match (&change, history.as_ref().zip(args.stalest)) {
        (Some(change), _) => change.selection(),
        (_, Some((history, minutes))) => {
            println!("{}\n", history.summary());
            history.stalest(minutes.saturating_mul(60)).into_iter().map(Row::whole).collect()
        }
        _ if args.gate => up_to(Tier::Gate),
        _ if args.full => up_to(Tier::Full),
        _ if !args.names.is_empty() => named(&args.names)?,
        _ if args.again => Results::load()?.selection(),
        _ => up_to(Tier::Evidence),
    };
    if args.again {
        let results = Results::load()?;
        selection.retain(|selected| !results.has_passed(selected));
    }
    let outcome = if selection.is_empty() {
        println!("No check is selected, so nothing was checked.");
        Ok(())
    } else if args.list {
        selection
            .iter()
            .try_for_each(|selected| writeln!(std::io::stdout(), "{selected}"))
            .map_err(Into::into)
    } else if let Some(dir) = &args.programs {
        runner::run(jobs::plan_on_given(selection, dir)?, history, Some(path::absolute(dir)?))
    } else {
        runner::run(jobs::plan(selection), history, None)
    };
    if let Some(change) = change {
        change.print_left_out();
    }
    outcome
}

fn tested_code(args: &CheckArgs) -> anyhow::Result<Code> {
    let checkout = Code::checked_out()?;
    Ok(match &args.commit {
        Some(commit) => checkout.with_programs_of(Code::at(commit)?),
        None => checkout,
    })
}

fn named(names: &[String]) -> anyhow::Result<Vec<Selected>> {
    for name in names {
        ensure!(
            TABLE.iter().any(|row| row.is_named(name)),
            "no check is called {name}: see cargo xtask check --list"
        );
    }
    Ok(TABLE.iter().filter(|row| names.iter().any(|name| row.is_named(name))).map(Row::whole).collect())
}
