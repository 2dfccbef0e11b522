//! `althing lab` and `althing sim` alone, for work on the page: they compile in a fraction of the time that the whole binary takes.

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
#[command(bin_name = "althing")]
enum Cli {
    /// Serve the lab
    Lab(lab::LabArgs),
    /// Run the simulator, as the lab does for each of its runs
    Sim(Box<sim_cli::SimArgs>),
}

fn main() -> ExitCode {
    let outcome = match Cli::parse() {
        Cli::Lab(args) => lab::run(&args),
        Cli::Sim(args) => sim_cli::run(&args, false),
    };
    report::failure::conclude(outcome)
}
