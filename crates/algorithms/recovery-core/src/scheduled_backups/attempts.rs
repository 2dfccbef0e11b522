//! Says when a member may try the next backup.
//!
//! Most failures pass within seconds, as an election or a restart of the store does, so the first delays are short. A failure that
//! lasts may cost a whole copy each time, so the delays double.

use std::time::Duration;

use types::Time;

use super::Due;

/// How often in an interval a member lists the destination at least, and tries a backup that keeps failing.
pub const ATTEMPTS_PER_INTERVAL: u32 = 4;
const FIRST_DELAY: Duration = Duration::from_secs(2);

/// One member's attempts since the cluster last had a recent, complete backup.
#[derive(Clone, Debug)]
pub struct Attempts {
    interval: Duration,
    /// The last one after a failure; zero if there was none.
    delay: Duration,
    scheduled_at: Time,
    retry_at: Time,
}

impl Attempts {
    /// For a backup every `interval`.
    pub fn new(interval: Duration) -> Attempts {
        Attempts { interval, delay: Duration::ZERO, scheduled_at: Time(0), retry_at: Time(0) }
    }

    /// Whether a backup that is `due` may begin.
    pub fn allows(&self, now: Time, due: &Due) -> bool {
        match due {
            Due::Scheduled => now >= self.scheduled_at,
            Due::Retry { .. } => now >= self.retry_at,
        }
    }

    /// A backup is stored, with or without gaps. Should listings not show it, the next one still waits.
    pub fn record_stored(&mut self, now: Time) {
        self.scheduled_at = now + self.interval / ATTEMPTS_PER_INTERVAL;
    }

    /// Nothing is stored. A retry has a partial backup to fall back on, so it may wait for longer, and it delays no scheduled one.
    pub fn record_failure(&mut self, now: Time, due: &Due) {
        self.delay = self.delay.saturating_mul(2).max(FIRST_DELAY).min(self.interval);
        match due {
            Due::Scheduled => self.scheduled_at = now + self.delay.min(self.interval / ATTEMPTS_PER_INTERVAL),
            Due::Retry { .. } => self.retry_at = now + self.delay,
        }
    }

    /// Forgets all attempts: a member has succeeded, or the cluster has forked.
    pub fn reset(&mut self) {
        *self = Attempts::new(self.interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_failure_is_retried_within_seconds_and_a_lasting_one_ever_less_often() {
        let seconds = failing_attempts(&Due::Scheduled, 3600);
        assert_eq!(seconds, [0, 2, 6, 14, 30, 62, 126, 254, 510, 1022, 1922, 2822]);
    }

    #[test]
    fn a_retry_that_stays_partial_ends_up_once_in_an_interval() {
        let seconds = failing_attempts(&retry(), 4 * 3600);
        assert_eq!(seconds[10..], [2046, 4094, 7694, 11294]);
    }

    #[test]
    fn a_partial_backup_holds_up_no_retry_and_a_failed_retry_no_scheduled_backup() {
        let mut attempts = Attempts::new(HOUR);
        attempts.record_stored(Time(0));
        assert!(attempts.allows(Time(0), &retry()) && !attempts.allows(Time(0), &Due::Scheduled));

        attempts.reset();
        attempts.record_failure(Time(0), &retry());
        assert!(!attempts.allows(Time(0), &retry()) && attempts.allows(Time(0), &Due::Scheduled));
    }

    fn retry() -> Due {
        Due::Retry { partial: "name".to_owned() }
    }

    /// The seconds at which a member tries, if it asks once a second and always fails.
    fn failing_attempts(due: &Due, duration_seconds: u64) -> Vec<u64> {
        let (mut attempts, mut seconds) = (Attempts::new(HOUR), Vec::new());
        for second in 0..duration_seconds {
            let now = Time(0) + Duration::from_secs(second);
            if attempts.allows(now, due) {
                attempts.record_failure(now, due);
                seconds.push(second);
            }
        }
        seconds
    }
}
