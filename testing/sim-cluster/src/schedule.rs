//! A run's fault schedule, from its seed or from a file. Its times count from when all workloads run.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use sim_kernel::random::millis_between;
use sim_kernel::schedule::{
    Fault, FaultProfile, Schedule, ScheduleParameters, Shape, Target, Timed, generate,
};
use storage::{Act, DiskFault};
use types::{NodeId, Rng, Time};

use crate::actions::ACTIONS;
use crate::mix::{Feature, rng_of};
use crate::setup::{ELECTION_TIMEOUT, Setup, pick};
use crate::{faults, mild, mirror};

/// No fault of a round begins later, and clients run at least this long.
pub const ROUND: Duration = Duration::from_secs(7);
/// Long enough for a request or a lock to time out, and for one of Consul's sessions.
const LONG_FAULTS_MS: [(u64, u64); 2] = [(9_000, 18_000), (29_000, 31_000)];
const HOUR_MS: i64 = 3_600_000;
/// For schedules from files.
const LENGTH_MAX: Duration = Duration::from_secs(600);
const FILE_BYTES_MAX: u64 = 1 << 20;
const DRIFT_PPM: u64 = 500;

/// How much happens in a run.
struct Density {
    /// One run in this many begins with an ordinary day.
    ordinary_day_odds: u64,
    /// The least and the most of each.
    rounds: (u64, u64),
    calm_ms: (u64, u64),
    /// The mean time between the faults of a round.
    gap_ms: (u64, u64),
    /// How long each of those lasts at most.
    fault_max: Duration,
    /// One round in this many has a long fault.
    long_fault_odds: u64,
}

impl Density {
    /// An idle second costs about as much CPU time as one with a fault, so a small seed has few.
    fn of(setup: &Setup) -> Density {
        match setup.has(Feature::Small) {
            true => Density {
                ordinary_day_odds: 5,
                rounds: (2, 2),
                calm_ms: (300, 1_500),
                gap_ms: (150, 600),
                fault_max: Duration::from_secs(3),
                long_fault_odds: 6,
            },
            false => Density {
                ordinary_day_odds: 2,
                rounds: (2, 3),
                calm_ms: (500, 3_000),
                gap_ms: (400, 2_000),
                fault_max: Duration::MAX,
                long_fault_odds: 3,
            },
        }
    }
}

/// Several rounds, with a short calm after each. Every round draws its own kinds of faults.
///
/// Many runs begin with an ordinary day, on which only the operator acts. Nothing may be lost then, not even a reply.
pub fn draw(setup: &Setup) -> Schedule {
    if setup.has(Feature::Mild) {
        return mild::schedule(setup);
    }
    let Density { ordinary_day_odds, rounds, calm_ms, .. } = Density::of(setup);
    let mut rng = rng_of(setup.seed, "schedule");
    let mut schedule = machine_faults(setup, &mut rng);
    schedule.faults.clear();
    if rng.below(ordinary_day_odds) == 0 {
        schedule.faults = operator_steps(setup, &mut rng, true);
    }
    // A lasting fault or attrition is a long round of its own.
    let is_long = setup.has(Feature::Lasting) || setup.has(Feature::Attrition);
    for _ in 0..if is_long { 1 } else { rng.between(rounds.0, rounds.1) } {
        let start = match schedule.faults.is_empty() {
            true => Duration::ZERO,
            false => schedule.end().since(Time(0)) + millis_between(&mut rng, calm_ms.0, calm_ms.1),
        };
        let faults = round(setup, &mut rng).into_iter();
        schedule.faults.extend(faults.map(|timed| Timed { at: timed.at + start, ..timed }));
    }
    schedule.faults.sort_by_key(|timed| timed.at);
    schedule
}

fn round(setup: &Setup, rng: &mut Rng) -> Vec<Timed> {
    let mut faults = machine_faults(setup, rng).faults;
    faults.extend(operator_steps(setup, rng, false));
    if rng.below(Density::of(setup).long_fault_odds) == 0 {
        let long = long_fault(rng, setup.members as u64);
        // Restarts and resets end the connections that a long fault is meant to wear out.
        if rng.below(2) == 0 || long.lasts > Duration::from_millis(LONG_FAULTS_MS[0].1) {
            faults.clear();
        }
        faults.push(long);
    }
    faults
}

/// One round of the kernel's faults.
pub fn machine_faults(setup: &Setup, rng: &mut Rng) -> Schedule {
    let seed = rng.next_u64();
    let drawn = FaultProfile::draw(rng, ELECTION_TIMEOUT, seed);
    let Density { gap_ms, fault_max, .. } = Density::of(setup);
    let profile = FaultProfile {
        gap: millis_between(rng, gap_ms.0, gap_ms.1),
        fault_max: drawn.fault_max.min(fault_max),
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
    let parameters = ScheduleParameters {
        profile,
        nodes: setup.members as u64,
        spares: 0,
        fault_phase: ROUND,
        election: ELECTION_TIMEOUT,
        heartbeat: ELECTION_TIMEOUT / 10,
        drift_ppm: DRIFT_PPM,
    };
    let mut schedule = generate(seed, &parameters);
    schedule.faults.retain(|timed| timed.at < Time(0) + ROUND && faults::is_supported(&timed.fault));
    schedule.faults.iter_mut().for_each(|timed| timed.lasts = timed.lasts.min(parameters.profile.fault_max));
    schedule
}

/// One round of the actions that fit the cluster.
fn operator_steps(setup: &Setup, rng: &mut Rng, is_ordinary_day: bool) -> Vec<Timed> {
    let fitting = ACTIONS.iter().filter(|action| {
        (action.fits)(setup)
            && (action.is_routine || !is_ordinary_day)
            && (!setup.has(Feature::Mirror) || mirror::ACTIONS.contains(&action.name))
    });
    let actions: Vec<_> =
        fitting.flat_map(|action| std::iter::repeat_n(action.name, action.weight)).collect();
    let step = |rng: &mut Rng| {
        let node = Target::Node(NodeId(rng.between(1, setup.members as u64)));
        let who = pick(rng, &[Target::Leader, node, node]);
        Timed {
            at: Time(0) + millis_between(rng, 0, ROUND.as_millis() as u64),
            lasts: millis_between(rng, 5, 4_000),
            fault: Fault::Operator { who, action: pick(rng, &actions).to_owned() },
        }
    };
    let mut steps: Vec<_> = (0..rng.between(1, 4)).map(|_| step(rng)).collect();
    if is_ordinary_day {
        let fault = Fault::Operator { who: Target::Node(NodeId(1)), action: "rolling-restart".to_owned() };
        steps.push(Timed { at: Time(0), lasts: ROUND * 2, fault });
    }
    steps
}

/// One member is cut off or frozen, has a disk that hangs, or has a clock that is far ahead, while clients still reach it.
fn long_fault(rng: &mut Rng, nodes: u64) -> Timed {
    let who = Target::Node(NodeId(rng.between(1, nodes)));
    let kind = rng.below(9);
    let (least_ms, most_ms) = if kind < 3 { pick(rng, &LONG_FAULTS_MS) } else { LONG_FAULTS_MS[0] };
    let lasts = millis_between(rng, least_ms, most_ms);
    let fault = match kind {
        0..3 => Fault::Cut { shape: Shape::Around { who, says: true, hears: true } },
        3..6 => Fault::Pause { who },
        6..8 => Fault::SlowDisk { who, extra: lasts },
        _ => Fault::Strobe { who, step_ms: HOUR_MS, every: lasts },
    };
    Timed { at: Time(0) + millis_between(rng, 0, 2_000), lasts, fault }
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
