//! Whether several groups are busy at once. A lone busy group gains nothing from the journal, and would write its records twice.

use std::time::{Duration, Instant};

/// Writes of two groups that are further apart could not have shared a sync.
const GAP_MAX: Duration = Duration::from_millis(20);

/// After a pause of this length the past says nothing.
const PAUSE: Duration = Duration::from_secs(1);

/// A change of writer adds 2 to the score and any other write takes 1, so it rises while over a third of the writes are changes.
const SCORE_ON: u32 = 16;
const SCORE_MAX: u32 = 64;

#[derive(Debug, Default)]
pub(crate) struct Contention {
    last: Option<(u64, Instant)>,
    score: u32,
    /// From [`SCORE_ON`] until the score is 0 again.
    is_contended: bool,
}

impl Contention {
    /// Counts a write of `stream`, and returns whether syncs should be shared.
    pub(crate) fn note(&mut self, stream: u64, clock: impl FnOnce() -> Instant) -> bool {
        if self.score == 0 && self.last.is_some_and(|(last, _)| last == stream) {
            // The time of the last write grows old, so the next change of writer may go uncounted.
            return false;
        }
        let now = clock();
        self.score = match self.last.replace((stream, now)) {
            Some((_, at)) if now - at > PAUSE => 0,
            Some((other, at)) if other != stream && now - at <= GAP_MAX => (self.score + 2).min(SCORE_MAX),
            _ => self.score.saturating_sub(1),
        };
        self.is_contended = self.score >= SCORE_ON || (self.is_contended && self.score > 0);
        self.is_contended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_contended(gap: Duration, stream_of: impl Fn(u32) -> u64) -> bool {
        let (mut contention, start) = (Contention::default(), Instant::now());
        (0..1000)
            .map(|write| contention.note(stream_of(write), || start + gap * write))
            .fold(false, |_, last| last)
    }

    #[test]
    fn a_lone_group_reads_no_clock_and_still_notices_company() {
        let mut contention = Contention::default();
        contention.note(1, Instant::now);
        assert!(!contention.note(1, || panic!("it is alone")));
        assert!(is_contended(Duration::from_millis(2), |write| u64::from(write > 900 && write % 3 == 0)));
    }

    #[test]
    fn only_groups_that_are_busy_together_share_their_syncs() {
        let busy = Duration::from_micros(300);
        assert!(is_contended(busy, |write| u64::from(write % 2)));
        assert!(is_contended(busy, u64::from));
        assert!(!is_contended(busy, |write| u64::from(write % 10 == 0)), "one busy group, and a quiet one");
        assert!(!is_contended(busy, |write| u64::from(write.min(900))), "the others have stopped");
        assert!(!is_contended(GAP_MAX * 2, u64::from), "all are quiet");
    }
}
