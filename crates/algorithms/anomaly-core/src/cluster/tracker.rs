//! Decides whether one series of a server deviates: by enough, and for long enough, to be worth an operator's time.
//!
//! ```text
//!   sample ─▶ median of five ─┬─ near the band ──▶ learnt by the Detector
//!                             └─ far outside ────▶ counted; not learnt, so that the next incident is found too
//! ```

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use types::ColdSort;

use crate::detector::Detector;
use crate::event::Band;
use crate::metric::{Metric, Sensitivity};

/// Samples of which the median is taken. It hides spikes of two samples.
const MEDIAN_SAMPLES: usize = 5;
/// Samples that are kept for a chart.
const HISTORY_SAMPLES: usize = 60;
/// A deviation that lasts for this many samples is learnt as the new normal.
const NEW_NORMAL_SAMPLES: u32 = 600;
/// The weighted excess of an abnormal sample. It is less than that of an alarm, since the effect must also be large and last.
const EXCESS_MIN: f64 = 0.25;
/// The share of its distance from the mean that an extreme loses with each sample.
const FADE: f64 = 1e-4;
/// A series without a sample for this long has no reading.
const STALE_MS: u64 = 30_000;

/// The state of one series, for comparison with the other members'.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) metric: Metric,
    pub(crate) route: Option<String>,
    /// The median of the latest samples.
    pub(crate) value: f64,
    pub(crate) expected: Option<Band>,
    /// Since when it has been far outside `expected`.
    pub(crate) deviates_since_ms: Option<u64>,
    /// Since when it has been high enough that it matters if the peers' is much lower.
    pub(crate) is_high_since_ms: Option<u64>,
    /// Empty unless one of the two is set.
    pub(crate) history: Vec<(u64, f32)>,
}

#[derive(Debug)]
pub(crate) struct Tracker {
    metric: Metric,
    detector: Detector,
    learnt: u32,
    history: VecDeque<(u64, f32)>,
    value: Option<f64>,
    deviation: Streak,
    high: Streak,
}

/// Counts up while a condition holds and down while it does not, so that a condition that mostly holds is confirmed too.
#[derive(Debug, Default)]
struct Streak {
    level: u32,
    /// Samples for which the condition has held since the level was zero.
    length: u32,
    since_ms: u64,
    holds: bool,
}

impl Tracker {
    pub(crate) fn new(metric: Metric) -> Tracker {
        Tracker {
            metric,
            detector: Detector::default(),
            learnt: 0,
            history: VecDeque::with_capacity(HISTORY_SAMPLES),
            value: None,
            deviation: Streak::default(),
            high: Streak::default(),
        }
    }

    /// With `is_change_expected`, a new level is learnt at once instead of reported.
    pub(crate) fn observe(&mut self, now_ms: u64, sample: f64, is_change_expected: bool) {
        if self.history.len() == HISTORY_SAMPLES {
            self.history.pop_front();
        }
        self.history.push_back((now_ms, sample as f32));
        if self.history.len() < MEDIAN_SAMPLES {
            return;
        }
        let latest = self.history.iter().rev().take(MEDIAN_SAMPLES);
        self.value = median(latest.map(|(_, value)| f64::from(*value)).collect());
        let Some(value) = self.value else { return };

        let (sensitivity, seconds) = (self.metric.sensitivity(), (now_ms / 1000) as i64);
        let is_abnormal = value > sensitivity.ceiling
            || (!is_change_expected
                && self.is_far_outside(seconds, value, &sensitivity)
                && self.detector.peek_excess(seconds, value) >= EXCESS_MIN);
        self.deviation.add(now_ms, is_abnormal, sensitivity.persistence);
        // Members' disks are alike as a rule. Their loads and their distances from each other are not.
        let is_high = self.metric == Metric::LogSync && value > sensitivity.margin;
        self.high.add(now_ms, is_high, sensitivity.persistence);
        if !is_abnormal || (self.deviation.length >= NEW_NORMAL_SAMPLES && value <= sensitivity.ceiling) {
            self.detector.observe_fading(seconds, value, FADE);
            self.learnt = self.learnt.saturating_add(1);
        }
    }

