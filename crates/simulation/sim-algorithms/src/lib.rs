//! Deterministic simulation of atomic commit, gossip, proof of work, locks, sagas, load balancing, the archive and the other stores under faults.
//!
//! ```text
//!   Options + seed ──▶ schedule ──▶ Simulation (faults, crashes, pauses) ──▶ System (commit, gossip, pow, …) ──▶ Report
//! ```
//!
//! [`Algorithm::ALL`] lists what can be run. [`run`] is a function of its options and its seed: the same inputs give the same
//! trace. To add an algorithm, implement `System` and give it a variant.

mod algorithm;
mod archive;
mod balancer;
mod commit;
mod ensemble;
mod environment;
mod eventual;
mod gossip;
mod leaderless;
mod locks;
mod options;
#[cfg(development)]
mod planted;
mod pow;
mod queue;
mod replicated;
mod report;
mod run;
mod saga_queue;
mod sagas;
mod shard;
mod simulation;
mod tx_recovery;

pub use algorithm::Algorithm;
pub use options::Options;
#[cfg(development)]
pub use planted::Planted;
pub use pow::{Attack, Mining, Share};
pub use report::{Comparison, Failure, Figure, Report, Statistics};
pub use run::{Shrunk, comparisons, node_count, run, schedule_of, shrink, trace_header};
