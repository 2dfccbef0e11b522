//! The bug bank: known historical bugs, planted on purpose, to prove that the checks notice them.
//!
//! A simulator that misses a planted bug is the defect. How many seeds each bug takes is what the budget of
//! continuous integration is sized from: openraft's sub-quorum commit lived for four years, and its simulator,
//! once there was one, ran fewer iterations than it takes to find it.
//!
//! Rows are those of the bank in `docs/simulation.md`; the bugs themselves live where the code is that they
//! break, behind the feature `planted`. Those of protocol cores come in banks, one or more a protocol (`cores`).

mod cores;
mod regression_tests;

use consensus::Planted as SubmitterBug;
use kv::Planted as StateBug;
use storage::Planted as LogBug;

pub use cores::CoreBug;

use crate::options::{Mutation, Options};
use crate::oracle::Violation;
use crate::run::run_seed;

/// A bug that can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// In the core of a protocol.
    Core(CoreBug),
    /// In the log.
    Log(LogBug),
    /// In the state machine.
    State(StateBug),
    /// In what sends clients' commands and asks for their reads.
    Submitter(SubmitterBug),
    /// In the simulated driver itself.
    Driver(DriverBug),
    /// In the simulator: planted beside another bug, which it must then miss.
    Simulator(SimulatorBug),
}

/// What a simulator may fail to do without anybody's noticing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatorBug {
    /// Whatever is broken, nothing is reported.
    ChecksNothing,
    /// Nothing ever goes wrong.
    InjectsNothing,
}

/// A rule of the contract that the simulated driver can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverBug {
    /// Messages leave before the write that they name is durable (C1).
    EarlySends,
    /// Events are handed out before the write that they name is durable (C1).
    EarlyEvents,
    /// A checkpoint is called durable without making the state durable.
    EarlyCheckpoint,
    /// Linearizable reads are served from whatever is applied here.
    LocalReads,
    /// A read is served as soon as its point is known, whatever is applied here.
    UnappliedReads,
    /// A checkpoint is called installed before it is.
    EarlyInstall,
    /// A restarted node goes on with the session of its first boot.
    ReusesSessions,
    /// Commands get the time at which they are applied here.
    StampsAtApply,
    /// A restarted node serves from the state that it finds on its disk.
    ServesAtOnce,
}

impl DriverBug {
    /// All of them.
    pub const ALL: &[DriverBug] = &[
        DriverBug::EarlySends,
        DriverBug::EarlyEvents,
        DriverBug::EarlyCheckpoint,
        DriverBug::LocalReads,
        DriverBug::UnappliedReads,
        DriverBug::EarlyInstall,
        DriverBug::ReusesSessions,
        DriverBug::StampsAtApply,
        DriverBug::ServesAtOnce,
    ];
}

/// How a bug was caught.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaughtAt {
    /// How many seeds it took, the one that caught it included.
    pub seeds: u64,
    /// The seed that caught it.
    pub seed: u64,
    /// What was broken.
    pub broken: Violation,
}

/// Every bug that can be planted.
pub fn all() -> Vec<Bug> {
    let cores = cores::all().into_iter().map(Bug::Core);
    let log = LogBug::ALL.iter().copied().map(Bug::Log);
    let state = StateBug::ALL.iter().copied().map(Bug::State);
    let submitter = SubmitterBug::ALL.iter().copied().map(Bug::Submitter);
    let driver = DriverBug::ALL.iter().copied().map(Bug::Driver);
    let simulator = [SimulatorBug::ChecksNothing, SimulatorBug::InjectsNothing].map(Bug::Simulator);
    cores.chain(log).chain(state).chain(submitter).chain(driver).chain(simulator).collect()
}

/// Runs seeds from `from` on until one of them breaks a promise that it keeps without the bug; `None` if none of
/// `seeds_max` does.
pub fn run(bug: Bug, from: u64, seeds_max: u64) -> Option<CaughtAt> {
    search(&bug.options(), from, seeds_max)
}

fn search(options: &Options, from: u64, seeds_max: u64) -> Option<CaughtAt> {
    (0..seeds_max).find_map(|count| {
        let seed = from + count;
        let failure = run_seed(options, seed).failure?;
        // What breaks without the bug too is another bug, and no catch.
        let without = Options { planted: None, idle: None, ..options.clone() };
        run_seed(&without, seed).is_ok().then_some(())?;
        Some(CaughtAt { seeds: count + 1, seed, broken: failure.broken })
    })
}

impl Bug {
    /// The bug that [`name`](Bug::name) calls so.
    pub fn named(name: &str) -> Option<Bug> {
        all().into_iter().find(|bug| bug.name() == name)
    }

    /// A run that suffers from it.
    pub fn options(self) -> Options {
        let protocol = match self {
            Bug::Core(bug) => bug.protocol,
            _ => Options::default().protocol,
        };
        Options { protocol, planted: Some(self), ..Options::default() }
    }