    /// Whether it deviates, or may differ from its peers.
    pub(crate) fn is_suspect(&self, now_ms: u64) -> bool {
        let persistence = self.metric.sensitivity().persistence;
        self.idle_ms(now_ms) < STALE_MS
            && self.deviation.confirmed(persistence).or(self.high.confirmed(persistence)).is_some()
    }

    /// The time since the last sample.
    pub(crate) fn idle_ms(&self, now_ms: u64) -> u64 {
        self.history.back().map_or(0, |(at, _)| now_ms.abs_diff(*at))
    }

    pub(crate) fn reading(&self, now_ms: u64, route: Option<String>) -> Option<Reading> {
        let sensitivity = self.metric.sensitivity();
        Some(Reading {
            metric: self.metric,
            route,
            value: self.value.filter(|_| self.idle_ms(now_ms) < STALE_MS)?,
            expected: self.expected((now_ms / 1000) as i64, &sensitivity),
            deviates_since_ms: self.deviation.confirmed(sensitivity.persistence),
            is_high_since_ms: self.high.confirmed(sensitivity.persistence),
            history: if self.is_suspect(now_ms) {
                self.history.iter().copied().collect()
            } else {
                Vec::new()
            },
        })
    }

    /// All that has been seen, or what is usual at this time of day while traffic stays far below that.
    fn expected(&self, seconds: i64, sensitivity: &Sensitivity) -> Option<Band> {
        let missed = self.detector.missed_range(seconds).filter(|_| sensitivity.is_two_sided);
        let (low, high) =
            missed.or(self.detector.expected()).filter(|_| self.learnt >= sensitivity.learning)?;
        Some(Band { low, high })
    }

    fn is_far_outside(&self, seconds: i64, value: f64, sensitivity: &Sensitivity) -> bool {
        self.expected(seconds, sensitivity).is_some_and(|Band { low, high }| {
            sensitivity.is_far_above(value, high)
                || (sensitivity.is_two_sided && sensitivity.is_far_above(low, value))
        })
    }
}

impl Sensitivity {
    pub(crate) fn is_far_above(&self, value: f64, usual: f64) -> bool {
        value > usual * self.factor && value > usual + self.margin
    }
}

impl Streak {
    fn add(&mut self, now_ms: u64, holds: bool, persistence: u32) {
        self.holds = holds;
        if !holds {
            self.level = self.level.saturating_sub(1);
            return;
        }
        if self.level == 0 {
            (self.since_ms, self.length) = (now_ms, 0);
        }
        self.level = (self.level + 1).min(2 * persistence);
        self.length = self.length.saturating_add(1);
    }

    /// Since when the condition has held, if it does now and has for long enough.
    fn confirmed(&self, persistence: u32) -> Option<u64> {
        (self.holds && self.level >= persistence).then_some(self.since_ms)
    }
}

/// The middle value; of an even number, the mean of the two in the middle.
pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.cold_sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    Some((values[(values.len() - 1) / 2] + upper) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_rate_that_stays_at_its_nightly_level_deviates_during_the_day() {
        let (mut tracker, mut rng) = (Tracker::new(Metric::RequestRate), types::Rng::new(1));
        // From a Monday to a Thursday, on which the day's traffic does not come. It grows slowly, so that it is learnt.
        let first_suspect = (4 * 86_400..8 * 86_400).step_by(10).find(|second: &u64| {
            let rise = (1.0 - ((second % 86_400) as f64 / 3600.0 - 14.0).abs() / 8.0).max(0.0);
            let traffic = if second / 86_400 == 7 { 0.0 } else { 1000.0 * rise };
            tracker.observe(second * 1000, 20.0 + traffic + rng.below(10) as f64, false);
            tracker.is_suspect(second * 1000)
        });
        let second = first_suspect.expect("a deviation");
        assert!((7 * 24 + 6..7 * 24 + 12).contains(&(second / 3600)), "{second}");
        let Reading { value, expected, .. } = tracker.reading(second * 1000, None).unwrap();
        assert!(expected.unwrap().low > 3.0 * value);
    }

    #[test]
    fn a_tracked_metric_takes_less_than_four_kilobytes() {
        let mut tracker = Tracker::new(Metric::LogSync);
        (0..1000).for_each(|second| tracker.observe(second * 1000, 0.002, false));
        let bytes = size_of::<Tracker>() + tracker.history.capacity() * size_of::<(u64, f32)>();
        assert!(bytes < 4000, "{bytes}");
    }
}
