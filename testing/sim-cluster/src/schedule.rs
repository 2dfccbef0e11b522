//! A run's fault schedule, from its seed or from a file. Its times count from when all workloads run.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{
    Fault, FaultProfile, Schedule, ScheduleParameters, Shape, Target, Timed, generate,
};
use storage::{Act, DiskFault};
use types::{NodeId, Rng, Time};

use crate::actions::ACTIONS;
use crate::setup::{ELECTION_TIMEOUT, Setup, pick};
use crate::{faults, mirror};

/// No generated fault begins later, and clients run at least this long.
pub const FAULT_PHASE: Duration = Duration::from_secs(12);
/// Long enough for a request, a session or a lock to time out.
const LONG_FAULT_MS: (u64, u64) = (12_000, 22_000);
const HOUR_MS: i64 = 3_600_000;
/// For schedules from files.
const LENGTH_MAX: Duration = Duration::from_secs(600);
const FILE_BYTES_MAX: u64 = 1 << 20;
const DRIFT_PPM: u64 = 500;

/// The kernel's faults, and the actions that fit the cluster.
pub fn draw(setup: &Setup) -> Schedule {
    let mut rng = random::rng(setup.seed, Purpose::Setup, [1, 0, 0]);
    let drawn = FaultProfile::draw(&mut rng, ELECTION_TIMEOUT, setup.seed);
    let profile = FaultProfile {
        gap: millis_between(&mut rng, 700, 3_000),
        disk_faults: vec![DiskFault::Error, DiskFault::Full],
        disk_acts: vec![Act::Write, Act::Sync],
        // Each of these is a long series.
        churn: drawn.churn.min(1),
        split_vote: drawn.split_vote.min(1),
        member: 0,
        transfer: 0,
        wipe: 0,
        poison: 0,
        ..drawn
    };
    let (nodes, longest) = (setup.members as u64, profile.fault_max.as_millis() as u64);
    let parameters = ScheduleParameters {
        profile,
        nodes,
        spares: 0,
        fault_phase: FAULT_PHASE,
        election: ELECTION_TIMEOUT,
        heartbeat: ELECTION_TIMEOUT / 10,
        drift_ppm: DRIFT_PPM,
    };
    let mut schedule = generate(setup.seed, &parameters);
    schedule.faults.retain(|timed| timed.at < Time(0) + FAULT_PHASE && faults::is_supported(&timed.fault));
    schedule.faults.iter_mut().for_each(|timed| timed.lasts = timed.lasts.min(parameters.profile.fault_max));
    let fitting = ACTIONS.iter().filter(|action| {
        (action.fits)(setup) && (!setup.has_mirror || mirror::ACTIONS.contains(&action.name))
    });
    let actions: Vec<_> =
        fitting.flat_map(|action| std::iter::repeat_n(action.name, action.weight)).collect();
    for _ in 0..rng.between(1, 5) {
        let node = Target::Node(NodeId(rng.between(1, nodes)));
        let (who, action) =
            (pick(&mut rng, &[Target::Leader, node, node]), pick(&mut rng, &actions).to_owned());
        let at = Time(0) + millis_between(&mut rng, 0, FAULT_PHASE.as_millis() as u64);
        schedule.faults.push(Timed {
            at,
            lasts: millis_between(&mut rng, 5, longest),
            fault: Fault::Operator { who, action },
        });
    }
    if rng.below(2) == 0 {
        let long = long_fault(&mut rng, nodes);
        // Restarts and resets end the connections that a long fault is meant to wear out.
        if rng.below(2) == 0 {
            schedule.faults.clear();
        }
        schedule.faults.push(long);
    }
    schedule.faults.sort_by_key(|timed| timed.at);
    schedule
}

fn long_fault(rng: &mut Rng, nodes: u64) -> Timed {
    let who = Target::Node(NodeId(rng.between(1, nodes)));
    let lasts = millis_between(rng, LONG_FAULT_MS.0, LONG_FAULT_MS.1);
    // The last kind is half as likely as the others.
    let fault = long_faults(who, lasts)[rng.below(5) as usize / 2].clone();
    Timed { at: Time(0) + millis_between(rng, 0, 2_000), lasts, fault }
}

/// One member is cut off, has a disk that hangs, or has a clock that is far ahead, while clients still reach it.
fn long_faults(who: Target, lasts: Duration) -> [Fault; 3] {
    [
        Fault::Cut { shape: Shape::Around { who, says: true, hears: true } },
        Fault::SlowDisk { who, extra: lasts },
        Fault::Strobe { who, step_ms: HOUR_MS, every: lasts },
    ]
}

/// Each long fault alone, at each member.
pub fn each_long_fault(members: usize) -> impl Iterator<Item = Timed> {
    let lasts = Duration::from_millis(LONG_FAULT_MS.0.midpoint(LONG_FAULT_MS.1));
    let faults = (1..=members as u64).flat_map(move |node| long_faults(Target::Node(NodeId(node)), lasts));
    faults.map(move |fault| Timed { at: Time(0), lasts, fault })
}

/// Reads a schedule, and refuses what this simulator cannot do.
pub fn read(path: &Path) -> anyhow::Result<Schedule> {
    let read = || {
        let schedule: Schedule = report::input::read_text_file(path, FILE_BYTES_MAX)?.parse()?;
        ensure!(schedule.byzantine_nodes.is_empty(), "Byzantine members are not simulated here");
        ensure!(schedule.end() <= Time(0) + LENGTH_MAX, "it is longer than the limit of {LENGTH_MAX:?}");
        for timed in &schedule.faults {
            ensure!(
                faults::is_supported(&timed.fault),
                "`{timed}` is not simulated here; see docs/internals/cluster-simulation.md"
            );
        }
        Ok(schedule)
    };
    read().with_context(|| format!("cannot use the schedule {}", path.display()))
}

/// Refuses a fault that names a member which the cluster does not begin with, since the run would hold without it.
pub fn check_members(schedule: &Schedule, members: usize) -> anyhow::Result<()> {
    for line in schedule.faults.iter().map(Timed::to_string) {
        let mut named = line
            .split(|it: char| !it.is_alphanumeric())
            .filter_map(|word| word.strip_prefix('n')?.parse::<usize>().ok());
        ensure!(
            named.all(|number| number <= members),
            "`{line}` cannot happen: this seed has {members} members"
        );
    }
    Ok(())
}
