//! Converts a worker's deadlines to those of the timers, without reading both clocks after every batch.

use std::time::{Duration, Instant};

use types::Time;

use crate::shared::Clock;

/// How long one pair of readings is used. The clocks part only while the machine is suspended, and a pair is old after that.
const LIFETIME: Duration = Duration::from_millis(100);

/// A pair that took longer to read was interrupted, and serves only one batch.
const READING_TIME_MAX: Duration = Duration::from_micros(50);

/// One moment on both clocks. `instant` is read second, so that no timer rings before its deadline.
pub(crate) struct Instants {
    mono: Time,
    instant: Instant,
    renew_at: Time,
}

impl Instants {
    pub(crate) fn read(clock: Clock) -> Instants {
        let mono = clock.mono();
        let instant = Instant::now();
        let is_exact = clock.mono().since(mono) <= READING_TIME_MAX;
        Instants { mono, instant, renew_at: if is_exact { mono + LIFETIME } else { mono } }
    }

    pub(crate) fn renew(&mut self, clock: Clock, now: Time) {
        if self.renew_at <= now {
            *self = Instants::read(clock);
        }
    }

    /// `None` if it overflows.
    pub(crate) fn of(&self, deadline: Time) -> Option<Instant> {
        self.instant.checked_add(deadline.since(self.mono))
    }
}
