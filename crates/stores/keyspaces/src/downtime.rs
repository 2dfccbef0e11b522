//! How long a member or a replica has been bad. One that keeps coming back for a moment is overdue in the end, too.

use std::time::Duration;

/// Earlier failures are forgotten once it has been good for the limit, within these bounds.
const PROBATION_MIN: Duration = Duration::from_secs(10);
const PROBATION_MAX: Duration = Duration::from_secs(60);

/// An earlier failure counts for at most this part of the limit, so a long maintenance and one restart do not add up to it.
const FAILURES_MIN: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Downtime {
    limit: Duration,
    earlier: Duration,
    bad_for: Duration,
    good_for: Duration,
}

impl Downtime {
    /// `limit` is `--replace-dead-after`; without one it is never overdue.
    pub(crate) fn new(limit: Option<Duration>) -> Downtime {
        let [earlier, bad_for, good_for] = [Duration::ZERO; 3];
        Downtime { limit: limit.unwrap_or(Duration::MAX), earlier, bad_for, good_for }
    }

    pub(crate) fn observe(&mut self, is_bad: bool, elapsed: Duration) {
        if is_bad {
            self.bad_for += elapsed;
            self.good_for = Duration::ZERO;
            return;
        }
        self.earlier += std::mem::take(&mut self.bad_for).min(self.limit / FAILURES_MIN);
        self.good_for += elapsed;
        if self.good_for >= self.limit.clamp(PROBATION_MIN, PROBATION_MAX) {
            self.earlier = Duration::ZERO;
        }
    }

    /// Whether it is bad now, and has been for too long.
    pub(crate) fn is_overdue(&self) -> bool {
        !self.bad_for.is_zero() && self.earlier + self.bad_for >= self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a limit of 20 s is reached, if it is bad and good by turns for so many seconds.
    fn overdue_at(turns: &[u32]) -> Option<usize> {
        let mut downtime = Downtime::new(Some(Duration::from_secs(20)));
        let turns = turns.iter().zip([true, false].into_iter().cycle());
        let mut seconds = turns.flat_map(|(seconds, is_bad)| std::iter::repeat_n(is_bad, *seconds as usize));
        let position = seconds.position(|is_bad| {
            downtime.observe(is_bad, Duration::from_secs(1));
            downtime.is_overdue()
        });
        position.map(|position| position + 1)
    }

    #[test]
    fn short_returns_do_not_start_the_time_again_and_a_long_one_does() {
        assert_eq!(overdue_at(&[60]), Some(20));
        assert_eq!(overdue_at(&[4, 5].repeat(9)), Some(40), "it flaps");
        assert_eq!(overdue_at(&[19, 1, 14]), None, "one restart after a long absence");
        assert_eq!(overdue_at(&[19, 20].repeat(9)), None);
    }
}
