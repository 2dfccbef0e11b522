//! The log and the timer of a consensus core.

use consensus::{Consensus, FaultModel, Recovered, Role, StoreOp};
use types::Time;

use crate::log::LogInspector;
use crate::{Describe, Observation, TimerInspector};

/// Follows one process of a replica, from its recovery to its crash.
#[derive(Debug)]
pub struct ReplicaInspector {
    log: LogInspector,
    timers: TimerInspector,
}

impl ReplicaInspector {
    /// Starts from what the replica found on its disk.
    pub fn new<P: Consensus>(recovered: &Recovered<P>, describe: Describe) -> ReplicaInspector {
        ReplicaInspector { log: LogInspector::new(recovered, describe), timers: TimerInspector::default() }
    }

    /// Notes the operations of a `Persist` action.
    pub fn persist<P: Consensus>(&mut self, ops: &[StoreOp<P>]) {
        ops.iter().for_each(|op| self.log.write(op));
    }

    /// Returns what the last step changed. `simulated` converts a time of the node's own clock.
    pub fn observe<P: Consensus>(&mut self, core: &P, simulated: impl Fn(Time) -> Time) -> Vec<Observation> {
        let status = core.status();
        // A core exposes only its earliest deadline. Except under PBFT, its role says what that is for.
        let name = match status.role {
            _ if P::CAPABILITIES.fault == FaultModel::Byzantine => "next timeout",
            Role::Leader => "heartbeat",
            Role::Recovering => "repair",
            Role::Follower | Role::PreCandidate | Role::Candidate => "election",
        };
        let timers = core.deadline().map(|due| (name.to_owned(), simulated(due))).into_iter().collect();
        self.log.observe(status.committed).into_iter().chain(self.timers.observe(timers)).collect()
    }
}
