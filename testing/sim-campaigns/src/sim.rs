//! `althing sim` alone, for `cargo xtask sim`: it compiles in a fraction of the time that the whole binary takes.

use std::process::ExitCode;

use clap::Parser;
use sim_cli::SimArgs;

/// As in the binary: a run is little else than small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run a protocol through simulated disasters and check it
#[derive(Parser)]
#[command(bin_name = "althing sim")]
struct Cli {
    #[command(flatten)]
    args: SimArgs,
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    json: bool,
}

fn main() -> ExitCode {
    let Cli { args, json } = Cli::parse();
    report::failure::conclude(sim_cli::run(&args, json))
}
