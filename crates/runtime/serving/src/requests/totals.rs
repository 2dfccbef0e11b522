//! The sums of many records.

use std::time::Duration;

use metrics::HistogramSnapshot;
use serde::{Deserialize, Serialize};

use super::Record;
use super::buckets::Buckets;
use crate::failures::Reason;
use crate::health::Requests;

/// What some requests add up to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub(super) sums: Sums,
    /// Without code 0.
    codes: Vec<(u16, u64)>,
    failures: Vec<(Reason, u64)>,
}

/// The part of [`Totals`] that travels between processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sums {
    pub count: u64,
    pub nanos: u64,
    pub nanos_max: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub buckets: Buckets,
}

impl Totals {
    /// How many requests have ended.
    pub fn count(&self) -> u64 {
        self.sums.count
    }

    /// The sum of their durations.
    pub fn time(&self) -> Duration {
        Duration::from_nanos(self.sums.nanos)
    }

    /// The longest duration since the start. [`since`](Totals::since) does not lower it.
    pub fn longest(&self) -> Duration {
        Duration::from_nanos(self.sums.nanos_max)
    }

    /// An estimate of a percentile of the durations; zero without requests.
    pub fn percentile(&self, percent: u64) -> Duration {
        Duration::from_nanos(self.sums.buckets.percentile_nanos(percent, self.sums.nanos_max))
    }

    /// The same in thousandths.
    pub fn permille(&self, permille: u64) -> Duration {
        Duration::from_nanos(self.sums.buckets.permille_nanos(permille, self.sums.nanos_max))
    }

    /// How many took at most `bound`.
    ///
    /// # Panics
    /// Unless `bound` is 2ⁿ µs (n ≤ 26), 250 × 2ⁿ µs (n ≤ 16), or one of [`EXPORTED_BOUNDS`](super::EXPORTED_BOUNDS).
    pub fn count_up_to(&self, bound: Duration) -> u64 {
        self.sums.buckets.up_to(bound.as_micros() as u64)
    }

    /// The durations, with bounds that [`count_up_to`](Totals::count_up_to) accepts.
    pub fn histogram(&self, bounds: &[Duration]) -> HistogramSnapshot {
        HistogramSnapshot {
            buckets: bounds.iter().map(|bound| (bound.as_secs_f64(), self.count_up_to(*bound))).collect(),
            count: self.count(),
            sum_seconds: self.time().as_secs_f64(),
        }
    }

    /// How many had a [code](Record::code) that `is_wanted` accepts.
    pub fn with_code(&self, is_wanted: impl Fn(u16) -> bool) -> u64 {
        let usual = self.count().saturating_sub(self.codes.iter().map(|(_, count)| count).sum());
        let all = self.codes.iter().copied().chain([(0, usual)]);
        all.filter(|(code, _)| is_wanted(*code)).map(|(_, count)| count).sum()
    }

    /// How many failed for each reason.
    pub fn failures(&self) -> &[(Reason, u64)] {
        &self.failures
    }

    /// How many failed or were rejected.
    pub fn errors(&self) -> u64 {
        self.failures.iter().map(|(_, count)| count).sum()
    }

    /// How many were rejected.
    pub fn rejected(&self) -> u64 {
        self.failures.iter().filter(|(reason, _)| reason.is_rejection).map(|(_, count)| count).sum()
    }

    /// These requests as those of `service`, for a [`Report`](crate::health::Report).
    pub fn requests(&self, service: &str) -> Requests {
        let of_server = self.failures.iter().filter(|(reason, _)| reason.is_server_error());
        Requests {
            service: service.to_owned(),
            count: self.count(),
            errors: of_server.map(|(_, count)| count).sum(),
            all_errors: self.errors(),
            seconds: self.time().as_secs_f64(),
        }
    }

    /// Adds other requests.
    pub fn merge(&mut self, other: &Totals) {
        self.sums.merge(&other.sums);
        other.codes.iter().for_each(|(code, count)| *entry(&mut self.codes, code) += count);
        other.failures.iter().for_each(|(reason, count)| *entry(&mut self.failures, reason) += count);
    }

    /// Adds only the number of other requests, and their codes.
    pub(super) fn merge_counts(&mut self, other: &Totals) {
        self.sums.count = self.sums.count.saturating_add(other.sums.count);
        other.codes.iter().for_each(|(code, count)| *entry(&mut self.codes, code) += count);
    }

    /// The requests that have ended since the same totals were `earlier`.
    #[must_use]
    pub fn since(mut self, earlier: &Totals) -> Totals {
        let subtract = |from: &mut u64, count: u64| *from = from.saturating_sub(count);
        subtract(&mut self.sums.count, earlier.sums.count);
        subtract(&mut self.sums.nanos, earlier.sums.nanos);
        subtract(&mut self.sums.bytes_in, earlier.sums.bytes_in);
        subtract(&mut self.sums.bytes_out, earlier.sums.bytes_out);
        self.sums.buckets.subtract(&earlier.sums.buckets);
        earlier.codes.iter().for_each(|(code, count)| subtract(entry(&mut self.codes, code), *count));
        earlier.failures.iter().for_each(|(why, count)| subtract(entry(&mut self.failures, why), *count));
        self
    }

    #[inline]
    pub(super) fn add(&mut self, record: &Record<'_>, nanos: u64) {
        let sums = &mut self.sums;
        sums.count += record.count;
        sums.nanos = sums.nanos.saturating_add(nanos.saturating_mul(record.count));
        sums.nanos_max = sums.nanos_max.max(nanos);
        sums.bytes_in = sums.bytes_in.saturating_add(record.bytes_in);
        sums.bytes_out = sums.bytes_out.saturating_add(record.bytes_out);
        sums.buckets.add(nanos, record.count);
        if record.code != 0 {
            *entry(&mut self.codes, &record.code) += record.count;
        }
        if let Some(reason) = record.failure {
            *entry(&mut self.failures, reason) += record.count;
        }
    }
}

impl<'a> std::iter::Sum<&'a Totals> for Totals {
    fn sum<I: Iterator<Item = &'a Totals>>(parts: I) -> Totals {
        let mut sum = Totals::default();
        parts.for_each(|part| sum.merge(part));
        sum
    }
}

impl Sums {
    pub fn merge(&mut self, other: &Sums) {
        self.count = self.count.saturating_add(other.count);
        self.nanos = self.nanos.saturating_add(other.nanos);
        self.nanos_max = self.nanos_max.max(other.nanos_max);
        self.bytes_in = self.bytes_in.saturating_add(other.bytes_in);
        self.bytes_out = self.bytes_out.saturating_add(other.bytes_out);
        self.buckets.merge(&other.buckets);
    }
}

fn entry<'a, K: Copy + PartialEq>(counts: &'a mut Vec<(K, u64)>, key: &K) -> &'a mut u64 {
    let position = counts.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
        counts.push((*key, 0));
        counts.len() - 1
    });
    &mut counts[position].1
}
