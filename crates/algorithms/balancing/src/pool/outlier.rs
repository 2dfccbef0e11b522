//! Outlier detection, after Envoy's: failures in a row, or a success rate far below the other backends'.

use std::time::Duration;

use types::Time;

/// How often success rates are compared.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
/// Success rates are compared among backends with this many requests in the interval, if there are enough of those.
const REQUESTS_MIN: u32 = 100;
const BACKENDS_MIN: usize = 5;
/// How many standard deviations below the mean an outlier is.
const DEVIATIONS: f64 = 1.9;
/// An outlier is also this far below the mean. Otherwise one failure would eject a backend whose peers had none.
const MARGIN_MIN: f64 = 0.01;
/// Trials that must succeed in a row to restore a backend that answered with errors.
pub(super) const TRIALS_AFTER_ERRORS: u32 = 3;
/// The least time until a backend with a low success rate is tried, because a few trials say little about a rate.
pub(super) const LOW_RATE_PAUSE: Duration = Duration::from_secs(30);
/// The pause before an unreachable backend's first probes, so that one lost connection does not cost it a long `eject_for`.
pub(super) const QUICK_PROBE_PAUSE: Duration = Duration::from_millis(250);
/// A trial that has not ended after so many pauses is replaced.
pub(super) const TRIAL_PAUSES_MAX: u32 = 10;

/// When a backend is taken out of its pool, and how often it is probed or tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutlierConfig {
    /// Errors in a row that eject it. One failed connection does so too, but the first probes then follow quickly, until as many
    /// connections have failed.
    pub failures: u32,
    /// The pause before each probe or trial.
    pub eject_for: Duration,
    /// Otherwise only failed connections count.
    pub counts_errors: bool,
}

impl Default for OutlierConfig {
    fn default() -> OutlierConfig {
        OutlierConfig { failures: 5, eject_for: Duration::from_secs(1), counts_errors: true }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutlierState {
    pub(super) failures_in_a_row: u32,
    /// While this is set, the backend is not available.
    pub(super) ejected_until: Option<Time>,
    /// Trials that must still succeed. While this is above 0, the backend gets one request at a time.
    pub(super) trials_left: u32,
    /// Counts of the current interval.
    requests: u32,
    successes: u32,
}

impl OutlierState {
    pub(super) fn record(&mut self, success: bool) {
        self.requests = self.requests.saturating_add(1);
        self.successes = self.successes.saturating_add(success.into());
        self.failures_in_a_row = if success { 0 } else { self.failures_in_a_row.saturating_add(1) };
    }

    /// Returns the interval's success rate if it rests on enough requests.
    pub(super) fn end_interval(&mut self) -> Option<f64> {
        let (requests, successes) = (std::mem::take(&mut self.requests), std::mem::take(&mut self.successes));
        (requests >= REQUESTS_MIN).then(|| f64::from(successes) / f64::from(requests))
    }
}

/// Of backends with their success rates, those whose rate is too low.
pub(super) fn outliers(rates: &[(usize, f64)]) -> Vec<usize> {
    if rates.len() < BACKENDS_MIN {
        return Vec::new();
    }
    let count = rates.len() as f64;
    let mean = rates.iter().map(|(_, rate)| rate).sum::<f64>() / count;
    let variance = rates.iter().map(|(_, rate)| (rate - mean) * (rate - mean)).sum::<f64>() / count;
    let threshold = mean - (DEVIATIONS * libm::sqrt(variance)).max(MARGIN_MIN);
    rates.iter().filter(|(_, rate)| *rate < threshold).map(|(slot, _)| *slot).collect()
}
