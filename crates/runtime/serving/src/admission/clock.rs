//! The time of a pure queue.

use tokio::time::Instant;
use types::Time;

/// Counts from its creation.
#[derive(Debug)]
pub(super) struct Clock(Instant);

impl Default for Clock {
    fn default() -> Clock {
        Clock(Instant::now())
    }
}

impl Clock {
    pub(super) fn now(&self) -> Time {
        Time(0) + self.0.elapsed()
    }
}
