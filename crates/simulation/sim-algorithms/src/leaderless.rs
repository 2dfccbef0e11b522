//! The faults of scenarios that have neither a leader nor a replicated log.

use std::time::Duration;

use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{self, FaultProfile, Schedule, ScheduleParameters};

/// Draws faults of processes and links, whose lengths are of the order of `timeout`.
pub(crate) fn leaderless_schedule(
    seed: u64,
    nodes: u64,
    fault_phase: Duration,
    timeout: Duration,
) -> Schedule {
    let drawn = FaultProfile::draw(&mut random::rng(seed, Purpose::Setup, [1, 0, 0]), timeout, seed);
    let profile = leaderless_faults(FaultProfile { gap: drawn.gap.max(timeout), clock: 0, ..drawn });
    let parameters = ScheduleParameters {
        profile,
        nodes,
        spares: 0,
        fault_phase,
        election: timeout,
        heartbeat: timeout / 4,
        drift_ppm: 0,
    };
    schedule::generate(seed, &parameters)
}

/// `profile` without the faults that aim at a leader, a log's disk, a connection or a group's membership.
pub(crate) fn leaderless_faults(profile: FaultProfile) -> FaultProfile {
    FaultProfile {
        rot: 0,
        wipe: 0,
        disk: 0,
        churn: 0,
        split_vote: 0,
        member: 0,
        transfer: 0,
        reset: 0,
        poison: 0,
        ..profile
    }
}
