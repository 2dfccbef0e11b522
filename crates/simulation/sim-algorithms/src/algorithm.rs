//! The list of algorithms.

use std::fmt;

use sim_kernel::schedule::{Fault, MemberChange};

use crate::report::{Figure, Statistics};
use crate::{
    archive, balancer, commit, ensemble, eventual, gossip, locks, pow, queue, saga_queue, sagas, shard,
    tx_recovery,
};

/// An algorithm that the simulator runs besides the consensus protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// Two-phase commit whose coordinator keeps its records in a replicated store.
    TwoPhase,
    /// Three-phase commit with quorum termination.
    ThreePhase,
    /// Two-phase commit with one coordinator. It blocks.
    TwoPhaseClassic,
    /// Three-phase commit with the time-out rule. It splits under a partition.
    ThreePhaseClassic,
    /// SWIM with Lifeguard.
    Swim,
    /// Nakamoto consensus.
    ProofOfWork,
    /// The Redis machine on Raft, with lease reads.
    Redis,
    /// The ZooKeeper machine on ZAB, with sessions and watches.
    ZooKeeper,
    /// An eventually consistent keyspace.
    Eventual,
    /// Locks with fences, in the etcd machine on Raft.
    Locks,
    /// The same locks, but the store does not check a write's fence. A paused holder overwrites its successor.
    LocksUnfenced,
    /// A coordinator of sagas, and the services that it calls.
    Saga,
    /// A gateway that runs every balancing policy on the same requests.
    Balancer,
    /// The continuous archive and its restores, against an object store.
    Archive,
    /// The queues before a shard's log, under overload.
    Queue,
    /// The recovery of transactions, against databases.
    TxRecovery,
    /// The queue of the sagas' calls, under overload.
    SagaQueue,
}

impl Algorithm {
    /// All of them.
    pub const ALL: [Algorithm; 17] = [
        Algorithm::TwoPhase,
        Algorithm::ThreePhase,
        Algorithm::TwoPhaseClassic,
        Algorithm::ThreePhaseClassic,
        Algorithm::Swim,
        Algorithm::ProofOfWork,
        Algorithm::Redis,
        Algorithm::ZooKeeper,
        Algorithm::Eventual,
        Algorithm::Locks,
        Algorithm::LocksUnfenced,
        Algorithm::Saga,
        Algorithm::Balancer,
        Algorithm::Archive,
        Algorithm::Queue,
        Algorithm::TxRecovery,
        Algorithm::SagaQueue,
    ];

