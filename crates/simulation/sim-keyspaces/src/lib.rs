//! Simulates the catalog and the reconciler under faults and changes of membership.
//!
//! ```text
//!   operator ──▶ a member ──reads, one group at a time──▶ keyspace_catalog::Observation ──steps, over the network──▶ groups
//! ```
//!
//! The decisions are those of the `keyspace-catalog` crate. Members read outdated catalogs, crash and pause, and their steps are lost, repeated
//! and delayed. Consensus is abstracted: a group executes a request at once if a majority of its voters run it and are connected.
//! The operator creates keyspaces with and without placement, adds and removes shards, and adds, drains and removes members.
//! In every fourth seed the cluster also replaces members that are down, rebuilds replicas, and balances by load, on members with
//! unequal, finite memory.
//!
//! Not here: the protocols themselves (`sim-consensus`).

mod checks;
mod groups;
mod host;
mod observer;
mod operator;
mod scenario;
mod state;

use std::time::Duration;

use event_schema::Recorder;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{FaultProfile, Schedule, ScheduleParameters, generate};

pub use crate::state::{Bug, Counts};
use crate::state::{FAULT_PHASE, NODES, SCHEDULED_MEMBERS, Simulation, TIMEOUT};

/// The faults that `seed` draws.
pub fn schedule(seed: u64) -> Schedule {
    let mut rng = random::rng(seed, Purpose::Setup, [0; 3]);
    let parameters = ScheduleParameters {
        profile: FaultProfile::draw(&mut rng, TIMEOUT, seed),
        nodes: SCHEDULED_MEMBERS,
        spares: NODES - SCHEDULED_MEMBERS,
        fault_phase: FAULT_PHASE,
        election: TIMEOUT,
        heartbeat: Duration::from_millis(50),
        drift_ppm: 0,
    };
    generate(seed, &parameters)
}

/// Runs one seed, with a planted `bug` or none, and returns what happened in it.
///
/// # Errors
/// The first invariant that did not hold.
pub fn run(seed: u64, schedule: Schedule, bug: Option<Bug>) -> Result<Counts, Violation> {
    let (simulation, outcome) =
        sim_kernel::run::<Simulation>(bug, seed, schedule, Recorder::off(), |_| Ok(()));
    outcome.map(|()| simulation.counts)
}
