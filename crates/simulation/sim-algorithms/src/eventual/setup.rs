//! What a seed chooses: the keyspace's settings and the faults.

use std::fmt;
use std::time::Duration;

use anti_entropy::{Config, Quorums, SPLIT_BYTES};
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{
    self, Fault, FaultProfile, MemberChange, Schedule, ScheduleParameters, Target, Timed,
};
use types::{NodeId, Rng, Time};

use crate::leaderless::leaderless_faults;

pub(super) const FAULT_PHASE: Duration = Duration::from_secs(6);
/// The core's background interval. All times are far shorter than a server's, so that a run has few events.
pub(super) const INTERVAL: Duration = Duration::from_millis(400);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(600);
/// Many faults last longer.
const HINT_LIFETIME: Duration = Duration::from_secs(1);

/// The keyspace of one run.
#[derive(Clone)]
pub(crate) struct Setup {
    pub config: Config,
    /// Nodes are dealt into this many zones.
    pub zones: u64,
    /// Whether clients also let keys expire, reset counters and read single members.
    pub uses_all_requests: bool,
    /// Whether clients write the session after its deadline, while nodes that have restarted hear no other clocks.
    pub has_late_writes: bool,
}

impl Setup {
    pub fn draw(seed: u64, nodes: u64) -> Setup {
        let mut rng = random::rng(seed, Purpose::Setup, [1, 0, 0]);
        let choices =
            [(3, 2, 2), (3, 2, 2), (3, 2, 2), (3, 1, 1), (3, 1, 2), (3, 1, 3), (3, 3, 1), (2, 1, 2)];
        let (n, r, w) = *rng.pick(&choices).expect("there are choices");
        let most = u8::try_from(nodes).unwrap_or(u8::MAX);
        let quorums = Quorums::new(most.min(n), most.min(r), most.min(w)).expect("R and W are at most N");
        let config = Config {
            sloppy: rng.below(2) == 0,
            hints: rng.below(2) == 0,
            read_repair: rng.below(2) == 0,
            request_timeout: REQUEST_TIMEOUT,
            interval: INTERVAL,
            hint_lifetime: HINT_LIFETIME,
            split_bytes: [0, 100, SPLIT_BYTES][(seed % 3) as usize],
            ..Config::new(quorums, [0; 32])
        };
        let uses_all_requests = !matches!(seed % 7, 0 | 4);
        Setup { config, zones: rng.between(1, 3), uses_all_requests, has_late_writes: seed % 5 == 3 }
    }

    /// Whether every read quorum meets every write quorum.
    pub fn quorums_overlap(&self) -> bool {
        let quorums = self.config.quorums;
        !self.config.sloppy && quorums.r() + quorums.w() > quorums.n()
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Config { quorums, sloppy, hints, read_repair, .. } = self.config;
        let switch = |is_on| if is_on { "on" } else { "off" };
        write!(f, "N={} R={} W={}, ", quorums.n(), quorums.r(), quorums.w())?;
        let kind = if sloppy { "sloppy" } else { "strict" };
        write!(f, "{kind} quorums, hints {}, read repair {}", switch(hints), switch(read_repair))
    }
}

/// The usual faults. A third of the runs also lose a disk, and a third change their members.
pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    let mut rng = random::rng(seed, Purpose::Setup, [2, 0, 0]);
    let drawn = FaultProfile::draw(&mut rng, INTERVAL, seed);
    let profile = leaderless_faults(FaultProfile { gap: drawn.gap * 2, ..drawn });
    let parameters = ScheduleParameters {
        profile,
        nodes,
        spares: 0,
        fault_phase: FAULT_PHASE,
        election: INTERVAL,
        heartbeat: INTERVAL / 4,
        drift_ppm: 0,
    };
    let mut schedule = schedule::generate(seed, &parameters);
    if rng.below(3) == 0 {
        schedule.faults.push(at_any_node(&mut rng, nodes, |who| Fault::Wipe { who }));
    }
    if rng.below(3) == 0 {
        for change in [MemberChange::Add, MemberChange::Remove, MemberChange::Remove] {
            schedule.faults.push(at_any_node(&mut rng, nodes, |who| Fault::Member { who, change }));
        }
    }
    schedule
}

fn at_any_node(rng: &mut Rng, nodes: u64, fault: impl FnOnce(Target) -> Fault) -> Timed {
    Timed {
        at: Time(0) + millis_between(rng, 1_000, FAULT_PHASE.as_millis() as u64 - 500),
        lasts: millis_between(rng, 1, 500),
        fault: fault(Target::Node(NodeId(rng.between(1, nodes)))),
    }
}
