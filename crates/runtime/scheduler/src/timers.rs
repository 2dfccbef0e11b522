//! One heap of deadlines, and the thread that rings them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, Weak};
use std::time::{Duration, Instant};

use types::sync::{IgnorePoison, lock};

use crate::round;

/// What a timer calls.
pub trait Alarm: Send + Sync {
    /// The time has come. It must not block, because all timers share one thread.
    fn ring(self: Arc<Self>);
}

/// Rings its alarm once each time it is set.
pub struct Timer {
    id: u64,
    alarm: Weak<dyn Alarm>,
    timers: Arc<Timers>,
}

pub(crate) struct Timers {
    state: Mutex<State>,
    changed: Condvar,
    /// Deadlines are aligned to ticks that are counted from here.
    started: Instant,
}

#[derive(Default)]
struct State {
    heap: BTreeMap<(Instant, u64), Weak<dyn Alarm>>,
    /// Each timer's place in the heap.
    set_to: BTreeMap<u64, Instant>,
    next_id: u64,
    is_asleep: bool,
    is_stopped: bool,
}

/// A deadline that is at least [`TICKS_MIN`] ticks away is rounded up to a tick. The heartbeats of many groups then leave together.
const TICK: Duration = Duration::from_millis(8);
const TICKS_MIN: u32 = 8;

/// Alarms in one round. What the first one sends waits for the last.
const ROUND_ALARMS_MAX: usize = 64;

impl Timer {
    /// Rings at `at`, or up to an eighth of the wait later. This replaces the time that was set before.
    pub fn set(&self, at: Instant) {
        let at = self.timers.aligned(at, Instant::now());
        let mut state = lock(&self.timers.state);
        let is_first = state.heap.first_key_value().is_none_or(|((first, _), _)| at < *first);
        state.remove(self.id);
        state.set_to.insert(self.id, at);
        state.heap.insert((at, self.id), self.alarm.clone());
        let must_wake = is_first && std::mem::take(&mut state.is_asleep);
        drop(state);
        if must_wake {
            self.timers.changed.notify_one();
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        lock(&self.timers.state).remove(self.id);
    }
}

impl Timers {
    pub(crate) fn start() -> io::Result<Arc<Timers>> {
        let timers =
            Arc::new(Timers { state: Mutex::default(), changed: Condvar::new(), started: Instant::now() });
        let own = timers.clone();
        std::thread::Builder::new().name("timers".into()).spawn(move || own.run())?;
        Ok(timers)
    }

    pub(crate) fn timer(self: &Arc<Self>, alarm: Weak<dyn Alarm>) -> Timer {
        let mut state = lock(&self.state);
        state.next_id += 1;
        Timer { id: state.next_id, alarm, timers: self.clone() }
    }

    pub(crate) fn stop(&self) {
        lock(&self.state).is_stopped = true;
        self.changed.notify_one();
    }

    pub(crate) fn aligned(&self, at: Instant, now: Instant) -> Instant {
        if at.saturating_duration_since(now) < TICK * TICKS_MIN {
            return at;
        }
        let (since, tick) = (at.saturating_duration_since(self.started).as_nanos(), TICK.as_nanos());
        at.checked_add(Duration::from_nanos((since.next_multiple_of(tick) - since) as u64)).unwrap_or(at)
    }

    fn run(&self) {
        let mut due = Vec::new();
        while self.take_due(&mut due) {
            round(|| due.drain(..).filter_map(|alarm| alarm.upgrade()).for_each(Alarm::ring));
        }
    }

    /// Waits until alarms are due. Returns `false` once the timers are stopped.
    fn take_due(&self, due: &mut Vec<Weak<dyn Alarm>>) -> bool {
        let mut state = lock(&self.state);
        while !state.is_stopped {
            let now = Instant::now();
            while due.len() < ROUND_ALARMS_MAX
                && let Some(first) = state.heap.first_entry().filter(|first| first.key().0 <= now)
            {
                let ((_, id), alarm) = first.remove_entry();
                state.set_to.remove(&id);
                due.push(alarm);
            }
            if !due.is_empty() {
                return true;
            }
            state.is_asleep = true;
            state = match state.heap.first_key_value().map(|((first, _), _)| *first - now) {
                Some(left) => self.changed.wait_timeout(state, left).ignore_poison().0,
                None => self.changed.wait(state).ignore_poison(),
            };
            state.is_asleep = false;
        }
        false
    }
}

impl State {
    fn remove(&mut self, id: u64) {
        if let Some(at) = self.set_to.remove(&id) {
            self.heap.remove(&(at, id));
        }
    }
}
