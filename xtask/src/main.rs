//! Developer commands: `cargo xtask --help`.

mod book;
mod ci;
mod command;
mod coverage;
mod debian;
mod deny;
mod dev_cluster;
mod dist;
mod docs;
mod evidence;
mod full;
mod fuzz;
mod layers;
mod ledger;
mod links;
mod package;
mod parts;
mod protocols;
mod released;
mod simulation;
mod steps;
mod suites;
mod tasks;
mod web;

use std::path::PathBuf;

use clap::Parser;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Developer commands", disable_help_subcommand = true)]
enum Task {
    /// The gate: lints, tests, short real-process tests and a few seeds; what .ci/run calls
    Ci,
    /// The long checks that the gate leaves out
    Full {
        /// Only these parts [default: all]
        parts: Vec<full::Part>,
    },
    /// Run other projects' suites, the campaigns and the benchmarks on the release build, and write the results into the manual
    Evidence(evidence::EvidenceArgs),
    /// Write a tarball, a .deb, a container image and their checksums to target/package
    Package {
        /// Package this build, such as target/dist/althing, instead of compiling one
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// Check that imports between crates point one way
    Layers,
    /// Lint and type-check the dashboard and the lab, and check that their committed bundles match the source
    Web(web::WebArgs),
    /// Licences, sources, duplicates and known vulnerabilities of what we depend on
    Deny,
    /// Build target/dist/althing with profile-guided optimisation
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
    /// Slow tests with real processes and real clients; `cargo xtask e2e help` lists the suites [default: all]
    E2e {
        /// A suite and its arguments; `--consensus NAME` says which protocol its clusters run
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Real clusters under faults, as root: kills, partitions, broken disks, wrong clocks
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
    /// Check what documents say about the code: the tests that they name, the figures, the tables of faults and protocols
    Docs(docs::DocsArgs),
    /// Check the manual's links, and build it with mdBook into target/book
    Book,
    /// What was tried so far, summed up from reliability/ledger.jsonl
    Ledger(ledger::LedgerArgs),
    /// Plant every known bug and count the seeds that the simulator takes to notice it
    Bugbank {
        /// Arguments of the bug bank; `seeds` refreshes the known seeds that the gate replays
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

fn main() -> anyhow::Result<()> {
    match Task::parse() {
        Task::Ci => ci::run(),
        Task::Full { parts } => full::run(&parts),
        Task::Evidence(args) => evidence::run(&args),
        Task::Package { binary } => package::run(binary).map(drop),
        Task::Layers => layers::check(),
        Task::Web(args) => web::web(&args),
        Task::Deny => deny::run(),
        Task::Dist => dist::dist(),
        Task::Sim { arguments } => tasks::sim(&arguments),
        Task::Coverage { arguments } => coverage::measure(&arguments),
        Task::Replay { line } => tasks::replay(&line),
        Task::E2e { arguments } => tasks::e2e(&arguments),
        Task::Nemesis { arguments } => tasks::nemesis(&arguments),
        Task::Bench { arguments } => tasks::bench(&arguments[0], &arguments[1..]),
        Task::Fuzz(args) => fuzz::fuzz(&args),
        Task::Docs(args) => docs::docs(&args),
        Task::Book => book::build(),
        Task::Ledger(args) => ledger::ledger(&args),
        Task::Bugbank { arguments } => tasks::bugbank(&arguments),
    }
}
