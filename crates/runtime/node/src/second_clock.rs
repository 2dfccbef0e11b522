//! Notices by the system's wall clock that the monotonic clock has stood still, so that no read relies on a lease from before.
//!
//! A hypervisor can pause a virtual machine together with its monotonic clock, and then set its wall clock forward when it resumes.
//! The difference between the two clocks changes only by such steps, because NTP slews both alike. Any step forward counts as a pause:
//! that costs one round of heartbeats. A pause after which the wall clock is not set cannot be noticed here.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use sim_hooks::planted;

/// A smaller step is within the margin by which a lease is shorter than its promises: 4 % of an election timeout.
const STEP_MIN_US: i64 = 2000;

/// The wall clock minus the monotonic clock, in microseconds, as a replica's core last accepted it.
#[derive(Debug, Default)]
pub(crate) struct SecondClock(AtomicI64);

impl SecondClock {
    /// Whether the wall clock has been set forward since the core last looked. The caller has read `since_boot` before.
    #[inline]
    pub(crate) fn has_stepped(&self, since_boot: Duration) -> bool {
        self.is_step(timing::unix_now(), since_boot)
    }

    /// Accepts the clocks as they are. After a step forward it first calls `end_lease`, so that no reader sees the new difference
    /// together with the old lease. Only the core may call it.
    #[inline]
    pub(crate) fn follow(&self, since_boot: Duration, end_lease: impl FnOnce()) {
        let wall = timing::unix_now();
        if self.is_step(wall, since_boot) {
            end_lease();
        } else if difference_us(wall, since_boot) >= self.0.load(Ordering::Relaxed) {
            // Small steps must add up, so the least difference is kept.
            return;
        }
        self.0.store(difference_us(wall, since_boot), Ordering::SeqCst);
    }

    #[inline]
    fn is_step(&self, wall: Duration, since_boot: Duration) -> bool {
        planted!(LeaseTrustsOneClock => return false);
        let limit = self.0.load(Ordering::SeqCst).saturating_add(STEP_MIN_US);
        // The thread may have been preempted since it read `since_boot`. A reading from after `wall` rules that out.
        difference_us(wall, since_boot) > limit && difference_us(wall, os::since_boot()) > limit
    }
}

#[inline]
fn difference_us(wall: Duration, since_boot: Duration) -> i64 {
    wall.as_micros() as i64 - since_boot.as_micros() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    fn a_step_of_the_wall_clock_ends_a_lease_once_and_a_late_reading_never() {
        let clock = SecondClock::default();
        let ends_lease = |since_boot| {
            let mut has_ended = false;
            clock.follow(since_boot, || has_ended = true);
            has_ended
        };
        ends_lease(os::since_boot());
        let long_ago = os::since_boot();
        std::thread::sleep(Duration::from_secs(1));
        assert!(!clock.has_stepped(long_ago) && !ends_lease(long_ago));

        // As if the wall clock had gained a second.
        clock.0.fetch_sub(1_000_000, Ordering::SeqCst);
        assert!(clock.has_stepped(os::since_boot()));
        assert_eq!([ends_lease(os::since_boot()), ends_lease(os::since_boot())], [true, false]);
        assert!(!clock.has_stepped(os::since_boot()));
    }
}
