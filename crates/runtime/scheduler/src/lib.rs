//! Runs the work of many replicas on a few threads (`docs/decisions/0038-few-threads-and-shared-connections.md`).
//!
//! ```text
//!   submit ──▶ core pool        short work that never blocks
//!          ──▶ worker pool      applying entries, writing logs
//!          ──▶ background pool  checkpoints, scrubs
//!   Timer::set ──▶ one heap ──▶ the thread `timers` rings the alarms that are due, as one round
//! ```
//!
//! A pool prefers to let one thread run several tasks in a row, because a wake-up takes longer than most tasks. It adds a thread when
//! the running ones have stalled, so a slow task delays the others by milliseconds at most.

mod crowding;
mod pool;
mod round;
mod timers;

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use pool::Task;
use pool::{Limits, Pool};
pub use round::{Flush, flush_after_round, outside_round, round};
use timers::Timers;
pub use timers::{Alarm, Timer};

/// What a task does with its thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// It steps a protocol core, and must not wait behind other work.
    Core,
    /// It mostly computes, sometimes for long.
    Apply,
    /// It mostly waits for a disk.
    Disk,
    /// No client waits for it.
    Background,
}

/// Three pools and their timers. The threads end after it is dropped.
pub struct Scheduler {
    core: Arc<Pool>,
    workers: Arc<Pool>,
    background: Arc<Pool>,
    timers: Arc<Timers>,
    /// How many threads of a pool compute at a time.
    busy_max: usize,
}

/// With fewer computing threads in a pool, the readers of peers' connections and the journal's thread are not what limits a member.
const RELIEVING_THREADS_MIN: usize = 4;

impl Scheduler {
    /// Starts the timers' thread. The pools start theirs when they have work, and let `at_disk_max` of them wait for disks.
    ///
    /// # Errors
    /// The system refuses the thread.
    pub fn start(at_disk_max: usize) -> io::Result<Scheduler> {
        // The other half of the cores serves clients.
        let busy_max = (std::thread::available_parallelism().map_or(1, usize::from) / 2).max(1);
        let timers = Timers::start()?;
        let pool = |name, spare, stall_ms| {
            let stall = Duration::from_millis(stall_ms);
            Pool::new(Limits { name, busy_max, at_disk_max, threads_max: busy_max + spare, stall }, &timers)
        };
        let (core, workers, background) =
            (pool("core", 4, 10), pool("worker", 48, 5), pool("background", 24, 20));
        Ok(Scheduler { core, workers, background, timers, busy_max })
    }

    /// Queues a task. Within a [`round`], no thread is woken before the round ends.
    pub fn submit(&self, class: Class, task: Arc<dyn Task>) {
        match class {
            Class::Core => self.core.submit(task, false),
            Class::Apply => self.workers.submit(task, false),
            Class::Disk => self.workers.submit(task, true),
            Class::Background => self.background.submit(task, false),
        }
    }

    /// Counts one more group in this thread's [`round`], and says whether its work should be submitted instead of done here. That is so
    /// if the thread's rounds are crowded and the machine has cores to spare.
    pub fn relieves_round(&self) -> bool {
        self.busy_max >= RELIEVING_THREADS_MIN && crowding::count_group()
    }

    /// A timer that is not set yet.
    pub fn timer(&self, alarm: Weak<dyn Alarm>) -> Timer {
        self.timers.timer(alarm)
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        self.timers.stop();
        for pool in [&self.core, &self.workers, &self.background] {
            pool.stop();
        }
    }
}

impl std::fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scheduler").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
