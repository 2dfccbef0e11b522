//! The command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, RangedU64ValueParser};
use clap::{Parser, value_parser};
use consensus_dispatch::ProtocolName;
use serde::{Deserialize, Serialize};

use crate::dialogues::DIALOGUES;
use crate::{bugbank, mix, services};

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
    /// Start seeds for this long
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
    /// For each planted bug, find a seed that fails only with it; --minutes and --seeds are for each bug [default: 500 seeds]
    #[arg(long, conflicts_with_all = ["seed", "twice", "keep_going"])]
    pub bugbank: bool,
    /// Search only for this many bugs, which the first seed draws
    #[arg(long, value_name = "N", requires = "bugbank", conflicts_with = "plant")]
    pub sample: Option<NonZeroUsize>,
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

// What a run depends on besides its seed and its schedule. Each option pins a choice, and the seed makes the others.
#[derive(Clone, clap::Args, Serialize, Deserialize)]
pub struct Options {
    /// Run the main workload of every service [default: the seed chooses some]
    #[arg(long, conflicts_with = "service")]
    pub all_services: bool,
    /// Also run every scripted dialogue
    #[arg(long)]
    pub all_dialogues: bool,
    /// Run seven members, and let three die one after the other
    #[arg(long)]
    attrition: bool,
    /// Cause a fault that does not end; twenty consecutive seeds have each kind
    #[arg(long)]
    lasting: bool,
    /// Check that a burst and a backlog cross narrow links once
    #[arg(long)]
    narrow: bool,
    /// Add a mirror cluster: switch over and back under faults, then lose the source and promote by force
    #[arg(long)]
    mirror: bool,
    /// In the end, fork the history up to three times, beside twins and mirrors; five consecutive seeds begin with each kind of fork
    #[arg(long)]
    forks: bool,
    /// Archive to a bucket that has a narrow link, or an expiry rule and a lock
    #[arg(long)]
    bucket: bool,
    /// Have this feature; repeatable
    #[arg(long, value_name = "FEATURE", value_parser = PossibleValuesParser::new(mix::features().map(|it| it.1)))]
    with: Vec<String>,
    /// Do not draw this feature or service, or the knobs whose names begin so; repeatable
    #[arg(long, value_name = "NAME", value_parser = parse_choice)]
    pub without: Vec<String>,
    /// Have no feature that is not named
    #[arg(long)]
    pub plain: bool,
    /// Run only this service; repeatable
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(services::all().map(|it| it.name)))]
    service: Vec<String>,
    /// The number of initial members [default: the seed chooses]
    #[arg(long, value_name = "N", value_parser = RangedU64ValueParser::<usize>::new().range(3..=5))]
    pub members: Option<usize>,
    /// The consensus protocol [default: the seed chooses]
    #[arg(long, value_parser = PossibleValuesParser::new(ProtocolName::ALL.iter().map(|it| it.name())))]
    pub protocol: Option<String>,
    /// Plant a known bug in every member
    #[arg(long, value_name = "BUG", value_parser = PossibleValuesParser::new(bugbank::bugs().into_keys().map(|name| &*name.leak())))]
    pub plant: Option<String>,
    /// Stop after this many simulated seconds of faults, without the final checks, to compare more seeds
    #[arg(long, value_name = "SECONDS", requires = "twice")]
    pub stop_after: Option<u64>,
}

impl Options {
    /// Whether they name this feature or service.
    pub fn pins(&self, name: &str) -> bool {
        self.features().chain(self.service.iter().map(String::as_str)).any(|it| it == name)
            || (self.all_dialogues && DIALOGUES.iter().any(|it| it.name == name))
    }

    /// Whether they forbid the seed to draw this feature or service.
    pub fn leaves_out(&self, name: &str) -> bool {
        self.without.iter().any(|it| it == name)
    }

    /// Whether the seed chooses the services.
    pub fn draws_services(&self) -> bool {
        !self.all_services && self.service.is_empty()
    }

    /// The flags that give these options, each after a space.
    pub fn flags(&self) -> String {
        let switches = [
            (self.all_services, "all-services"),
            (self.all_dialogues, "all-dialogues"),
            (self.plain, "plain"),
        ];
        let mut flags: Vec<_> =
            switches.iter().filter(|it| it.0).map(|(_, name)| format!(" --{name}")).collect();
        flags.extend(self.features().map(|name| format!(" --with {name}")));
        flags.extend(self.without.iter().map(|name| format!(" --without {name}")));
        flags.extend(self.service.iter().map(|name| format!(" --service {name}")));
        flags.extend(self.members.map(|count| format!(" --members {count}")));
        flags.extend(self.protocol.iter().map(|name| format!(" --protocol {name}")));
        flags.extend(self.plant.iter().map(|name| format!(" --plant {name}")));
        flags.extend(self.stop_after.map(|seconds| format!(" --stop-after {seconds}")));
        flags.concat()
    }

    fn features(&self) -> impl Iterator<Item = &str> {
        let switches = [
            (self.attrition, "attrition"),
            (self.lasting, "lasting"),
            (self.narrow, "narrow"),
            (self.mirror, "mirror"),
            (self.forks, "forks"),
            (self.bucket, "bucket"),
        ];
        switches.into_iter().filter(|it| it.0).map(|it| it.1).chain(self.with.iter().map(String::as_str))
    }
}

fn parse_choice(name: &str) -> Result<String, &'static str> {
    let is_known = mix::features().any(|it| it.1 == name)
        || services::all().any(|it| it.name == name)
        || sim_hooks::simulated::knobs().any(|knob| (knob.name)().starts_with(name));
    is_known.then(|| name.to_owned()).ok_or("no feature, service or knob has this name")
}
