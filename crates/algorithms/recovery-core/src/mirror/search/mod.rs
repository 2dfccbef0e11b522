//! A seeded search over the role protocol of two clusters.
//!
//! Drivers, calls and operators' commands are [`Job`]s, each a list of operations that the real driver performs one at a time. The search
//! picks a job at random, and runs its next operation, drops it, or clones it. That covers a crash, a deposed leader that goes on, and a
//! message that is lost, late or repeated. After each operation, clients write wherever they can.

mod job;
mod simulation;

use types::Rng;

use self::job::{Job, Operation};
use self::simulation::{Bug, Simulation, Violation};
use super::Phase;

const SEEDS: u64 = 300;
const FAULTY_STEPS: u32 = 1_500;
/// With more jobs under way, few of them would reach their end.
const JOBS_MAX: usize = 8;
/// A planted bug must be found within so many seeds.
const BUG_SEEDS: u64 = 3_000;

#[test]
fn at_most_one_cluster_takes_writes_unless_a_promotion_was_forced() {
    let (mut switchovers, mut fences) = (0, 0);
    for seed in 0..SEEDS {
        let simulation = run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        switchovers += simulation.switchovers;
        fences += u64::from(simulation.was_fenced);
    }
    assert!(switchovers > SEEDS && fences > SEEDS / 20, "only {switchovers} switchovers and {fences} fences");
}

#[test]
fn each_planted_bug_is_found() {
    let cases = [
        (Bug::FrozenSourceGivesUp, Violation::TwoWriters),
        (Bug::LateFreezeReplacesLaterOne, Violation::TwoWriters),
        (Bug::RoleStoredWithoutComparing, Violation::TwoWriters),
        (Bug::LastCutSkipped, Violation::LostWrite),
        (Bug::FenceAnsweredBeforeFreeze, Violation::FencedSourceWrites),
    ];
    for (bug, violation) in cases {
        let is_found = (0..BUG_SEEDS).any(|seed| run(seed, Some(bug)).err() == Some(violation));
        assert!(is_found, "no seed finds {bug:?}");
    }
}

/// Every third seed lets operators use force.
fn run(seed: u64, bug: Option<Bug>) -> Result<Simulation, Violation> {
    let mut rng = Rng::new(seed);
    let mut simulation = Simulation::new(bug);
    // A job waits for as many turns as its weight allows, so some messages are very late.
    let mut jobs: Vec<(Job, u64)> = Vec::new();
    for _ in 0..FAULTY_STEPS {
        if jobs.len() < 2 || jobs.len() < JOBS_MAX && rng.below(6) == 0 {
            let job = Job::new(rng.below(2) as usize, first_operation(&mut rng, seed.is_multiple_of(3)));
            jobs.push((job, slowness(&mut rng)));
        }
        let index = rng.below(jobs.len() as u64) as usize;
        match rng.below(100) {
            0 => drop(jobs.swap_remove(index)),
            1..=3 if jobs.len() < JOBS_MAX => jobs.push((jobs[index].0.clone(), slowness(&mut rng))),
            _ if rng.below(jobs[index].1) == 0 => jobs[index].0.run_next(&mut simulation),
            _ => {}
        }
        jobs.retain(|(job, _)| !job.is_done());
        simulation.write_everywhere()?;
    }
    settle(simulation)
}

fn first_operation(rng: &mut Rng, may_force: bool) -> Operation {
    match rng.below(40) {
        0..=7 => Operation::Promote { is_forced: false },
        8 if may_force => Operation::Promote { is_forced: true },
        9 => Operation::Start { is_saved: rng.below(2) == 0 },
        10..=12 => Operation::TimeOut,
        _ => Operation::Drive,
    }
}

/// A job runs at one of so many of its turns.
fn slowness(rng: &mut Rng) -> u64 {
    if rng.below(6) == 0 { 12 } else { 1 }
}

/// Without faults, the drivers alone must bring one cluster to take writes, and the other to follow.
fn settle(mut simulation: Simulation) -> Result<Simulation, Violation> {
    for side in [0, 1].repeat(4) {
        let mut driver = Job::new(side, Operation::Drive);
        while !driver.is_done() {
            driver.run_next(&mut simulation);
            simulation.write_everywhere()?;
        }
    }
    let has_settled = |primary: usize| {
        simulation.clusters[primary].takes_writes()
            && simulation.clusters[1 - primary].role.phase == Phase::Mirror
    };
    if simulation.forced_promotions > 0 || has_settled(0) || has_settled(1) {
        Ok(simulation)
    } else {
        Err(Violation::Stuck)
    }
}
