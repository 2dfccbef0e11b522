//! The options of a run.

use sim_kernel::schedule::Schedule;

use crate::{Algorithm, Mining};

/// What to run. The seed decides everything that is not said here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Which algorithm.
    pub algorithm: Algorithm,
    /// How many nodes, from 1 to [`Algorithm::nodes_max`].
    pub nodes: Option<u64>,
    /// The fault schedule.
    pub schedule: Option<Schedule>,
    /// What to call the schedule's file in the line that replays a run.
    pub schedule_file: Option<String>,
    /// The attacker and the depth, for proof of work.
    pub mining: Mining,
    /// Whether clients make only the schedule's requests.
    pub scripted: bool,
    /// Whether a trace also has each node's log and timers.
    pub trace_state: bool,
    /// The bug to plant.
    #[cfg(development)]
    pub planted: Option<Planted>,
}

/// A deliberate bug in a core or in its simulated driver.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// In a core of atomic commit.
    Commit(atomic_commit::Planted),
    /// In the gossip core.
    Swim(swim::Planted),
    /// In the core of proof of work.
    ProofOfWork(proof_of_work::Planted),
    /// In the core of eventually consistent keyspaces.
    Eventual(anti_entropy::Planted),
    /// In the replication of a Redis or ZooKeeper group.
    Replica(leader_log::Planted),
    /// In the ZooKeeper machine, its connections or its timers.
    Znodes(zookeeper_machine::Planted),
    /// In the core of the continuous archive.
    Archive(recovery_core::archive::Planted),
    /// A participant's vote leaves before its record is durable.
    VoteBeforeDurable,
    /// An orphaned branch is left to its transaction's running core, which has its acknowledgement already.
    SkipsRunningTransactions,
    /// The replicated store accepts the writes of a deposed coordinator.
    NoFence,
    /// A Redis leader reads by its lease before it has applied what is committed.
    LeaseIgnoresCommitSlot,
    /// A Redis leader reads locally for as long as it believes that it leads.
    LeaseNeverExpires,
    /// A Redis replica executes commands at its own time instead of the entry's.
    AppliesByLocalClock,
    /// A lock's holder writes without comparing its fence.
    UnguardedWrites,
    /// The first waiter of a lock takes itself for the holder.
    FirstWaiterHolds,
    /// A saga's service carries out an action that arrives after its compensation.
    NoBarrier,
    /// A saga's coordinator takes a call without an answer for a success.
    SilenceIsSuccess,
    /// A saga's coordinator that is restored goes on as if nothing was lost.
    ForkIgnored,
    /// The gateway's hash of a key depends on the number of backends, as with `hash % n`.
    HashDependsOnPoolSize,
    /// The gateway does not tell its pools that a backend is down.
    IgnoresHealthChecks,
}

/// Whether the driver has this bug: the constant `false` unless the feature is on.
macro_rules! planted {
    ($options:expr, $bug:ident) => {{
        #[cfg(development)]
        let planted = $options.planted == Some(crate::Planted::$bug);
        #[cfg(not(development))]
        let planted = {
            let _ = &$options;
            false
        };
        planted
    }};
}
pub(crate) use planted;

impl Options {
    /// Leaves everything else to the seed.
    pub fn new(algorithm: Algorithm) -> Options {
        Options {
            algorithm,
            nodes: None,
            schedule: None,
            schedule_file: None,
            mining: Mining::default(),
            scripted: false,
            trace_state: false,
            #[cfg(development)]
            planted: None,
        }
    }

    /// The command that repeats a run of `seed`.
    pub fn replay_line(&self, seed: u64) -> String {
        let mut line = format!("althing sim --protocol {} --seed {seed}", self.algorithm);
        if let Some(nodes) = self.nodes {
            line.push_str(&format!(" --nodes {nodes}"));
        }
        line.push_str(&self.mining.flags());
        if self.scripted {
            line.push_str(" --scripted");
        }
        if self.schedule.is_some() {
            line.push_str(&format!(" --schedule {}", self.schedule_file.as_deref().unwrap_or("FILE")));
        }
        line
    }
}
