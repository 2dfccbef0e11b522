//! The faults of scenarios that have neither a leader nor a replicated log.

use sim_kernel::schedule::FaultProfile;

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
