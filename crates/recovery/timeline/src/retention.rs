//! Gives up the oldest moments of a timeline (`RetentionKeepsTheWindow`).

use crate::index::Index;

impl Index {
    /// Moves the window's start to the last mark at or before `horizon_ms`, and forgets what only earlier moments need.
    /// Returns whether it has moved.
    pub(crate) fn expire(&mut self, horizon_ms: i64) -> bool {
        let Some(position) =
            self.marks.iter().rposition(|mark| mark.time_ms <= horizon_ms).filter(|at| *at > 0)
        else {
            return false;
        };
        self.marks.drain(..position);
        let (start_ms, mut first_segment) = (self.marks[0].time_ms, self.marks[0].segment);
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
        self.copied.retain(|_, copied| is_in_window(copied.ended_ms));
        for copied in self.copied.values_mut() {
            let needed = copied.copies.iter().rposition(|copy| copy.time_ms <= start_ms);
            copied.copies.drain(..needed.unwrap_or(0));
        }
        self.gaps.retain(|gap| is_in_window(gap.to_ms));
        self.events.retain(|located| located.before_ms >= start_ms);
        let needed = self.runs.iter().rposition(|run| run.first <= first_segment);
        self.runs.drain(..needed.unwrap_or(0));
        (self.start_ms, self.first_segment) = (Some(start_ms), first_segment);
        true
    }
}
