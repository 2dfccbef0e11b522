//! The leader's timer, which proposes a tick when a key has expired, keys are left to evict, or a front-end is overdue.

use std::time::Duration;

use state_machine::{Fatal, LeaderTimers, StateMachine};
use types::{Now, Time};

use crate::long_script::{HoldStatus, SCRIPT_LEASE_MS};
use crate::machine::Machine;
use crate::request::{Event, Request};

/// The least time between two ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(20);

/// The same while expiry or eviction has a backlog. It leaves most of the time to other entries and to reads.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(3);

/// The longest time between two looks at the state, which bounds how late a new expiry time is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Before a tick whose effect was not seen is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// See the [`LeaderTimers`] trait.
#[derive(Debug, Default)]
pub struct Timers {
    deadline: Option<Time>,
    is_ticking: bool,
    /// The hold as last seen, and until when no tick ends it: one that was slow to apply has had no chance of a renewal.
    spared: Option<(HoldStatus, Time)>,
}

impl LeaderTimers<Machine> for Timers {
    fn lead(&mut self, now: Now, _: &Machine) -> Result<(), Fatal> {
        // Other members get time to reach the new leader before they are judged unresponsive.
        *self = Timers { deadline: Some(now.mono + POLL_INTERVAL), ..Timers::default() };
        Ok(())
    }

    fn follow(&mut self) {
        self.deadline = None;
    }

    fn observe(&mut self, now: Now, machine: &Machine, _: &Vec<Event>) {
        if std::mem::take(&mut self.is_ticking) {
            self.deadline = Some(
                now.mono
                    + if machine.reader().lock().has_backlog() { BACKLOG_INTERVAL } else { TICK_INTERVAL },
            );
        } else {
            self.deadline.get_or_insert(now.mono + POLL_INTERVAL);
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn fire(&mut self, now: Now, machine: &Machine) -> Option<Request> {
        let due_ms = machine.reader().lock().next_tick_ms();
        let hold = machine.reader().lock().hold();
        if hold != self.spared.map(|(hold, _)| hold) {
            self.spared = hold.map(|hold| (hold, now.mono + Duration::from_millis(SCRIPT_LEASE_MS as u64)));
        }
        self.is_ticking = self.spared.is_none_or(|(_, until)| until <= now.mono)
            && due_ms.is_some_and(|due_ms| due_ms < now.wall.0);
        self.deadline =
            due_ms.map(|_| now.mono + if self.is_ticking { RETRY_INTERVAL } else { POLL_INTERVAL });
        self.is_ticking.then_some(Request::Tick)
    }
}