    /// Its regression test, if it needs a coincidence that seeds seldom draw: a test that plants it
    /// and must see it. Such a bug is not searched for unless it is asked for by name.
    pub fn regression_test(self) -> Option<&'static str> {
        regression_tests::of(&self.name())
    }

    /// The bug's row in the bank.
    pub fn row(self) -> &'static str {
        match self {
            Bug::Core(bug) => bug.row,
            Bug::Log(bug) => bug.row(),
            Bug::State(bug) => bug.row(),
            Bug::Submitter(bug) => bug.row(),
            Bug::Simulator(_) => "A3",
            Bug::Driver(DriverBug::EarlySends | DriverBug::EarlyEvents | DriverBug::EarlyInstall) => "GATE",
            Bug::Driver(DriverBug::EarlyCheckpoint) => "R16",
            Bug::Driver(DriverBug::LocalReads | DriverBug::UnappliedReads | DriverBug::ServesAtOnce) => "R13",
            Bug::Driver(DriverBug::ReusesSessions) => "R22",
            Bug::Driver(DriverBug::StampsAtApply) => "DET",
        }
    }

    /// Its name: `Replica(CommitsOldTerms)`.
    pub fn name(self) -> String {
        match self {
            Bug::Core(bug) => bug.name(),
            _ => format!("{self:?}"),
        }
    }

    /// What it does, and who suffered from it.
    pub fn source(self) -> &'static str {
        match self {
            Bug::Core(bug) => bug.source,
            Bug::Log(bug) => bug.source(),
            Bug::State(bug) => bug.source(),
            Bug::Submitter(bug) => bug.source(),
            Bug::Simulator(SimulatorBug::ChecksNothing) => {
                "Whatever is broken, nothing is reported (TigerBeetle PR #3652: a simulator that had not been running)."
            }
            Bug::Simulator(SimulatorBug::InjectsNothing) => "Nothing ever goes wrong in any world.",
            Bug::Driver(DriverBug::EarlySends) => "Messages do not wait for the write that they name.",
            Bug::Driver(DriverBug::EarlyEvents) => {
                "Committed entries are handed out before they are durable here."
            }
            Bug::Driver(DriverBug::EarlyCheckpoint) => {
                "The log is compacted below a state that is not durable (etcd #14685 and #17780)."
            }
            Bug::Driver(DriverBug::LocalReads) => {
                "Linearizable reads do not ask for a read point (Jepsen on etcd 0.4 and Consul)."
            }
            Bug::Driver(DriverBug::UnappliedReads) => {
                "A read does not wait until its point is applied (tsoracle #209: decided is not applied)."
            }
            Bug::Driver(DriverBug::EarlyInstall) => {
                "A checkpoint is called installed before the state machine has it (ZooKeeper-3911 is of this kind)."
            }
            Bug::Driver(DriverBug::ReusesSessions) => {
                "A restarted node goes on with the session of its first life, and counts from 1 again (Jepsen on \
                 Redis-Raft: answers of other requests)."
            }
            Bug::Driver(DriverBug::ServesAtOnce) => {
                "A restarted node serves before it has applied again what it served before (Althing's first release)."
            }
            Bug::Driver(DriverBug::StampsAtApply) => {
                "Sessions expire by each replica's own clock: commands get the time at which they are applied."
            }
        }
    }

    pub(crate) fn in_core(self) -> Option<types::Bug> {
        match self {
            Bug::Core(bug) => Some(bug.id),
            _ => None,
        }
    }

    pub(crate) fn in_log(self) -> Option<LogBug> {
        match self {
            Bug::Log(bug) => Some(bug),
            _ => None,
        }
    }

    pub(crate) fn in_state(self) -> Option<StateBug> {
        match self {
            Bug::State(bug) => Some(bug),
            _ => None,
        }
    }

    pub(crate) fn in_submitter(self) -> Option<SubmitterBug> {
        match self {
            Bug::Submitter(bug) => Some(bug),
            _ => None,
        }
    }

    pub(crate) fn in_driver(self) -> Mutation {
        match self {
            Bug::Driver(bug) => Mutation(Some(bug)),
            _ => Mutation::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Caught by seeds almost at once: what checks, and what breaks disks, must be at work.
    const CANARIES: [&str; 3] =
        ["Replica(ReadsBeforeOwnCommit)", "Log(SyncDoesNothing)", "Log(NameIsNotSynced)"];

    fn caught(idle: Option<SimulatorBug>) -> usize {
        let bugs = CANARIES.iter().map(|name| Bug::named(name).expect("a bug of the bank"));
        bugs.filter(|bug| search(&Options { idle, ..bug.options() }, 0, 12).is_some()).count()
    }

    #[test]
    fn a_simulator_that_does_nothing_is_noticed() {
        assert_eq!(caught(None), CANARIES.len());
        assert_eq!(caught(Some(SimulatorBug::ChecksNothing)), 0);
        assert_eq!(caught(Some(SimulatorBug::InjectsNothing)), 0);
    }

    /// Skipping authentication is harmless until a node is Byzantine.
    #[test]
    fn a_bug_that_needs_a_byzantine_node_is_found() {
        let bug = Bug::named("Pbft(BelievesEverybody)").expect("a bug of the bank");
        let fails = |seed: u64, text: &str, planted| {
            let schedule = Some(text.parse().expect("a schedule"));
            let options = Options { schedule, nodes: Some(4), planted, ..bug.options() };
            !run_seed(&options, seed).is_ok()
        };
        let byzantine = "liar n1 parts=200ms replayed=10% forged=20%";
        let seed = (0..20).find(|seed| fails(*seed, byzantine, Some(bug))).expect("a seed that shows it");
        assert!(!fails(seed, byzantine, None) && !fails(seed, "", Some(bug)));
    }

    #[test]
    fn serving_right_after_a_restart_is_found_under_every_protocol() {
        for &protocol in consensus_dispatch::ProtocolName::ALL {
            let options = Options { protocol, ..Bug::Driver(DriverBug::ServesAtOnce).options() };
            let caught = search(&options, 0, 12).map(|caught| caught.broken.check);
            assert_eq!(caught, Some("monotonic reads"), "{protocol}");
        }
    }

    #[test]
    fn every_bug_has_a_name_of_its_own() {
        let mut names: Vec<String> = all().into_iter().map(Bug::name).collect();
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
