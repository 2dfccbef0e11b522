//! What to simulate, apart from the seed: the flags, and the options that they become for either simulator.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::Args;
use report::escape::shell_word;
use report::failure::Failure;
use sim_consensus::Schedule;

use crate::mining::MiningArgs;
use crate::protocols::Protocol;
use crate::{algorithms, count, schedule};

/// The most nodes of any protocol.
pub const NODES_MAX: u64 = 1000;
/// The most clients of a consensus protocol.
const CLIENTS_MAX: u64 = 20;
/// The exit code of a bad command line.
pub const USAGE: u8 = 2;

/// What to simulate, apart from the seed.
#[derive(Clone, Debug, Args)]
pub struct SubjectArgs {
    /// The protocol.
    #[arg(long, value_name = "NAME", default_value_t, help = format!("The protocol: {}", Protocol::names()))]
    pub protocol: Protocol,
    /// Number of nodes, at most 100, or 1000 for swim [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = count::<NODES_MAX>)]
    pub nodes: Option<u64>,
    /// Number of clients of a consensus protocol, at most 20 [default: chosen by the seed, or 9 with --baseline]
    #[arg(long, value_name = "N", value_parser = count::<CLIENTS_MAX>)]
    clients: Option<u64>,
    /// Make only the requests that the schedule lists, such as `at 2s for 0s write n1`, and no random ones
    #[arg(long, conflicts_with = "clients")]
    scripted: bool,
    /// A fault schedule as `althing sim schedule` prints it, or the name of an `althing sim compare` scenario [default:
    /// chosen by the seed]
    #[arg(long, value_name = "FILE")]
    schedule: Option<PathBuf>,
    /// Use the fixed cluster, clients and timeouts of `althing sim compare` instead of the seed's
    #[arg(long)]
    baseline: bool,
    /// Limit the rate of links, and check that large writes cross each link once and that backlogs drain
    #[arg(long, conflicts_with_all = ["nodes", "clients", "scripted", "schedule", "baseline", "buggify"])]
    narrow: bool,
    /// Enable buggify points, which make rare but legal code paths more likely
    #[arg(long)]
    buggify: bool,
    /// The attacker and the depth, for proof of work.
    #[command(flatten)]
    mining: MiningArgs,
}

/// The options of the simulator that runs the protocol.
pub enum Subject {
    /// For `sim-consensus`.
    Consensus(sim_consensus::Options),
    /// For `sim-algorithms`.
    Algorithm(sim_algorithms::Options),
}

impl SubjectArgs {
    /// The options for runs of these seeds.
    ///
    /// # Errors
    /// A flag does not fit the protocol, or the schedule cannot be used.
    pub fn resolve(&self, seeds: RangeInclusive<u64>) -> Result<Subject, Failure> {
        let subject = Subject::new(self.protocol, self.nodes)?;
        let mining = self.mining.resolve(self.protocol, self.nodes)?;
        let schedule = self.schedule.as_deref().map(schedule::read).transpose()?;
        let schedule_file = self.schedule.as_ref().map(|path| shell_word(path.display()));
        match subject {
            Subject::Consensus(mut options) => {
                (options.baseline, options.buggify) = (self.baseline, self.buggify);
                options.narrow = self.narrow;
                options.clients = if self.scripted { Some(0) } else { self.clients };
                (options.schedule, options.schedule_file) = (schedule, schedule_file);
                schedule::check(&options, seeds)?;
                Ok(Subject::Consensus(options))
            }
            Subject::Algorithm(_) if self.baseline || self.buggify => {
                let what = format!(
                    "--baseline and --buggify are for consensus protocols, not for {}",
                    self.protocol
                );
                Err(Failure::new(what).exit_code(USAGE))
            }
            Subject::Algorithm(_) if self.clients.is_some() || self.narrow => {
                let flag = if self.narrow { "--narrow" } else { "--clients" };
                let what = format!("{flag} is for consensus protocols, not for {}", self.protocol);
                Err(Failure::new(what).exit_code(USAGE))
            }
            Subject::Algorithm(options) if self.scripted && options.algorithm.requests().is_empty() => {
                let what = format!(
                    "--scripted is not for {}, which takes no requests from a schedule",
                    self.protocol
                );
                Err(Failure::new(what).exit_code(USAGE))
            }
            Subject::Algorithm(mut options) => {
                options.scripted = self.scripted;
                (options.schedule, options.schedule_file) = (schedule, schedule_file);
                options.mining = mining;
                algorithms::check_schedule(&options, seeds)?;
                Ok(Subject::Algorithm(options))
            }
        }
    }
}

impl Subject {
    /// Leaves everything but the number of nodes to the seed.
    ///
    /// # Errors
    /// Too many nodes for the protocol.
    pub fn new(protocol: Protocol, nodes: Option<u64>) -> Result<Subject, Failure> {
        let limit = protocol.nodes_max();
        if let Some(nodes) = nodes.filter(|nodes| *nodes > limit) {
            let what = format!("--nodes {nodes} is beyond the limit of {limit} for {protocol}");
            return Err(Failure::new(what).exit_code(USAGE));
        }
        Ok(match protocol {
            Protocol::Consensus(protocol) => {
                Subject::Consensus(sim_consensus::Options { protocol, nodes, ..Default::default() })
            }
            Protocol::Algorithm(algorithm) => Subject::Algorithm(sim_algorithms::Options {
                nodes,
                ..sim_algorithms::Options::new(algorithm)
            }),
        })
    }

    /// The faults in the run of this seed.
    pub fn schedule_of(&self, seed: u64) -> Schedule {
        match self {
            Subject::Consensus(options) => sim_consensus::schedule_of(options, seed),
            Subject::Algorithm(options) => sim_algorithms::schedule_of(options, seed),
        }
    }
}
