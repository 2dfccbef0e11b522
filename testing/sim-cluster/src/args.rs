//! The command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Parser, value_parser};
use consensus_dispatch::ProtocolName;
use serde::{Deserialize, Serialize};

use crate::dialogues::DIALOGUES;
use crate::planted::BUGS;
use crate::services::{EXTRAS, SERVICES};

/// Run whole clusters under deterministic simulation; exit with 1 if a seed fails
#[derive(Parser)]
#[command(bin_name = "cargo xtask sim cluster")]
pub struct Args {
    /// Run this one seed
    #[arg(long, conflicts_with_all = ["seeds", "minutes", "first_seed"])]
    pub seed: Option<u64>,
    /// Run this many seeds [default: 10]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// Start seeds for this long; without options that shape a run, about half of them take turns at the modes below
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..1_000_000))]
    pub minutes: Option<u64>,
    /// Where to begin [default: 1; random with --minutes]
    #[arg(long, value_name = "SEED")]
    pub first_seed: Option<u64>,
    /// Go on after a seed fails
    #[arg(long)]
    pub keep_going: bool,
    /// Run each seed in two processes, and compare their trace hashes
    #[arg(long)]
    pub twice: bool,
    /// For each planted bug, find the first seed that fails only with it; --seeds defaults to 500
    #[arg(long, conflicts_with_all = ["seed", "minutes", "twice", "keep_going", "jobs"])]
    pub bugbank: bool,
    /// Seeds at a time [default: one per core]
    #[arg(long, value_name = "N")]
    pub jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    pub options: Options,
    /// Use this fault schedule instead of the seed's
    #[arg(long, value_name = "FILE")]
    pub schedule: Option<PathBuf>,
    /// Minimise the schedule of a failing seed, and write it to this file
    #[arg(long, value_name = "FILE", requires = "seed")]
    pub shrink: Option<PathBuf>,
    /// Write a trace for `althing lab`
    #[arg(long, value_name = "FILE", requires = "seed")]
    pub trace: Option<PathBuf>,
    /// Print the setup, the schedule and the members' logs to standard error
    #[arg(long, requires = "seed")]
    pub logs: bool,
    /// Real seconds after which a seed counts as hung; one that spins fails sooner
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    pub timeout: u64,
    /// Print JSON: a line for each seed, then a summary
    #[arg(long)]
    pub json: bool,
    /// Run the job in the current directory
    #[arg(long, hide = true)]
    pub child: bool,
}

// What a run depends on besides its seed and its schedule.
#[derive(Clone, clap::Args, Serialize, Deserialize)]
pub struct Options {
    /// Run every service [default: the seed chooses some]
    #[arg(long, conflicts_with = "service")]
    pub all_services: bool,
    /// Also run every scripted dialogue [default: an even seed that chooses its services adds one]
    #[arg(long)]
    pub all_dialogues: bool,
    /// Run seven members, and instead of the usual faults let three die one after the other
    #[arg(long)]
    pub attrition: bool,
    /// Instead of the usual faults, cause one that does not end; fifteen consecutive seeds have each kind
    #[arg(long, conflicts_with_all = ["attrition", "mirror"])]
    pub lasting: bool,
    /// Instead of the usual faults, limit the rate of links, and check that a burst and a backlog cross them once
    #[arg(long, conflicts_with_all = ["attrition", "lasting", "mirror"])]
    pub narrow: bool,
    /// Add a mirror cluster: switch over and back under faults, then lose the source and promote by force
    #[arg(long, conflicts_with_all = ["attrition", "all_dialogues"])]
    pub mirror: bool,
    /// Instead of the usual faults and services, fork the history under open work; three consecutive seeds have each kind of fork
    #[arg(long, conflicts_with_all = ["attrition", "lasting", "mirror", "all_services", "all_dialogues", "service"])]
    pub forks: bool,
    /// Instead of the usual services and faults, archive to a bucket with a narrow link, an expiry rule and a lock
    #[arg(long, conflicts_with_all = ["attrition", "lasting", "mirror", "all_services", "all_dialogues", "service"])]
    pub bucket: bool,
    /// Run only this service; repeatable
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(SERVICES.iter().chain(EXTRAS).chain(DIALOGUES).map(|it| it.name)))]
    pub service: Vec<String>,
    /// The consensus protocol [default: the seed chooses]
    #[arg(long, value_parser = PossibleValuesParser::new(ProtocolName::ALL.iter().map(|it| it.name())))]
    pub protocol: Option<String>,
    /// Plant a known bug in every member
    #[arg(long, value_name = "BUG", value_parser = PossibleValuesParser::new(BUGS.iter().map(|it| it.name)))]
    pub plant: Option<String>,
    /// Stop after this many simulated seconds of faults, without the final checks, to compare more seeds
    #[arg(long, value_name = "SECONDS", requires = "twice")]
    pub stop_after: Option<u64>,
}

impl Options {
    /// The flags that give these options, each after a space.
    pub fn flags(&self) -> String {
        let all = self.all_services.then(|| " --all-services".to_owned());
        let dialogues = self.all_dialogues.then(|| " --all-dialogues".to_owned());
        let services = self.service.iter().map(|name| format!(" --service {name}"));
        let protocol = self.protocol.iter().map(|name| format!(" --protocol {name}"));
        let plant = self.plant.iter().map(|name| format!(" --plant {name}"));
        let stop = self.stop_after.map(|seconds| format!(" --stop-after {seconds}"));
        let attrition = self.attrition.then(|| " --attrition".to_owned());
        all.into_iter()
            .chain(attrition)
            .chain(self.narrow.then(|| " --narrow".to_owned()))
            .chain(self.lasting.then(|| " --lasting".to_owned()))
            .chain(self.mirror.then(|| " --mirror".to_owned()))
            .chain(self.forks.then(|| " --forks".to_owned()))
            .chain(self.bucket.then(|| " --bucket".to_owned()))
            .chain(dialogues)
            .chain(services)
            .chain(protocol)
            .chain(plant)
            .chain(stop)
            .collect()
    }
}
