//! Developer commands: `cargo xtask --help`.

mod book;
mod builds;
mod check;
mod code_size;
mod command;
mod coverage;
mod deny;
mod dev_cluster;
mod dist;
mod docs;
mod evidence;
mod fuzz;
mod layers;
mod ledger;
mod links;
mod lints;
mod llvm;
mod needs;
mod nginx_guards;
mod one_build;
mod package;
mod parts;
mod platforms;
#[cfg(test)]
mod protocols;
mod released;
mod simulation;
mod tasks;
mod web;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Developer commands", disable_help_subcommand = true)]
enum Task {
    /// Run checks: those of a change, the gate, all of them, or some by name
    Check(check::CheckArgs),
    /// One row or build of `check`, which starts a process for each
    #[command(hide = true)]
    Job {
        name: String,
        #[arg(long)]
        programs: Option<PathBuf>,
        scope: Vec<String>,
    },
    /// Run other projects' suites, the campaigns and the benchmarks on the package's binary, and write the results into the manual
    Evidence(evidence::EvidenceArgs),
    /// Make the profile-guided build, and write a tarball, a .deb, a container image and their checksums to target/package
    Package {
        /// Package this build, such as target/release/althing, instead of the profile-guided one
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// Write the licence notices of the binary's libraries, as the packages have them
    Notices {
        /// The directory for them
        dir: PathBuf,
    },
    /// Rebuild the committed bundles of the dashboard and the lab
    Web,
    /// Make only the profile-guided build, target/dist/althing: build, train, and build again
    Dist,
    /// Search for broken promises: `althing sim` with these arguments; `sim cluster` simulates whole servers
    Sim {
        /// Arguments of `althing sim`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure which lines of the server's crates run under `sim cluster`
    Coverage {
        /// Arguments of `sim cluster`, such as `--seeds 50`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run a failed seed again and leave its trace: the line that a failure printed, or only its seed
    Replay {
        /// `althing sim --protocol raft --seed 7`, or `7`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        line: Vec<String>,
    },
    /// One suite of real processes and clients, with options of its own; `--help` lists the suites
    #[command(disable_help_flag = true)]
    E2e {
        /// A suite and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Real clusters under faults, as root: kills, partitions, broken disks, wrong clocks
    #[command(disable_help_flag = true)]
    Nemesis {
        /// Arguments of the run; `--help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure Althing beside others, and its protocols beside each other
    #[command(disable_help_flag = true)]
    Bench {
        /// The benchmark and its arguments; `--help` lists them
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Hostile bytes for every decoder, with libFuzzer [default: every target for a minute]
    Fuzz(fuzz::FuzzArgs),
    /// Write the saved evidence and the sums of the ledger into the manual
    Docs,
    /// Check all links, and build the manual and the contributors' book with mdBook into target/book
    Book,
    /// Renew the README's picture of the dashboard
    Picture,
    /// What was tried so far, summed up from reliability/ledger.jsonl
    Ledger(ledger::LedgerArgs),
    /// Plant every known bug and count the seeds that the simulator takes to notice it
    Bugbank {
        /// Arguments of the bug bank; `seeds` refreshes the known seeds that the gate replays
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

fn main() -> ExitCode {
    run(Task::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(task: Task) -> anyhow::Result<ExitCode> {
    match task {
        Task::Check(args) => check::run(&args),
        Task::Job { name, programs, scope } => return check::execute(&name, programs, scope),
        Task::Evidence(args) => evidence::run(&args),
        Task::Notices { dir } => package::notices::write(&dir),
        Task::Package { binary } => {
            package::run(binary)?;
            println!("\n{}", check::history::History::load(check::code::Code::checked_out()?)?.summary());
            Ok(())
        }
        Task::Web => web::update(),
        Task::Picture => web::picture(),
        Task::Dist => dist::build(),
        Task::Sim { arguments } => tasks::sim(&arguments),
        Task::Coverage { arguments } => coverage::measure(&arguments),
        Task::Replay { line } => tasks::replay(&line),
        Task::E2e { arguments } => tasks::e2e(&arguments),
        Task::Nemesis { arguments } => tasks::nemesis(&arguments),
        Task::Bench { arguments } => tasks::bench(&arguments),
        Task::Fuzz(args) => fuzz::fuzz(&args),
        Task::Docs => evidence::pages::write(),
        Task::Book => needs::provide(&[needs::MDBOOK]).and_then(|()| book::build()),
        Task::Ledger(args) => ledger::ledger(&args),
        Task::Bugbank { arguments } => tasks::bugbank(&arguments),
    }?;
    Ok(ExitCode::SUCCESS)
}
