//! The ratio of two sides that were measured by turns, with its confidence interval.

use std::f64::consts::LN_2;

use serde::{Deserialize, Serialize};

use crate::turns::median;

/// The highest chance that the true median lies beyond one end of an interval.
const TAIL_MAX: f64 = 0.025;

/// The median of the rounds' ratios. A drift of the machine cancels in each of them.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ratio {
    pub median: f64,
    /// Holds the true median with a confidence of at least 95 %. `None` if the rounds are too few for that.
    pub interval: Option<[f64; 2]>,
}

impl Ratio {
    /// Each side has one figure for each round.
    pub fn of(ours: &[f64], theirs: &[f64]) -> Ratio {
        let mut ratios = quotients(ours, theirs);
        ratios.sort_by(f64::total_cmp);
        let interval = outside(ratios.len()).map(|count| [ratios[count], ratios[ratios.len() - 1 - count]]);
        Ratio { median: median(ratios.into_iter()), interval }
    }
}

/// Divides round by round.
pub fn quotients(dividends: &[f64], divisors: &[f64]) -> Vec<f64> {
    assert_eq!(dividends.len(), divisors.len(), "both sides take part in every round");
    dividends.iter().zip(divisors).map(|(dividend, divisor)| dividend / divisor).collect()
}

/// How many of the sorted ratios lie beyond each end of the interval.
///
/// This is the sign test: whatever the distribution, the number of independent samples below the true median is binomial with p = ½.
fn outside(rounds: usize) -> Option<usize> {
    // A logarithm, because the first terms underflow with many rounds.
    let mut log_chance = -(rounds as f64) * LN_2;
    let mut tail = 0.0;
    for below in 0..rounds {
        tail += log_chance.exp();
        if tail > TAIL_MAX {
            return below.checked_sub(1);
        }
        log_chance += ((rounds - below) as f64 / (below + 1) as f64).ln();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_is_the_narrowest_that_has_the_confidence() {
        for rounds in 1..=16 {
            // Each bit says whether one round falls below the true median.
            let miss_chance = |outside: usize| {
                let misses = (0..1_u32 << rounds).filter(|signs| signs.count_ones() as usize <= outside);
                misses.count() as f64 / f64::from(1_u32 << rounds)
            };
            assert_eq!(outside(rounds), (0..rounds).rfind(|count| miss_chance(*count) <= 0.025), "{rounds}");
        }
        assert_eq!([5, 6, 100, 2_000].map(outside), [None, Some(0), Some(39), Some(955)]);
    }

    #[test]
    fn a_drift_that_hits_both_sides_cancels() {
        let theirs = [1.0, 8.0, 2.0, 32.0, 4.0, 16.0];
        let ratio = Ratio::of(&theirs.map(|figure| 1.5 * figure), &theirs);
        assert_eq!(ratio, Ratio { median: 1.5, interval: Some([1.5, 1.5]) });
    }

    #[test]
    fn nine_rounds_leave_out_one_outlier_at_each_end() {
        let ratio = Ratio::of(&[5.0, 900.0, 3.0, 8.0, 0.1, 2.0, 7.0, 4.0, 6.0], &[1.0; 9]);
        assert_eq!(ratio, Ratio { median: 5.0, interval: Some([2.0, 8.0]) });
    }
}
