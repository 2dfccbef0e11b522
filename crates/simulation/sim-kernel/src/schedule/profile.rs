//! How often each class of fault occurs in a run.
//!
//! A drawn profile switches whole classes off (swarm testing), so that the remaining ones occur often enough to matter.

use std::time::Duration;

use storage::{Act, DiskFault};
use types::Rng;

use crate::network::NetworkProfile;
use crate::random::{self, Purpose, millis_between, pick_micros};

/// The cluster and the time scale for which a schedule is generated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleParameters {
    /// Which faults occur, and how often.
    pub profile: FaultProfile,
    /// The number of initial members, `n1` and up.
    pub nodes: u64,
    /// The number of nodes after these that are not members yet.
    pub spares: u64,
    /// How long faults keep occurring.
    pub fault_phase: Duration,
    /// The protocol's failure detection timeout. Sequences of faults are timed by it.
    pub election: Duration,
    /// The protocol's heartbeat interval.
    pub heartbeat: Duration,
    /// The largest clock drift that the protocol must tolerate, in parts per million.
    pub drift_ppm: u64,
}

/// The relative weight of each class of fault; 0 switches a class off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultProfile {
    /// The network between faults.
    pub net: NetworkProfile,
    /// Mean time between faults.
    pub gap: Duration,
    /// How long a fault lasts, at most.
    pub fault_max: Duration,
    /// One node crashes.
    pub crash: u32,
    /// All nodes crash at once.
    pub blackout: u32,
    /// A node crashes, and bits of its disk flip.
    pub rot: u32,
    /// A node loses its disk.
    pub wipe: u32,
    /// A disk operation in `disk_acts` suffers a fault in `disk_faults`.
    pub disk: u32,
    /// The disk faults that are enabled.
    pub disk_faults: Vec<DiskFault>,
    /// The disk operations that can suffer them.
    pub disk_acts: Vec<Act>,
    /// A process is paused.
    pub pause: u32,
    /// Links are cut.
    pub cut: u32,
    /// Links are clogged.
    pub clog: u32,
    /// The network degrades for a while.
    pub storm: u32,
    /// Slow disks and slow state machines.
    pub slow: u32,
    /// Wall clocks jump, and monotonic ones change their speed.
    pub clock: u32,
    /// A series of short-lived leaders that each reach few nodes, which leaves entries partly replicated.
    pub churn: u32,
    /// A series of elections whose voters crash right after voting.
    pub split_vote: u32,
    /// The operator changes the membership.
    pub member: u32,
    /// The operator moves leadership.
    pub transfer: u32,
    /// Connections break.
    pub reset: u32,
    /// A node proposes a malformed command.
    pub poison: u32,
    /// The number of Byzantine members (a count, not a weight).
    pub byzantine_nodes: u64,
}

impl FaultProfile {
    /// Draws the number of spare nodes. Half of the runs have some, and membership changes that use them.
    pub fn spares(seed: u64) -> u64 {
        let mut rng = random::rng(seed, Purpose::Operator, [u64::MAX, 0, 0]);
        if rng.below(2) == 0 { 0 } else { rng.between(1, 3) }
    }

    /// Draws the number of Byzantine nodes, up to `most`. A third of the runs have none, which leaves more room for disk damage.
    pub fn byzantine_nodes(seed: u64, most: u64) -> u64 {
        let mut rng = random::rng(seed, Purpose::Twins, [u64::MAX, 0, 0]);
        if most == 0 || rng.below(3) == 0 { 0 } else { rng.between(1, most) }
    }

    /// Draws a profile without Byzantine nodes. Faults last up to a few times the `election` timeout.
    pub fn draw(rng: &mut Rng, election: Duration, seed: u64) -> FaultProfile {
        let mut operator = random::rng(seed, Purpose::Operator, [u64::MAX, 1, 0]);
        let member = if FaultProfile::spares(seed) > 0 { operator.between(3, 15) as u32 } else { 0 };
        let transfer = if operator.below(2) == 0 { operator.between(1, 4) as u32 } else { 0 };
        let wipe = if operator.below(3) == 0 { 1 } else { 0 };
        let mut links = random::rng(seed, Purpose::Link, [u64::MAX, 0, 0]);
        let reset = if links.below(2) == 0 { links.between(1, 5) as u32 } else { 0 };
        let mut clients = random::rng(seed, Purpose::Client, [u64::MAX, 0, 0]);
        let poison = if clients.below(2) == 0 { clients.between(1, 4) as u32 } else { 0 };
        let mut disks = random::rng(seed, Purpose::Disk, [u64::MAX, 0, 0]);
        let mut switch = |most: u64| if rng.below(2) == 0 { 0 } else { rng.between(1, most) as u32 };
        let mut fault_profile = FaultProfile {
            net: NetworkProfile::RELIABLE,
            gap: Duration::ZERO,
            fault_max: Duration::ZERO,
            crash: switch(10),
            blackout: switch(4),
            rot: switch(3),
            wipe,
            disk: if disks.below(2) == 0 { 0 } else { disks.between(1, 10) as u32 },
            disk_faults: some_of(&DiskFault::ALL, &mut disks),
            disk_acts: some_of(&Act::ALL, &mut disks),
            pause: switch(5),
            cut: switch(10),
            clog: switch(5),
            storm: switch(6),
            slow: switch(4),
            clock: switch(2),
            churn: switch(8),
            split_vote: switch(4),
            member,
            transfer,
            reset,
            poison,
            byzantine_nodes: 0,
        };
        fault_profile.gap = millis_between(rng, 60, 500);
        fault_profile.fault_max = election * u32::try_from(rng.between(1, 8)).unwrap_or(4);
        fault_profile.net = NetworkProfile {
            loss_ppm: *rng.pick(&[0, 0, 1_000, 10_000, 50_000]).unwrap_or(&0),
            dup_ppm: *rng.pick(&[0, 0, 1_000, 20_000, 100_000]).unwrap_or(&0),
            delay_min: pick_micros(rng, &[20, 100, 1_000]),
            delay_max: pick_micros(rng, &[1_000, 1_000, 5_000, 20_000]),
        };
        fault_profile
    }
}

/// A random subset: each element is kept with probability one half.
fn some_of<T: Copy>(all: &[T], rng: &mut Rng) -> Vec<T> {
    all.iter().copied().filter(|_| rng.below(2) == 0).collect()
}
