//! A histogram of durations from which every released histogram can be derived exactly.

use serde::{Deserialize, Serialize};

/// Upper bounds in microseconds: Redis' powers of two, the gateway's and ZooKeeper's doublings of 250 µs, Prometheus' defaults, and
/// steps between them, so that no bucket above 2 µs is wider than half of its lower bound.
#[rustfmt::skip]
const BOUNDS_MICROS: [u64; 83] = [
    1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 80, 100, 128, 192, 250, 256, 384, 500, 512, 768,
    1_000, 1_024, 1_500, 2_000, 2_048, 2_500, 3_200, 4_000, 4_096, 5_000, 6_400, 8_000, 8_192,
    10_000, 12_800, 16_000, 16_384, 20_000, 25_000, 32_000, 32_768, 40_000, 50_000, 64_000, 65_536, 80_000,
    100_000, 128_000, 131_072, 180_000, 250_000, 256_000, 262_144, 360_000, 500_000, 512_000, 524_288, 720_000,
    1_000_000, 1_024_000, 1_048_576, 1_500_000, 2_048_000, 2_097_152, 2_500_000, 3_200_000, 4_096_000, 4_194_304,
    5_000_000, 6_400_000, 8_192_000, 8_388_608, 10_000_000, 12_800_000, 16_384_000, 16_777_216,
    24_000_000, 33_554_432, 48_000_000, 67_108_864, 100_000_000,
];

/// For each bit length of a duration in microseconds: the first bucket that such a duration can fall into.
const FIRST_CANDIDATES: [u8; 65] = {
    let mut table = [0; 65];
    let mut bits = 1;
    while bits < table.len() {
        let mut bucket = 0;
        while bucket < BOUNDS_MICROS.len() && BOUNDS_MICROS[bucket] < 1 << (bits - 1) {
            bucket += 1;
        }
        table[bits] = bucket as u8;
        bits += 1;
    }
    table
};

/// Counts for each bucket. It stores only the range of buckets that is in use, which is a fraction of all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Buckets {
    first: u8,
    counts: Vec<u64>,
}

impl Buckets {
    #[inline]
    pub(super) fn add(&mut self, nanos: u64, count: u64) {
        let micros = nanos.div_ceil(1000);
        let mut bucket = usize::from(FIRST_CANDIDATES[(u64::BITS - micros.leading_zeros()) as usize]);
        while BOUNDS_MICROS.get(bucket).is_some_and(|bound| *bound < micros) {
            bucket += 1;
        }
        match self.counts.get_mut(bucket.wrapping_sub(self.first.into())) {
            Some(counted) => *counted += count,
            None => *self.widen_to(bucket) += count,
        }
    }

    pub(super) fn merge(&mut self, other: &Buckets) {
        for (bucket, count) in other.used() {
            let counted = self.widen_to(bucket);
            *counted = counted.saturating_add(count);
        }
    }

    pub(super) fn subtract(&mut self, earlier: &Buckets) {
        for (bucket, count) in earlier.used() {
            let counted = self.widen_to(bucket);
            *counted = counted.saturating_sub(count);
        }
    }

    /// How many durations were at most `micros`, which must be a bound.
    pub(super) fn up_to(&self, micros: u64) -> u64 {
        let last = BOUNDS_MICROS.binary_search(&micros).expect("a histogram's bounds are among the buckets'");
        self.used().take_while(|(bucket, _)| *bucket <= last).map(|(_, count)| count).sum()
    }

    /// Interpolates within a bucket, as Prometheus does, but never beyond the longest duration. 0 if there are no durations.
    pub(super) fn percentile_nanos(&self, percent: u64, nanos_max: u64) -> u64 {
        self.permille_nanos(10 * percent, nanos_max)
    }

    /// The same in thousandths.
    pub(super) fn permille_nanos(&self, permille: u64, nanos_max: u64) -> u64 {
        let total: u128 = self.used().map(|(_, count)| u128::from(count)).sum();
        let mut rank = (total * u128::from(permille)).div_ceil(1000);
        for (bucket, count) in self.used() {
            if rank > u128::from(count) {
                rank -= u128::from(count);
                continue;
            }
            let upper = BOUNDS_MICROS.get(bucket).map_or(nanos_max, |bound| nanos_max.min(1000 * bound));
            let lower = bucket.checked_sub(1).map_or(0, |below| upper.min(1000 * BOUNDS_MICROS[below]));
            return lower + (u128::from(upper - lower) * rank / u128::from(count)) as u64;
        }
        0
    }

    /// Buckets that cannot exist are skipped, since the counts may come from another process.
    fn used(&self) -> impl Iterator<Item = (usize, u64)> {
        let buckets = usize::from(self.first)..=BOUNDS_MICROS.len();
        buckets.zip(self.counts.iter().copied()).filter(|(_, count)| *count > 0)
    }

    #[cold]
    fn widen_to(&mut self, bucket: usize) -> &mut u64 {
        if self.counts.is_empty() {
            self.first = bucket as u8;
        }
        if let Some(missing @ 1..) = usize::from(self.first).checked_sub(bucket) {
            self.counts.splice(..0, std::iter::repeat_n(0, missing));
            self.first = bucket as u8;
        }
        let position = bucket - usize::from(self.first);
        self.counts.resize(self.counts.len().max(position + 1), 0);
        &mut self.counts[position]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_at_a_bound_is_counted_there_and_one_above_it_is_not() {
        assert!(BOUNDS_MICROS.is_sorted());
        assert!(BOUNDS_MICROS[1..].windows(2).all(|pair| 2 * pair[1] <= 3 * pair[0]));
        let mut buckets = Buckets::default();
        for bound in BOUNDS_MICROS.iter().rev() {
            buckets.add(1000 * bound, 1);
            buckets.add(1000 * bound + 1, 1);
        }
        buckets.add(u64::MAX, 1);
        for (position, bound) in BOUNDS_MICROS.into_iter().enumerate() {
            assert_eq!(buckets.up_to(bound), 2 * position as u64 + 1, "{bound}");
        }
    }

    #[test]
    fn the_released_histograms_have_their_bounds_here() {
        let redis = (0..27).map(|power| 1 << power);
        let gateway = (0..17).map(|power| 250 << power);
        let exported = crate::requests::EXPORTED_BOUNDS.map(|bound| bound.as_micros() as u64);
        assert!(redis.chain(gateway).chain(exported).all(|bound| BOUNDS_MICROS.contains(&bound)));
    }

    #[test]
    fn percentiles_of_evenly_spread_durations_are_within_two_percent() {
        let mut buckets = Buckets::default();
        (1..=1000).for_each(|step| buckets.add(step * 70_000, 1));
        for percent in [50, 90, 99, 100] {
            let found = buckets.percentile_nanos(percent, 70_000_000);
            let exact = percent * 700_000;
            assert!(found.abs_diff(exact) < exact / 50, "p{percent} is {found}");
        }
        assert_eq!(Buckets::default().percentile_nanos(99, 0), 0);
    }
}
