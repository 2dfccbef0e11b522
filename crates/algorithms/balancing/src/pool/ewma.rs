//! A backend's latency, after Finagle's peak EWMA, and its penalty for failures. Both fade within seconds.

use std::time::Duration;

use types::Time;

/// The time constant of the decay.
const DECAY: Duration = Duration::from_secs(1);
/// However close together samples come, the old estimate keeps at most this weight.
const KEPT_MAX: f64 = 0.7;
/// How long a backend is avoided after one failure. Each further one in a row doubles that, up to the maximum.
const PENALTY_MIN: Duration = Duration::from_millis(100);
const PENALTY_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeakEwma {
    seconds: f64,
    /// `None` before the second sample.
    updated: Option<Time>,
    previous: Option<Duration>,
    penalty: Duration,
    avoided_until: Time,
}

impl PeakEwma {
    /// A peak counts only when the next sample confirms it, so that one slow request idles no backend.
    pub(super) fn observe(&mut self, now: Time, latency: Duration) {
        let Some(previous) = self.previous.replace(latency) else { return };
        let (sample, kept) = (latency.min(previous).as_secs_f64(), self.kept(now).min(KEPT_MAX));
        self.seconds = sample.max(self.seconds * kept + sample * (1.0 - kept));
        self.updated = Some(now);
    }

    /// The estimate in seconds. It decays towards zero without samples, so a backend that was slow is tried again.
    pub(super) fn estimate(&self, now: Time) -> Option<f64> {
        self.updated.map(|_| self.seconds * self.kept(now))
    }

    /// Without a penalty, a backend that fails fast would attract requests. Requests that fail together count once.
    pub(super) fn penalise(&mut self, now: Time) {
        if !self.is_avoided(now) {
            self.penalty = (self.penalty * 2).clamp(PENALTY_MIN, PENALTY_MAX);
            self.avoided_until = now + self.penalty;
        }
    }

    pub(super) fn avoid_until(&mut self, until: Time) {
        self.avoided_until = self.avoided_until.max(until);
    }

    pub(super) fn clear_penalty(&mut self) {
        (self.penalty, self.avoided_until) = Default::default();
    }

    pub(super) fn is_avoided(&self, now: Time) -> bool {
        now < self.avoided_until
    }

    /// The weight that the old estimate still has.
    fn kept(&self, now: Time) -> f64 {
        self.updated.map_or(0.0, |updated| libm::exp(-now.since(updated).div_duration_f64(DECAY)))
    }
}
