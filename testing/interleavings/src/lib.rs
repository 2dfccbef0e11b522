//! Checks the mailbox, the combining lock and the read lease under many thread schedules, with shuttle.
//!
//! `build.rs` includes their shipped source files, on shuttle's locks and atomics. Shuttle switches threads at every lock and atomic
//! operation, where the cluster simulator does so only at system calls. A lost wake-up shows as a deadlock. All atomics are
//! sequentially consistent here, and a timed wait never times out.

#![cfg(test)]

mod combining;
mod leases;
mod queueing;

include!(concat!(env!("OUT_DIR"), "/shipped.rs"));

use std::cell::Cell;

use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};

const SCHEDULES: usize = 1_000;
/// Only a thread that spins takes more.
const STEPS_MAX: usize = 5_000;
const PREEMPTIONS_MAX: usize = 4;

mod sync {
    pub use std::sync::OnceLock;

    pub use shuttle::sync::*;
}

/// The node that the combining lock belongs to. It never halts here.
mod shared {
    pub struct Shared;

    impl Shared {
        pub fn is_halted(&self) -> bool {
            false
        }
    }
}

/// In a node, a panic stops the replica. Here it must reach shuttle, which fails the test.
mod fail_stop {
    pub fn contain<T>(_shared: &crate::shared::Shared, _thread: &str, work: impl FnOnce() -> T) -> Option<T> {
        Some(work())
    }
}

thread_local! {
    /// Shuttle runs all threads of a scenario on the test's own.
    static PLANTED: Cell<&'static str> = const { Cell::new("") };
}

fn is_planted(bug: &str) -> bool {
    PLANTED.get() == bug
}

/// Runs a scenario under seeded schedules: uniformly random ones, and ones with few preemptions.
fn check(scenario: fn()) {
    let mut config = Config::new();
    config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
    config.silence_warnings = true;
    if !PLANTED.get().is_empty() {
        config.failure_persistence = FailurePersistence::None;
    }
    Runner::new(RandomScheduler::new_from_seed(0, SCHEDULES), config.clone()).run(scenario);
    Runner::new(PctScheduler::new_from_seed(0, PREEMPTIONS_MAX, SCHEDULES), config).run(scenario);
}

fn assert_caught(bug: &'static str, scenario: fn(), symptoms: &[&str]) {
    let run = std::thread::spawn(move || {
        PLANTED.set(bug);
        check(scenario);
    });
    let Err(panic) = run.join() else { panic!("{bug} was not caught; does build.rs still find its text?") };
    let message = panic.downcast_ref::<String>().unwrap();
    assert!(symptoms.iter().any(|symptom| message.contains(symptom)), "{bug}: {message}");
}
