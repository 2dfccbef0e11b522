//! Keyed randomness: every draw is a function of (seed, purpose, link or node, time).
//!
//! There is no shared random stream. Two protocols under one seed therefore meet the same faults, and editing one fault
//! changes only its consequences.

use std::time::Duration;

use types::Rng;

/// What a draw decides.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub enum Purpose {
    /// Cluster size, latencies, workload mix.
    Setup = 1,
    /// The list of faults.
    Faults = 2,
    /// What happens to one message.
    Link = 3,
    /// What a crash leaves of unsynced sectors, and where bits rot.
    Disk = 4,
    /// A replica's own seed, session and clocks.
    Node = 5,
    /// What a client asks next, and when.
    Client = 6,
    /// How long a disk or the state machine takes.
    Latency = 7,
    /// Which replicas the liveness phase heals.
    Liveness = 8,
    /// Whether the state engine made itself durable in the background.
    Engine = 9,
    /// What the operator does, and whom it asks.
    Operator = 10,
    /// How fast clocks run.
    Clock = 11,
    /// Who watches what, and through which node.
    Watch = 12,
    /// Which nodes are Byzantine, and what they do.
    Twins = 13,
    /// Who compacts, when, and up to where.
    Compaction = 14,
}

/// The generator of one keyed draw.
pub fn rng(seed: u64, purpose: Purpose, key: [u64; 3]) -> Rng {
    Rng::keyed(seed, &[purpose as u64, key[0], key[1], key[2]])
}

/// A whole number of milliseconds from `low` to `high`.
pub fn millis_between(rng: &mut Rng, low: u64, high: u64) -> Duration {
    Duration::from_millis(rng.between(low, high))
}

/// One of `choices`, as microseconds.
pub fn pick_micros(rng: &mut Rng, choices: &[u64]) -> Duration {
    Duration::from_micros(*rng.pick(choices).unwrap_or(&0))
}
