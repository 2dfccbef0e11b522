//! Notices that a series stays far below what is usual at this time of day.
//!
//! Traffic that does not come sets no record, because the nights are as quiet, and the forecast's error grows too slowly for an
//! envelope that counts samples. So this counts seconds, and gives the same result at any sampling rate.

const HOUR: f64 = 3600.0;
/// The time constant, in seconds, with which errors are averaged.
const SMOOTHING: f64 = HOUR;
/// The time constant with which a new worst error becomes tolerated. It is longer than a morning's rise.
const TOLERANCE_LAG: f64 = 6.0 * HOUR;
/// The time constant with which the worst error is forgotten.
const MEMORY: f64 = 10.0 * 24.0 * HOUR;
/// Errors are only learnt until they cover this many seconds.
const LEARNING: f64 = 24.0 * HOUR;
/// The tolerance is this many times the worst known error, plus a share of the values' range.
const WORST_ERROR_FACTOR: f64 = 1.25;
const RANGE_SHARE: f64 = 0.1;
/// No value counts as further above its forecast than this share of the range.
const SURPLUS_SHARE: f64 = 0.3;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shortfall {
    /// The mean of forecast minus value.
    deficit: f64,
    /// The largest magnitude of `deficit` outside of shortfalls, and the same with a lag.
    worst: f64,
    known: f64,
    seconds_seen: f64,
    tolerance: f64,
}

impl Shortfall {
    /// Learns the deficit of a sample that came `elapsed_seconds` after the one before.
    pub(crate) fn observe(&mut self, elapsed_seconds: i64, deficit: f64, range: f64) {
        // A sample after a long gap says nothing about the gap.
        let elapsed = (elapsed_seconds as f64).clamp(0.0, HOUR);
        let share = |time_constant: f64| elapsed / (elapsed + time_constant);
        // A surge says nothing about how far the series may fall.
        let deficit = deficit.max(-SURPLUS_SHARE * range);
        self.deficit += (deficit - self.deficit) * share(SMOOTHING);
        self.seconds_seen += elapsed;
        self.tolerance = WORST_ERROR_FACTOR * self.known + RANGE_SHARE * range;
        // Learning one outage would hide the next.
        if self.exceeded_tolerance().is_none() {
            self.worst = (self.worst - self.worst * share(MEMORY)).max(self.deficit.abs());
            self.known += (self.worst - self.known)
                * if self.seconds_seen > LEARNING { share(TOLERANCE_LAG) } else { 1.0 };
        }
    }

    /// How far the series may be from its forecast, if it is further below it than that.
    pub(crate) fn exceeded_tolerance(&self) -> Option<f64> {
        (self.seconds_seen > LEARNING && self.deficit > self.tolerance).then_some(self.tolerance)
    }
}
