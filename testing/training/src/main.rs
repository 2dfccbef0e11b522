//! The load that an instrumented server runs, so that the compiler learns which code is hot.
//!
//! Code that never runs here is optimised for size. So whatever must be fast needs a place in one of the parts.
//! A process writes its counters when it exits, so every server ends by SIGTERM, and its exit status is checked.
//!
//! It starts no program but `althing`, uses only loopback ports, and measures nothing.

mod clients;
mod gateway;
mod parts;
mod traffic;
mod tunnels;

use std::time::Instant;

use anyhow::Context;
use clap::{Parser, ValueEnum, value_parser};
use cluster::tools::{Althing, BinaryArgs};
use consensus_dispatch::ProtocolName;

use crate::traffic::Traffic;

/// Run the training of the profile-guided build
#[derive(Parser)]
struct Args {
    /// Only these parts [default: all]
    parts: Vec<Part>,
    #[command(flatten)]
    binary: BinaryArgs,
    /// Send this share of the usual requests
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u8).range(1..=100))]
    percent: u8,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// One member and a stand-alone gateway; a backup, and its restore
    Single,
    /// Three members; a follower that catches up from a checkpoint
    Replicated,
    /// The checked workloads of every service, during a rolling restart
    Services,
    /// Three members with TLS on every port
    Secured,
    /// The other consensus protocols
    Protocols,
    /// `althing sim`
    Simulator,
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let althing = Althing { binary: args.binary.find()?, consensus: ProtocolName::default() };
    let traffic = Traffic { scale: f64::from(args.percent) / 100.0 };
    for part in if args.parts.is_empty() { Part::value_variants() } else { &args.parts } {
        let started = Instant::now();
        match part {
            Part::Single => parts::single(&althing, traffic),
            Part::Replicated => parts::replicated(&althing, traffic),
            Part::Services => parts::services(&althing),
            Part::Secured => parts::secured(&althing, traffic),
            Part::Protocols => parts::protocols(&althing, traffic),
            Part::Simulator => parts::simulator(&althing),
        }
        .with_context(|| format!("the part {part:?} failed"))?;
        println!("{part:?}: done in {} s", started.elapsed().as_secs());
    }
    Ok(())
}
