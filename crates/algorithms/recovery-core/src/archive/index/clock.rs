//! Relates the timeline's time, which orders its cuts, to the wall clock, by which people name them.
//!
//! ```text
//!   wall clock   10 11 12 │ 7212 7213 │   15   16      two hours ahead, and then set back
//!   timeline     10 11 12 │ 7212 7213 │ 7214 7215      the step forward is a gap; the step back begins an era
//! ```
//!
//! **Invariant** (`TimeOnlyRises`): each cut has a later timeline time than the one before it, whatever the wall clock does.

use serde::{Deserialize, Serialize};

use super::{Gap, Index};

/// Members' clocks differ by less than this, so a smaller step back begins no era.
pub(in crate::archive) const TOLERANCE_MS: i64 = 2000;

/// A stretch of the timeline in which the wall clock has one offset. Before the first era the offset is 0.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Era {
    /// The time of its first cut.
    pub from_ms: i64,
    /// The wall clock minus the timeline's time.
    pub offset_ms: i64,
    /// The end of the era before it.
    pub previous_end_ms: i64,
}

/// A time of the timeline, with the wall clock's offset from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The timeline's time.
    pub time_ms: i64,
    /// As [`Era::offset_ms`].
    pub offset_ms: i64,
}

/// A moment as people name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// The wall clock, in milliseconds since 1970.
    pub wall_ms: i64,
    /// If the clock has shown that time more than once, which time is meant. The first is 1.
    pub occurrence: Option<usize>,
}

/// One place in the window that a wall-clock time can stand for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The timeline's time.
    pub time_ms: i64,
    /// The gap in all keyspaces that it falls into.
    pub gap: Option<Gap>,
}

impl Label {
    /// A time without an occurrence.
    pub fn at(wall_ms: i64) -> Label {
        Label { wall_ms, occurrence: None }
    }
}

impl Index {
    /// The stamp that a cut gets if it is the next one, and was taken at `wall_ms`.
    pub fn stamp(&self, wall_ms: i64) -> Stamp {
        let next_ms = self.end_ms + 1;
        let offset_ms = self.offset_at(self.end_ms);
        if wall_ms >= next_ms {
            Stamp { time_ms: wall_ms, offset_ms: 0 }
        } else if wall_ms - offset_ms > next_ms - TOLERANCE_MS {
            Stamp { time_ms: next_ms.max(wall_ms - offset_ms), offset_ms }
        } else {
            Stamp { time_ms: next_ms, offset_ms: wall_ms - next_ms }
        }
    }

    /// What the wall clock showed at a time of the timeline.
    pub fn wall_ms(&self, time_ms: i64) -> i64 {
        time_ms.saturating_add(self.offset_at(time_ms))
    }

    /// The label that stands for a cut at `time_ms`, and for no other.
    pub fn label(&self, time_ms: i64) -> Label {
        let wall_ms = self.wall_ms(time_ms);
        let readings = self.readings(wall_ms);
        let position = readings.iter().position(|reading| reading.time_ms == time_ms);
        Label { wall_ms, occurrence: position.filter(|_| readings.len() > 1).map(|position| position + 1) }
    }

    /// The times at which the wall clock showed `wall_ms` while cuts were taken, ascending. If there is none, a gap that it falls into.
    pub fn readings(&self, wall_ms: i64) -> Vec<Reading> {
        let Some(start_ms) = self.start_ms else { return Vec::new() };
        let first = Era { from_ms: start_ms, offset_ms: 0, previous_end_ms: start_ms };
        let ends = self.eras.iter().map(|era| era.previous_end_ms).chain([self.end_ms]);
        let times = [&first].into_iter().chain(&self.eras).zip(ends).filter_map(|(era, end_ms)| {
            let time_ms = wall_ms.saturating_sub(era.offset_ms);
            (era.from_ms.max(start_ms)..=end_ms).contains(&time_ms).then_some(time_ms)
        });
        let is_outside_gaps = |time_ms: &i64| {
            self.total_gaps().all(|(gap, to_ms)| *time_ms <= gap.from_ms || to_ms <= *time_ms)
        };
        let exact: Vec<_> =
            times.filter(is_outside_gaps).map(|time_ms| Reading { time_ms, gap: None }).collect();
        if !exact.is_empty() {
            return exact;
        }
        let around = self.total_gaps().rfind(|(gap, to_ms)| {
            gap.from_ms >= start_ms && self.wall_ms(gap.from_ms) < wall_ms && wall_ms < self.wall_ms(*to_ms)
        });
        Vec::from_iter(around.map(|(gap, _)| Reading { time_ms: gap.from_ms, gap: Some(gap.clone()) }))
    }

