//! A queue of tasks, and as few threads as keep it moving.
//!
//! A thread counts as *busy* while it computes, but not while it waits for a disk, and not once its task has stalled. A queued task gets
//! a thread of its own only if fewer than `busy_max` are busy. Otherwise one of those takes it next, and a timer checks that one does.
//! A task for a disk needs little CPU, so it does not wait for computing threads: the next entries are synced while the last are applied.
//!
//! **Invariant** `QueueIsWatched`: while a task is queued, a thread is on its way to the queue, or the timer is set.

use std::cell::Cell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use types::sync::{IgnorePoison, lock};

use crate::timers::{Alarm, Timer, Timers};
use crate::{Flush, flush_after_round};

/// Work for a pool.
pub trait Task: Send + Sync {
    /// Does one batch. Returns whether there is more, which then waits behind the other queued tasks.
    fn run(&self) -> bool;
}

pub(crate) struct Limits {
    /// Of its threads.
    pub(crate) name: &'static str,
    pub(crate) busy_max: usize,
    /// How many threads wait for disks at a time, not counting those that have waited for [`DISK_STALL`].
    pub(crate) at_disk_max: usize,
    pub(crate) threads_max: usize,
    /// A task that computes for longer has stalled.
    pub(crate) stall: Duration,
}

pub(crate) struct Pool {
    limits: Limits,
    state: Mutex<State>,
    check: Timer,
}

#[derive(Default)]
struct State {
    /// Each with whether it waits for a disk.
    queue: VecDeque<(Arc<dyn Task>, bool)>,
    threads: Vec<PoolThread>,
    next_id: u64,
    is_check_set: bool,
    /// Whether a task has had to wait since the last check. The timer then keeps ticking, which is cheaper than setting it anew.
    has_waited: bool,
    is_refusal_logged: bool,
    is_stopped: bool,
}

struct PoolThread {
    id: u64,
    activity: Activity,
    wake: Arc<Condvar>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Idle,
    /// It was started or woken, and will take a task.
    Waking,
    Computing {
        since: Instant,
    },
    AtDisk {
        since: Instant,
    },
    /// Its disk I/O is done, and it has queued the work that follows.
    Ending {
        since: Instant,
    },
}

const DISK_STALL: Duration = Duration::from_millis(100);

/// How long a thread without work stays.
const LINGER: Duration = Duration::from_secs(5);

thread_local! {
    /// The address of this thread's pool, and its id there.
    static CURRENT: Cell<(usize, u64)> = const { Cell::new((0, 0)) };
}

impl Pool {
    pub(crate) fn new(limits: Limits, timers: &Arc<Timers>) -> Arc<Pool> {
        Arc::new_cyclic(|pool: &Weak<Pool>| Pool {
            limits,
            state: Mutex::default(),
            check: timers.timer(pool.clone()),
        })
    }

    pub(crate) fn submit(self: &Arc<Self>, task: Arc<dyn Task>, waits_for_disk: bool) {
        let mut state = lock(&self.state);
        state.queue.push_back((task, waits_for_disk));
        // A disk task that passes work on is about to end, so its thread can take that work.
        let (pool, id) = CURRENT.get();
        if pool == Arc::as_ptr(self).addr()
            && let activity @ Activity::AtDisk { .. } = &mut state.thread(id).activity
        {
            *activity = Activity::Ending { since: Instant::now() };
        }
        drop(state);
        flush_after_round(self);
    }

    /// Lets the threads end once the queue is empty.
    pub(crate) fn stop(&self) {
        let mut state = lock(&self.state);
        state.is_stopped = true;
        state.threads.iter().for_each(|thread| thread.wake.notify_one());
    }

    /// Finds a thread for the queue, or sets the timer (`QueueIsWatched`).
    fn staff(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.queue.is_empty() || state.threads.iter().any(|thread| thread.activity == Activity::Waking) {
            return;
        }
        let is_all_idle = state.threads.iter().all(|thread| thread.activity == Activity::Idle);
        if is_all_idle || state.has_capacity(Instant::now(), &self.limits) {
            // The oldest, so that the others reach the end of their time.
            if let Some(thread) = state.threads.iter_mut().find(|thread| thread.activity == Activity::Idle) {
                thread.activity = Activity::Waking;
                let wake = thread.wake.clone();
                drop(state); // woken with the lock held, it would only go back to sleep on that
                return wake.notify_one();
            }
            if state.threads.len() < self.limits.threads_max && self.spawn(&mut state) {
                return;
            }
        }
        state.has_waited = true;
        self.set_check(&mut state);
    }

