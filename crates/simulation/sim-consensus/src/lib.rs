//! Deterministic simulation of the consensus protocols, the log and the key-value store under faults.
//!
//! ```text
//!   seed ──▶ setup, schedule ──▶ cluster: queue ──▶ node: driver ─ core ─ log ─ kv ─ submitter
//!                                    ▲                │   │
//!                                    └── network ◀────┘   └──▶ oracle, history ──▶ checkers ──▶ report
//! ```
//!
//! A run uses one thread and one seed. The protocol core, the log, the state machine and the submitter are the
//! production code; time, the network, the disks and the clients are simulated.
//!
//! - **Determinism**: the same options, seed and build give the same events, byte for byte.
//! - **KeyedRandomness**: what happens to one link or node does not depend on the others, so editing a fault changes
//!   only its consequences.
//! - **SurvivableFaults**: a correct cluster survives every fault schedule, so every violation is a bug.
//! - **Replay**: a failure report contains the command that repeats it.
//!
//! [`PROMISES`] and `docs/internals/simulation.md` list the checks.

mod assertion;
mod bandwidth;
#[cfg(development)]
pub mod bugbank;
mod cluster;
pub mod compare;
mod convert;
pub mod explore;
mod membership;
mod meter;
mod narrow;
mod node;
mod options;
mod oracle;
#[cfg(development)]
mod planted;
mod process;
pub mod regions;
mod report;
mod run;
mod schedule;
mod scheduled;
mod setup;
mod shadow;
mod shared;
mod shrink;
#[cfg(test)]
#[cfg(development)]
mod slow_disks;
pub mod sweep;
mod twins;
mod watchers;
mod workload;

pub use cluster::PROGRESS_MIN;
pub use consensus_dispatch::ProtocolName;
pub use options::Options;
pub use oracle::PROMISES;
pub use report::{Counters, Failure, Report};
pub use run::{run, run_recorded, run_seed, trace_header};
pub use schedule::schedule_of;
pub use setup::{OpMix, Pace, Setup, Tuning, Workload};
pub use shrink::{NothingFails, Shrunk, shrink};
pub use sim_kernel::Violation;
pub use sim_kernel::network::NetworkProfile;
pub use sim_kernel::schedule::{
    ByzantineNode, CrashPoint, Fault, FaultProfile, MemberChange, Request, Schedule, ScheduleError, Shape,
    Target, Timed,
};
pub use sim_kernel::shrink::Tried;
pub use storage::DiskFault;
