//! The bugs that can be planted, with their names and sources.
//!
//! Each bug's code lives in the crate that it breaks, behind `cfg(development)`. Rows are those of `docs/internals/bug-bank.md`.

mod cores;
mod regression_tests;

use consensus::Planted as SubmitterBug;
use etcd_machine::Planted as StateBug;
use storage::Planted as LogBug;

pub use cores::CoreBug;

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
    /// Messages leave before the write that they name is durable.
    EarlySends,
    /// Events are handed out before the write that they name is durable.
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

impl Bug {
    /// The bug that [`name`](Bug::name) calls so.
    pub fn named(name: &str) -> Option<Bug> {
        all().into_iter().find(|bug| bug.name() == name)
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
            Bug::Simulator(_) => "simulator",
            Bug::Driver(DriverBug::EarlySends | DriverBug::EarlyEvents | DriverBug::EarlyInstall) => {
                "early release"
            }
            Bug::Driver(DriverBug::EarlyCheckpoint) => "durability",
            Bug::Driver(DriverBug::LocalReads | DriverBug::UnappliedReads | DriverBug::ServesAtOnce) => {
                "reads"
            }
            Bug::Driver(DriverBug::ReusesSessions) => "sessions",
            Bug::Driver(DriverBug::StampsAtApply) => "determinism",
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
            Bug::Simulator(SimulatorBug::InjectsNothing) => "The simulator injects no faults.",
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

    pub(crate) fn in_driver(self) -> Option<DriverBug> {
        match self {
            Bug::Driver(bug) => Some(bug),
            _ => None,
        }
    }
}
