//! The whole server under deterministic simulation: real members, clients and operator, with faults from a seed.
//!
//! ```text
//!   search ──▶ sweep ──▶ child: one process for each seed
//!                └─ scenario: mix and setup ─▶ workloads ─▶ rounds of faults ─▶ heal ─▶ liveness ─▶ checkers ─▶ forks
//!                     └─ site (machines, network, timers) ─▶ processes (`althing` on `sim-env`) ─▶ journal
//! ```

#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod actions;
mod archive;
mod args;
mod attrition;
mod bucket;
mod bugbank;
mod child;
mod client_tls;
mod consul_nodes;
mod damage;
mod dead_backends;
mod dialogues;
mod disks;
mod failing_requests;
mod faults;
mod first_start;
mod forks;
mod initial_root;
mod journal;
mod lasting;
mod mild;
mod mirror;
mod mix;
mod moving_keys;
mod narrow;
mod old_ids;
mod ordinary_day;
mod outages;
mod outside;
mod ports;
mod power_cuts;
mod processes;
mod races;
mod round_trips;
mod scenario;
mod schedule;
mod scratch;
mod search;
mod services;
mod setup;
mod site;
mod sql;
mod summary;
mod sweep;
mod system_quota;
mod traces;
mod upgrade;
mod watchdog;
mod wrong_clock;

use std::process::ExitCode;

use clap::Parser;

/// Runs the command line. Exits with 1 if a seed fails, and with 2 if the search itself does.
pub fn main() -> ExitCode {
    let args = args::Args::parse();
    let outcome = if args.child { child::main() } else { search::run(&args) };
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}
