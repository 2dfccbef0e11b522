//! When to count the allocator's pages. It reads no clock.
//!
//! Fragmentation shows as overhead: resident memory besides the keyspaces. That has other causes too, so only a census can tell.

use std::time::{Duration, Instant};

use super::pass::Report;

/// A census is due once the overhead has grown by this much, or by one part in [`GROWTH_SHARE`] of the keyspaces if that is more.
const GROWTH_BYTES: u64 = 8 << 20;
const GROWTH_SHARE: u64 = 16;

/// A pass is followed by this much rest for each of its steps, so that passes take a few percent of a core. Not while memory is short.
const REST_PER_STEP: Duration = Duration::from_millis(10);

/// A pass that has moved values is checked by another. The wait doubles each time, since some pages cannot be won back.
const CHECK_AFTER_MIN: Duration = Duration::from_secs(1);
const CHECK_AFTER_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(super) struct Schedule {
    /// The lowest since the last pass.
    overhead_bytes_min: u64,
    rests_until: Instant,
    check_at: Option<Instant>,
    check_after: Duration,
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Schedule {
        Schedule { overhead_bytes_min: 0, rests_until: now, check_at: None, check_after: CHECK_AFTER_MIN }
    }

    /// Takes in a measurement, and returns whether a pass begins.
    pub(super) fn begin_if_due(
        &mut self,
        now: Instant,
        overhead_bytes: u64,
        keyspace_bytes: u64,
        is_urgent: bool,
    ) -> bool {
        self.overhead_bytes_min = self.overhead_bytes_min.min(overhead_bytes);
        if now < self.rests_until && !is_urgent {
            return false;
        }
        if overhead_bytes - self.overhead_bytes_min >= GROWTH_BYTES.max(keyspace_bytes / GROWTH_SHARE) {
            self.check_after = CHECK_AFTER_MIN;
            return true;
        }
        self.check_at.is_some_and(|due| due <= now)
    }

    pub(super) fn end(&mut self, now: Instant, overhead_bytes: u64, report: Report) {
        self.overhead_bytes_min = overhead_bytes;
        self.rests_until = now + REST_PER_STEP * report.steps;
        self.check_at = (report.moved > 0 || report.is_partial).then(|| now + self.check_after);
        self.check_after = CHECK_AFTER_MAX.min(2 * self.check_after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRUITLESS: Report = Report { fragmented_bytes: 0, moved: 0, steps: 10, is_partial: false };

    /// The seconds at which passes begin, given the overhead in MiB at each second, with 160 MiB of keyspaces.
    fn passes(overhead: impl Fn(u64) -> u64, report: Report, is_urgent: bool) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = Schedule::new(start);
        let is_due = |second: &u64| {
            let (now, overhead) = (start + Duration::from_secs(*second), overhead(*second) << 20);
            let is_due = schedule.begin_if_due(now, overhead, 160 << 20, is_urgent);
            if is_due {
                schedule.end(now, overhead, report);
            }
            is_due
        };
        (0..40).filter(is_due).collect()
    }

    #[test]
    fn only_growing_overhead_starts_a_pass() {
        assert_eq!(passes(|_| 50, FRUITLESS, false), [0]);
        assert_eq!(passes(|second| second, FRUITLESS, false), [10, 20, 30]);
        assert_eq!(passes(|second| if (5..8).contains(&second) { 20 } else { 50 }, FRUITLESS, false), [0, 8]);
    }

    #[test]
    fn moves_that_do_not_help_become_rare() {
        let step_up = |second| if second < 1 { 0 } else { 50 };
        assert_eq!(passes(step_up, Report { moved: 100, ..FRUITLESS }, false), [1, 2, 4, 8, 16, 32]);
    }

    #[test]
    fn a_long_pass_is_followed_by_a_long_rest_unless_memory_is_short() {
        let long = Report { steps: 1_500, ..FRUITLESS };
        assert_eq!(passes(|second| 10 * second, long, false), [1, 16, 31]);
        assert_eq!(passes(|second| 10 * second, long, true).len(), 39);
    }
}
