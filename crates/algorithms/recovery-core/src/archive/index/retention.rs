//! Gives up the oldest moments of a timeline.
//!
//! **Invariant** (`RetentionKeepsTheWindow`): the window keeps the retention's worth of time in which cuts were taken. Time in a gap of
//! all keyspaces does not count, so neither a clock that jumps ahead nor a long outage costs a moment. A pause of some seconds counts.

use types::assert_invariant;

use super::Index;
use crate::archive::recorder::PAUSE;

impl Index {
    /// The latest time that is `retention_ms` of recorded time before the end.
    pub(in crate::archive) fn horizon_ms(&self, retention_ms: i64) -> i64 {
        let (mut time_ms, mut left_ms) = (self.end_ms, retention_ms);
        for (gap, to_ms) in self.total_gaps().filter(|(gap, _)| gap.reason != PAUSE).rev() {
            if time_ms - to_ms >= left_ms {
                break;
            }
            left_ms -= time_ms - to_ms;
            time_ms = gap.from_ms;
        }
        time_ms.saturating_sub(left_ms)
    }

    /// Moves the window's start to the last mark at or before `horizon_ms`, and forgets what only earlier moments need. It keeps the
    /// segments from `kept_segment` on. Returns whether the start has moved.
    pub(in crate::archive) fn expire(&mut self, horizon_ms: i64, kept_segment: u64) -> bool {
        let Some(position @ 1..) = self.marks.iter().rposition(|mark| mark.time_ms <= horizon_ms) else {
            return false;
        };
        self.marks.drain(..position);
        let start_ms = self.marks[0].time_ms;
        let mut first_segment = self.marks[0].segment.min(kept_segment);
        let is_in_window = |ended_ms: Option<i64>| ended_ms.is_none_or(|ended_ms| ended_ms > start_ms);
        self.streams.retain(|_, stream| is_in_window(stream.ended_ms));
        for stream in self.streams.values_mut() {
            let needed = stream
                .bases
                .iter()
                .rposition(|base| base.ready_ms.is_some_and(|ready_ms| ready_ms <= start_ms));
            stream.bases.drain(..needed.unwrap_or(0));
            first_segment = stream.bases.iter().map(|base| base.segment).fold(first_segment, u64::min);
        }
        assert_invariant!(
            first_segment >= self.first_segment,
            RetentionKeepsTheWindow,
            "segment {first_segment} is needed, and those below {} were given up",
            self.first_segment
        );
        self.copied.retain(|_, copied| is_in_window(copied.ended_ms));
        for copied in self.copied.values_mut() {
            let needed = copied.copies.iter().rposition(|copy| copy.time_ms <= start_ms);
            copied.copies.drain(..needed.unwrap_or(0));
        }
        self.gaps.retain(|gap| is_in_window(gap.to_ms));
        self.events.retain(|located| located.before_ms >= start_ms);
        self.eras.drain(..self.eras.iter().rposition(|era| era.from_ms <= start_ms).unwrap_or(0));
        self.runs.drain(..self.runs.iter().rposition(|run| run.first <= first_segment).unwrap_or(0));
        self.merged.retain(|merged| merged.piece.last >= first_segment);
        self.forget_unmerged(first_segment);
        self.start_ms = Some(start_ms);
        self.first_segment = first_segment;
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::archive::testing::Recording;

    #[test]
    fn retention_keeps_the_base_and_the_segments_of_the_first_moment() {
        let mut recording = Recording::with_retention(6400);
        for slot in 1..=30 {
            recording.write_at(slot * 1000);
            if slot % 10 == 0 {
                recording.store_base();
            }
        }
        let index = recording.index();
        assert_eq!(index.start_ms, Some(23_000));
        assert_eq!(index.streams[&0].bases.iter().map(|base| base.slot).collect::<Vec<_>>(), [20, 30]);
        assert_eq!(index.first_segment, 20, "segment 20 has slot 21");
    }

    #[test]
    fn a_clock_that_jumps_ahead_costs_no_moment() {
        // The second step is shorter than an outage would have to be, and only the monotonic clock reveals it.
        for step_ms in [7_200_000, 20_000] {
            let mut recording = Recording::with_retention(6400);
            for second in 1..=6 {
                recording.write_at(second * 1000 + if second > 3 { step_ms } else { 0 });
            }
            assert_eq!(recording.index().start_ms, Some(1000));
            (7..=12).for_each(|second| _ = recording.write_at(second * 1000 + step_ms));
            assert_eq!(recording.index().start_ms, Some(5000 + step_ms));
        }
    }
}
