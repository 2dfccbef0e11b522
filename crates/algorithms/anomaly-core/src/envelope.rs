//! The range that a moving average has covered so far.

/// The share of its distance from the mean that an extreme loses with each sample, so that old incidents are forgotten.
const DECAY: f64 = 1e-4;
/// The mean that extremes decay to covers this many samples.
const MEAN_SAMPLES: u32 = 1000;
/// An average that has been seen for only this many of its spans counts half: its range is still growing.
const HALF_CONFIDENCE_SPANS: f64 = 15.0;

/// An exponential moving average. It is the plain mean until it has seen `span` values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Average {
    pub(crate) value: f64,
    span: u32,
    count: u32,
}

impl Average {
    pub(crate) fn new(span: u32) -> Average {
        Average { value: 0.0, span, count: 0 }
    }

    pub(crate) fn add(&mut self, value: f64) {
        self.count = (self.count + 1).min(self.span);
        self.value += (value - self.value) / f64::from(self.count);
    }

    fn is_full(&self) -> bool {
        self.count == self.span
    }
}

/// A closed interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interval {
    pub(crate) low: f64,
    pub(crate) high: f64,
}

/// Smooths a signal, and tells how far the result lies outside all that it has been before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope {
    smoothed: Average,
    mean: Average,
    /// The extremes so far; `None` until the average is full.
    extremes: Option<Interval>,
    /// Follows `extremes` over `lag` samples. Otherwise a slow average would set its records in steps too small to notice.
    pub(crate) known: Option<Interval>,
    lag: u32,
}

impl Envelope {
    /// An envelope of the average over `span` samples.
    pub(crate) fn new(span: u32, lag: u32) -> Envelope {
        Envelope {
            smoothed: Average::new(span),
            mean: Average::new(MEAN_SAMPLES),
            extremes: None,
            known: None,
            lag,
        }
    }

    /// Learns a value. Returns the average's distance from the known range, in widths of that range or of `width_min`.
    pub(crate) fn excess(&mut self, value: f64, width_min: f64) -> f64 {
        self.smoothed.add(value);
        if !self.smoothed.is_full() {
            return 0.0;
        }
        let value = self.smoothed.value;
        self.mean.add(value);
        let first = Interval { low: value, high: value };
        let (extremes, known) = (self.extremes.get_or_insert(first), self.known.get_or_insert(first));
        let distance = (value - known.high).max(known.low - value);
        let width = (known.high - known.low).max(width_min);

        let decayed = |extreme: f64| extreme - (extreme - self.mean.value) * DECAY;
        *extremes =
            Interval { low: decayed(extremes.low).min(value), high: decayed(extremes.high).max(value) };
        known.low += (extremes.low - known.low) / f64::from(self.lag);
        known.high += (extremes.high - known.high) / f64::from(self.lag);
        let spans_seen = f64::from(self.mean.count) / f64::from(self.smoothed.span);
        let confidence = spans_seen / (spans_seen + HALF_CONFIDENCE_SPANS);
        if distance > 0.0 { confidence * distance / width } else { 0.0 }
    }
}
