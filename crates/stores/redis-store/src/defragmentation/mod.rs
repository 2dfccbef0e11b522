//! Wins back the allocator's pages that a few surviving values keep resident. No effect depends on it, and each member does it alone.
//!
//! ```text
//!   overhead has grown ──▶ census: the live bytes of each page ──▶ move the values of sparse pages ──▶ rest, and count again
//!        (schedule)                          (pass, pages)                    (pass, pages)                   (schedule)
//! ```
//!
//! All shards of a process take their memory from the same pages, so one pass covers them all.

mod pages;
mod pass;
mod schedule;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use budget::memory::{footprint, set_fragmented_bytes, usage};
use keyspaces::Keyspaces;
use redis_machine::Relocation;
use serving::spawn_blocking;
use tokio::time::sleep;

use self::pass::{Pass, Report};
use self::schedule::Schedule;
use crate::service::await_local_shards;

/// As often as the budget is measured.
const INTERVAL: Duration = Duration::from_millis(250);

/// Between two looks at shards whose data a checkpoint shares.
const SHARED_PAUSE: Duration = Duration::from_millis(10);

/// A pass gives up the shards that stay shared for this long, so that one slow export does not stop it for the others.
const SHARED_WAIT_MAX: Duration = Duration::from_secs(30);

/// Entries and reads get the state for this long after each step.
const STEP_PAUSE: Duration = Duration::from_micros(500);

/// The same while memory is short. Writes then wait more, which also slows down whatever fragments the memory.
const URGENT_STEP_PAUSE: Duration = Duration::from_micros(20);

/// Memory is short for this purpose from this part of the limit on, well before caches shrink.
const URGENT_PERCENT: u64 = 60;

/// A thread is held for this many steps at a time. A member that stops waits for them.
const STEPS_PER_TURN: usize = 100;

sim_hooks::process_local! {
    static IS_MOVING: AtomicBool = AtomicBool::new(false);
    static MOVED: AtomicU64 = AtomicU64::new(0);
}

/// What this process does against fragmentation, in all its Redis keyspaces.
#[derive(Clone, Copy, Debug)]
pub struct DefragmentationCounts {
    /// Whether it is moving values now.
    pub is_moving: bool,
    /// How many allocations its passes have moved since it started.
    pub moved: u64,
}

/// The counts as they are now.
pub fn defragmentation_counts() -> DefragmentationCounts {
    DefragmentationCounts { is_moving: IS_MOVING.load(Relaxed), moved: MOVED.load(Relaxed) }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let mut schedule = Schedule::new(Instant::now());
    loop {
        sleep(keyspaces.scaled(INTERVAL)).await;
        let shards = await_local_shards(&keyspaces).await;
        if !schedule.begin_if_due(
            Instant::now(),
            footprint().overhead_bytes(),
            footprint().keyspace_bytes,
            is_urgent(),
        ) {
            continue;
        }
        let readers = shards.into_iter().map(|shard| shard.reader().clone()).collect();
        let report = complete(Pass::new(readers)).await;
        tracing::debug!(?report, "counted the allocator's pages");
        MOVED.fetch_add(report.moved, Relaxed);
        schedule.end(Instant::now(), footprint().overhead_bytes(), report);
    }
}

fn is_urgent() -> bool {
    usage().is_some_and(|usage| footprint().resident_bytes > usage.limit_bytes / 100 * URGENT_PERCENT)
}

async fn complete(mut pass: Pass) -> Report {
    let mut shared_since = None;
    loop {
        let steps_before = pass.report().steps;
        let turn = spawn_blocking(move || (take_turn(&mut pass), pass)).await;
        let progress;
        (progress, pass) = match turn {
            Ok(turn) => turn,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => return Report::default(), // the process is ending
        };
        IS_MOVING.store(pass.is_moving() && progress != Relocation::Finished, Relaxed);
        if pass.is_moving() || progress == Relocation::Finished {
            set_fragmented_bytes(pass.report().fragmented_bytes);
        }
        shared_since = shared_since.filter(|_| pass.report().steps == steps_before);
        match progress {
            Relocation::Finished => return pass.report(),
            Relocation::Unfinished => {}
            Relocation::Shared
                if shared_since.get_or_insert_with(Instant::now).elapsed() < SHARED_WAIT_MAX =>
            {
                sleep(SHARED_PAUSE).await
            }
            Relocation::Shared => {
                pass.give_up_rest();
                shared_since = None;
            }
        }
    }
}

fn take_turn(pass: &mut Pass) -> Relocation {
    let pause = if is_urgent() { URGENT_STEP_PAUSE } else { STEP_PAUSE };
    for _ in 0..STEPS_PER_TURN {
        match pass.step() {
            Relocation::Unfinished => std::thread::sleep(pause),
            other => return other,
        }
    }
    Relocation::Unfinished
}