    /// Its name on the command line and in traces.
    pub fn name(self) -> &'static str {
        match self {
            Algorithm::TwoPhase => "2pc",
            Algorithm::ThreePhase => "3pc",
            Algorithm::TwoPhaseClassic => "2pc-classic",
            Algorithm::ThreePhaseClassic => "3pc-classic",
            Algorithm::Swim => "swim",
            Algorithm::ProofOfWork => "pow",
            Algorithm::Redis => "redis",
            Algorithm::ZooKeeper => "zookeeper",
            Algorithm::Eventual => "eventual",
            Algorithm::Locks => "locks",
            Algorithm::LocksUnfenced => "locks-unfenced",
            Algorithm::Saga => "saga",
            Algorithm::Balancer => "balancer",
            Algorithm::Archive => "archive",
            Algorithm::Queue => "queue",
            Algorithm::TxRecovery => "tx-recovery",
            Algorithm::SagaQueue => "saga-queue",
        }
    }

    /// Why it is expected to fail, if it is.
    pub fn known_flaw(self) -> Option<&'static str> {
        match self {
            Algorithm::TwoPhaseClassic => {
                Some("prepared branches are blocked while the only coordinator is down")
            }
            Algorithm::ThreePhaseClassic => {
                Some("the time-out rule lets the two sides of a partition decide differently")
            }
            Algorithm::LocksUnfenced => Some("a holder whose lease has run out can still write"),
            _ => None,
        }
    }

    /// The most nodes that a run can have.
    pub fn nodes_max(self) -> u64 {
        match self {
            Algorithm::Swim => 1000,
            Algorithm::Redis
            | Algorithm::ZooKeeper
            | Algorithm::Locks
            | Algorithm::LocksUnfenced
            | Algorithm::Saga
            | Algorithm::Balancer
            | Algorithm::Archive
            | Algorithm::Queue
            | Algorithm::TxRecovery
            | Algorithm::SagaQueue => 9,
            _ => 100,
        }
    }

    /// The names of the checks that every run must pass.
    pub fn invariants(self) -> &'static [&'static str] {
        match self {
            Algorithm::Swim => &gossip::INVARIANTS,
            Algorithm::ProofOfWork => &pow::INVARIANTS,
            Algorithm::Redis => &shard::INVARIANTS,
            Algorithm::ZooKeeper => &ensemble::INVARIANTS,
            Algorithm::Eventual => &eventual::INVARIANTS,
            Algorithm::Locks | Algorithm::LocksUnfenced => &locks::INVARIANTS,
            Algorithm::Saga => &sagas::INVARIANTS,
            Algorithm::Balancer => &balancer::INVARIANTS,
            Algorithm::Archive => &archive::INVARIANTS,
            Algorithm::Queue => &queue::INVARIANTS,
            Algorithm::TxRecovery => &tx_recovery::INVARIANTS,
            Algorithm::SagaQueue => &saga_queue::INVARIANTS,
            _ => &commit::INVARIANTS,
        }
    }

    /// What its runs measured, in the order in which to show it.
    pub fn figures(self, statistics: &Statistics) -> Vec<Figure> {
        match self {
            Algorithm::Swim => gossip::figures(statistics),
            Algorithm::ProofOfWork => pow::figures(statistics),
            Algorithm::Redis => shard::figures(statistics),
            Algorithm::ZooKeeper => ensemble::figures(statistics),
            Algorithm::Eventual => eventual::figures(statistics),
            Algorithm::Locks | Algorithm::LocksUnfenced => locks::figures(statistics),
            Algorithm::Saga => sagas::figures(statistics),
            Algorithm::Balancer => balancer::figures(statistics),
            Algorithm::Archive => archive::figures(statistics),
            Algorithm::Queue => queue::figures(statistics),
            Algorithm::TxRecovery => tx_recovery::figures(statistics),
            Algorithm::SagaQueue => saga_queue::figures(statistics),
            _ => commit::figures(statistics),
        }
    }

    /// The requests that its schedules can make, such as `write`.
    pub fn requests(self) -> &'static [&'static str] {
        match self {
            Algorithm::TwoPhase
            | Algorithm::ThreePhase
            | Algorithm::TwoPhaseClassic
            | Algorithm::ThreePhaseClassic => &["write"],
            Algorithm::Eventual => &["write", "read"],
            Algorithm::Locks | Algorithm::LocksUnfenced => &["lock"],
            Algorithm::Saga => &["saga"],
            _ => &[],
        }
    }

    /// Whether the fault has an effect in its runs.
    ///
    /// A participant has the only copy of its records, so no commit protocol survives their loss. Gossip uses no disk, and the
    /// disk of a miner or a replica only loses what was not synced. Session timeouts assume clocks that run alike. Only an
    /// eventually consistent keyspace loses whole disks. It and the balancer change their members. The queues share a model of a log, and no network;
    /// nor has the queue of the sagas' calls one.
    pub fn supports(self, fault: &Fault) -> bool {
        if matches!(self, Algorithm::Queue | Algorithm::SagaQueue) {
            return matches!(fault, Fault::Pause { .. } | Fault::Crash { rot: 0, .. });
        }
        let has_disk = !matches!(
            self,
            Algorithm::Swim
                | Algorithm::ProofOfWork
                | Algorithm::Balancer
                | Algorithm::Archive
                | Algorithm::TxRecovery
        );
        let is_replicated = matches!(
            self,
            Algorithm::Redis | Algorithm::ZooKeeper | Algorithm::Locks | Algorithm::LocksUnfenced
        );
        let is_eventual = self == Algorithm::Eventual;
        match fault {
            Fault::Wipe { .. } => is_eventual,
            Fault::Member { change: MemberChange::Add | MemberChange::Remove, .. } => {
                is_eventual || self == Algorithm::Balancer
            }
            Fault::Operator { action, .. } => {
                self == Algorithm::Balancer && balancer::weight_of(action).is_some()
            }
            Fault::Request { request, .. } => self.requests().contains(&request.kind()),
            Fault::Crash { rot, .. } => *rot == 0,
            Fault::Drift { .. } => self == Algorithm::Redis,
            Fault::Clock { .. } => is_replicated || is_eventual,
            Fault::Disk { armed, .. } => {
                has_disk
                    && !is_replicated
                    && !is_eventual
                    && self != Algorithm::Saga
                    && !armed.fault.is_damage(armed.act)
            }
            Fault::SlowDisk { .. } => has_disk,
            Fault::Pause { .. }
            | Fault::Cut { .. }
            | Fault::Clog { .. }
            | Fault::Drop { .. }
            | Fault::Storm { .. }
            | Fault::SlowCpu { .. } => true,
            _ => false,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