    /// The gaps in all keyspaces, each with its end.
    pub(super) fn total_gaps(&self) -> impl DoubleEndedIterator<Item = (&Gap, i64)> {
        self.gaps.iter().filter(|gap| gap.keyspace.is_none()).filter_map(|gap| Some((gap, gap.to_ms?)))
    }

    pub(in crate::archive) fn offset_at(&self, time_ms: i64) -> i64 {
        self.eras.iter().rfind(|era| era.from_ms <= time_ms).map_or(0, |era| era.offset_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::testing::Recording;

    const HOURS: i64 = 7_200_000;

    /// The timeline's times of cuts that are taken a second apart, at these wall-clock times.
    fn record(walls: &[i64]) -> (Index, Vec<i64>) {
        let mut recording = Recording::new();
        let times = walls.iter().map(|wall_ms| recording.write_at(*wall_ms)).collect();
        (recording.index(), times)
    }

    fn times_of(index: &Index, wall_ms: i64) -> Vec<(i64, bool)> {
        index.readings(wall_ms).iter().map(|reading| (reading.time_ms, reading.gap.is_some())).collect()
    }

    #[test]
    fn a_small_step_back_begins_no_era() {
        let (index, times) = record(&[10_000, 11_000, 10_700, 11_700]);
        assert_eq!(times, [10_000, 11_000, 11_001, 11_700]);
        assert!(index.eras.is_empty());
    }

    #[test]
    fn moments_keep_their_labels_after_a_clock_was_ahead() {
        let (index, times) = record(&[10_000, 11_000, HOURS + 12_000, 13_000, 14_000]);
        assert_eq!(times[3..], [HOURS + 12_001, HOURS + 13_001]);
        assert_eq!(index.wall_ms(index.end_ms), 14_000);
        for (wall_ms, expected) in [
            (9_999, vec![]),
            (10_500, vec![(10_500, false)]),
            (12_000, vec![(11_000, true)]),
            (13_500, vec![(HOURS + 12_501, false)]),
            (HOURS + 12_000, vec![(HOURS + 12_000, false)]),
            (HOURS + 12_001, vec![]),
        ] {
            assert_eq!(times_of(&index, wall_ms), expected, "{wall_ms}");
        }
    }

    #[test]
    fn a_time_that_the_clock_has_shown_twice_has_two_labels() {
        let (index, times) = record(&[10_000, 11_000, 12_000, 13_000, 14_000, 11_000, 12_000]);
        assert_eq!(times_of(&index, 11_500), [(11_500, false), (14_501, false)]);
        let occurrences: Vec<_> = times.iter().map(|time_ms| index.label(*time_ms).occurrence).collect();
        assert_eq!(occurrences, [None, Some(1), Some(1), None, None, Some(2), Some(2)]);
    }

    #[test]
    fn the_offset_ends_when_a_clock_that_was_behind_is_corrected() {
        let (index, times) = record(&[HOURS, 1_000, 2_000, HOURS + 3_000]);
        assert_eq!(times, [HOURS, HOURS + 1, HOURS + 1_001, HOURS + 3_000]);
        assert_eq!(index.offset_at(index.end_ms), 0);
        assert_eq!(times_of(&index, HOURS + 2_000), [(HOURS + 1_001, true)]);
    }
}
