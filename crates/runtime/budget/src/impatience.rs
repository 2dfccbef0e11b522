//! Tells a queue whose clients wait for their replies from one whose clients give up.
//!
//! A long queue alone is no overload: a bulk load keeps one for as long as it runs, and must only be slowed. But once clients leave before
//! their turn, serving the oldest first means serving those who are about to leave. The queue must then *shed* its old requests.

use std::ops::Add;
use std::time::Duration;

/// One client that leaves outweighs this many that are served.
const DEPARTURE_WEIGHT: u32 = 4;

/// Refused clients do not leave, so the evidence must be gathered anew after this time.
const SHED_FOR: Duration = Duration::from_secs(5);

sim_hooks::knob! {
    /// A few impatient probes beside a bulk load are no reason to refuse it.
    const DEPARTURES_MIN: u32 = 8, simulated: 1..=2;
}

/// Whether one queue sheds. `T` is a point in time.
#[derive(Debug)]
pub struct Impatience<T> {
    score: u32,
    sheds_until: Option<T>,
}

impl<T> Default for Impatience<T> {
    fn default() -> Impatience<T> {
        Impatience { score: 0, sheds_until: None }
    }
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Impatience<T> {
    /// A client has waited for its turn.
    pub fn served(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// A client has left before its turn.
    pub fn departed(&mut self, now: T) {
        if self.sheds(now) {
            return;
        }
        self.score += DEPARTURE_WEIGHT;
        if self.score >= DEPARTURE_WEIGHT * DEPARTURES_MIN.get() {
            *self = Impatience { score: 0, sheds_until: Some(now + SHED_FOR) };
        }
    }

    /// Whether requests that cannot be served soon should be refused.
    pub fn sheds(&self, now: T) -> bool {
        self.sheds_until.is_some_and(|until| now < until)
    }
}
