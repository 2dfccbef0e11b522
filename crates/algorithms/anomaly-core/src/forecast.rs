//! Forecasts a value from the same half hour of earlier days, weekdays and weekends apart.

use crate::envelope::Average;

const DAY_SECONDS: i64 = 86_400;
const SLOT_SECONDS: i64 = 1800;
const SLOTS: usize = (DAY_SECONDS / SLOT_SECONDS) as usize;
/// The weight of the latest day.
const LEARNING_RATE: f64 = 0.25;

#[derive(Clone, Debug)]
pub(crate) struct Forecast {
    /// The slots of a weekday, then those of a weekend day.
    means: [Option<f64>; 2 * SLOTS],
    /// The current slot, which is learnt only when it ends: it must not forecast itself.
    current: Option<(usize, Average)>,
}

impl Forecast {
    pub(crate) fn new() -> Forecast {
        Forecast { means: [None; 2 * SLOTS], current: None }
    }

    /// Learns a value. Returns the forecast's error, if this time of day has been seen before.
    pub(crate) fn error(&mut self, unix_seconds: i64, value: f64) -> Option<f64> {
        let slot = slot(unix_seconds);
        if let Some((ended, mean)) = self.current.take_if(|(current, _)| *current != slot) {
            let learnt = self.means[ended].get_or_insert(mean.value);
            *learnt += (mean.value - *learnt) * LEARNING_RATE;
        }
        self.current.get_or_insert((slot, Average::new(u32::MAX - 1))).1.add(value);
        let other_kind_of_day = (slot + SLOTS) % (2 * SLOTS);
        self.means[slot].or(self.means[other_kind_of_day]).map(|forecast| value - forecast)
    }

    /// The usual value at this time, if it has been seen on this kind of day.
    pub(crate) fn usual(&self, unix_seconds: i64) -> Option<f64> {
        self.means[slot(unix_seconds)]
    }
}

fn slot(unix_seconds: i64) -> usize {
    // 1970 began on a Thursday.
    let days_since_monday = (unix_seconds.div_euclid(DAY_SECONDS) + 3).rem_euclid(7);
    let of_day = (unix_seconds.rem_euclid(DAY_SECONDS) / SLOT_SECONDS) as usize;
    if days_since_monday >= 5 { SLOTS + of_day } else { of_day }
}
