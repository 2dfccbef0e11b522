//! Bugs that a test can plant, to prove that the checks notice them. No shipped build has them.

use crate::Options;

/// A deliberate bug in a core or in its simulated driver.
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
    /// In the queue before a shard's log.
    Queue(write_queue::Planted),
    /// In the core of the recovery of transactions.
    TxRecovery(transaction_recovery::Planted),
    /// Each attempt at a client's id has a key of its own in a database.
    KeyIsPerAttempt,
    /// A client commits on its own connection before the decision is durable.
    ClientCommitsEarly,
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
    /// The first waiter of a lock takes itself for the holder.
    FirstWaiterHolds,
    /// A saga's service carries out an action that arrives after its compensation.
    NoBarrier,
    /// A saga's coordinator takes a call without an answer for a success.
    SilenceIsSuccess,
    /// A saga's coordinator that is restored goes on as if nothing was lost.
    ForkIgnored,
    /// A saga's coordinator makes a queued call without looking at the record again.
    TurnTrustsItsPlan,
    /// A saga's coordinator stores every saga, however long its queue is.
    EverySagaIsAdmitted,
    /// The calls of begun sagas wait behind new sagas.
    BegunSagasWaitInLine,
    /// The gateway's hash of a key depends on the number of backends, as with `hash % n`.
    HashDependsOnPoolSize,
    /// The gateway does not tell its pools that a backend is down.
    IgnoresHealthChecks,
}

pub(crate) fn is_planted(options: &Options, bug: Planted) -> bool {
    options.planted == Some(bug)
}
