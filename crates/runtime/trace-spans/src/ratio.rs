//! Head sampling: the share of new traces that are marked as sampled.

use std::str::FromStr;

/// A probability from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SampleRatio(f64);

impl SampleRatio {
    pub(crate) fn draw(self) -> bool {
        rand::random::<f64>() < self.0
    }
}

impl FromStr for SampleRatio {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<SampleRatio, &'static str> {
        let ratio = text.trim().parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.map(SampleRatio).ok_or("not a number from 0 to 1")
    }
}