    fn set_check(&self, state: &mut State) {
        if !std::mem::replace(&mut state.is_check_set, true) {
            self.check.set(Instant::now() + self.limits.stall);
        }
    }

    fn spawn(self: &Arc<Self>, state: &mut State) -> bool {
        state.next_id += 1;
        let (pool, id, wake) = (self.clone(), state.next_id, Arc::new(Condvar::new()));
        let thread = PoolThread { id, activity: Activity::Waking, wake: wake.clone() };
        match std::thread::Builder::new().name(self.limits.name.into()).spawn(move || pool.work(id, &wake)) {
            Ok(_) => {
                state.threads.push(thread);
                state.is_refusal_logged = false;
                true
            }
            Err(error) => {
                if !std::mem::replace(&mut state.is_refusal_logged, true) {
                    tracing::error!(thread = self.limits.name, "cannot start a thread, retrying: {error}");
                }
                false
            }
        }
    }

    fn work(self: &Arc<Self>, id: u64, wake: &Condvar) {
        CURRENT.set((Arc::as_ptr(self).addr(), id));
        let mut unfinished = None;
        while let Some((task, waits_for_disk)) = self.next(id, wake, unfinished.take()) {
            // The panic has been printed, and must not cost the other tasks their thread.
            if catch_unwind(AssertUnwindSafe(|| task.run())).unwrap_or(false) {
                unfinished = Some((task, waits_for_disk));
            }
        }
    }

    /// Waits for a task. `None` if the thread must end.
    fn next(
        self: &Arc<Self>,
        id: u64,
        wake: &Condvar,
        unfinished: Option<(Arc<dyn Task>, bool)>,
    ) -> Option<(Arc<dyn Task>, bool)> {
        let mut state = lock(&self.state);
        state.queue.extend(unfinished);
        let mut has_lingered = false;
        loop {
            if let Some((task, waits_for_disk)) = state.queue.pop_front() {
                let since = Instant::now();
                state.thread(id).activity =
                    if waits_for_disk { Activity::AtDisk { since } } else { Activity::Computing { since } };
                self.staff(state);
                return Some((task, waits_for_disk));
            }
            if has_lingered || state.is_stopped {
                state.threads.retain(|thread| thread.id != id);
                return None;
            }
            state.thread(id).activity = Activity::Idle;
            let (woken, wait) = wake.wait_timeout(state, LINGER).ignore_poison();
            (state, has_lingered) = (woken, wait.timed_out());
        }
    }
}

impl State {
    fn thread(&mut self, id: u64) -> &mut PoolThread {
        self.threads.iter_mut().find(|thread| thread.id == id).expect("a thread is listed until it ends")
    }

    fn has_capacity(&self, now: Instant, limits: &Limits) -> bool {
        let (mut busy, mut at_disk) = (0, 0);
        let is_for_disk = self.queue.front().is_some_and(|(_, waits_for_disk)| *waits_for_disk);
        for thread in &self.threads {
            match thread.activity {
                Activity::Computing { since } if now - since < limits.stall && !is_for_disk => busy += 1,
                Activity::Ending { since } if now - since < limits.stall => busy += 1,
                Activity::AtDisk { since } if now - since < DISK_STALL => at_disk += 1,
                _ => {}
            }
        }
        busy < limits.busy_max && at_disk < limits.at_disk_max
    }
}

impl Flush for Pool {
    fn flush(self: Arc<Self>) {
        self.staff(lock(&self.state));
    }
}

impl Alarm for Pool {
    fn ring(self: Arc<Self>) {
        let mut state = lock(&self.state);
        state.is_check_set = false;
        if std::mem::take(&mut state.has_waited) {
            self.set_check(&mut state);
        }
        self.staff(state);
    }
}
