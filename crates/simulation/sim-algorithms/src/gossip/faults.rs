//! The faults that a seed draws for a gossip group.

use std::time::Duration;

use sim_kernel::network::NetworkProfile;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{
    self, CrashPoint, Fault, FaultProfile, Schedule, ScheduleParameters, Target, Timed,
};
use swim::Config;
use types::{NodeId, Rng, Time};

use super::{Gossip, SMALL_GROUP_MAX};
use crate::leaderless::leaderless_faults;
use crate::simulation::{PERMANENT, System};

/// In a large group, one node in this many crashes for good, one pauses, and one is slow.
const NODES_PER_FAULT: u64 = 200;

pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    let mut rng = random::rng(seed, Purpose::Setup, [1, 0, 0]);
    if nodes > SMALL_GROUP_MAX as u64 {
        large_group(&mut rng, nodes)
    } else {
        small_group(&mut rng, seed, nodes)
    }
}

/// Every kind of fault, often for longer than a suspicion lasts, and one permanent crash.
fn small_group(rng: &mut Rng, seed: u64, nodes: u64) -> Schedule {
    let scale = Config::LAN.period * 3;
    let drawn = FaultProfile::draw(rng, scale, seed);
    let profile = leaderless_faults(FaultProfile { gap: drawn.gap * 12, clock: 0, ..drawn });
    let parameters = ScheduleParameters {
        profile,
        nodes,
        spares: 0,
        fault_phase: Gossip::FAULT_PHASE,
        election: scale,
        heartbeat: Config::LAN.period,
        drift_ppm: 0,
    };
    let mut schedule = schedule::generate(seed, &parameters);
    schedule.faults.push(permanent_crash(rng, nodes));
    schedule
}

/// A loss of 1 %, and a few nodes that crash, pause or handle their messages late.
fn large_group(rng: &mut Rng, nodes: u64) -> Schedule {
    let mut faults = Vec::new();
    for _ in 0..nodes.div_ceil(NODES_PER_FAULT) {
        faults.push(permanent_crash(rng, nodes));
        let pause = Fault::Pause { who: any_node(rng, nodes) };
        faults.push(Timed { at: early(rng), lasts: millis_between(rng, 1_000, 5_000), fault: pause });
        let slow = Fault::SlowCpu { who: any_node(rng, nodes), extra: millis_between(rng, 200, 2_000) };
        faults.push(Timed { at: early(rng), lasts: millis_between(rng, 2_000, 10_000), fault: slow });
    }
    let net =
        NetworkProfile { loss_ppm: 10_000, delay_max: Duration::from_millis(5), ..NetworkProfile::RELIABLE };
    Schedule { net, byzantine_nodes: Vec::new(), faults }
}

fn permanent_crash(rng: &mut Rng, nodes: u64) -> Timed {
    let fault = Fault::Crash { who: any_node(rng, nodes), point: CrashPoint::Now, rot: 0 };
    Timed { at: early(rng), lasts: PERMANENT, fault }
}

fn any_node(rng: &mut Rng, nodes: u64) -> Target {
    Target::Node(NodeId(rng.between(1, nodes)))
}

fn early(rng: &mut Rng) -> Time {
    Time(0) + millis_between(rng, 2_000, 15_000)
}
