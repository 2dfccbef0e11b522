//! Tail sampling: decides, when a request has ended, whether its trace is worth keeping. It takes no lock.

use std::cell::Cell;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::{Tick, nanos};

/// Nothing faster than this is slow, whatever the 99th percentile is.
const SLOW_NS_MIN: u64 = 10_000_000;
/// Everything slower than this is slow.
pub(crate) const SLOW_NS_MAX: u64 = 500_000_000;
/// The threshold rises by 1/20 for each request above it, and falls by 1/99 of that for each below: it rests at the 99th percentile.
const RISE_DIVISOR: u64 = 20;
const FALL_DIVISOR: u64 = RISE_DIVISOR * 99;

/// One of this many ordinary requests is kept.
const RANDOM_ONE_IN: u32 = 1000;

/// For each operation and reason, so that an outage neither costs much nor evicts its own beginning at once.
const KEEP_RATE: Rate = Rate { per_second: 20, burst: 500 };

/// Operations whose names have the same hash share a threshold.
const OPERATIONS: usize = 1024;

thread_local! {
    static UNTIL_RANDOM: Cell<u32> = const { Cell::new(0) };
}

/// Why a trace is kept, from the weakest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reason {
    /// It is an example of ordinary requests.
    Random,
    /// An application, or the sampling ratio, has sampled it.
    Requested,
    /// It took unusually long.
    Slow,
    /// A span failed.
    Error,
}

impl Reason {
    /// In ascending order.
    pub const ALL: [Reason; 4] = [Reason::Random, Reason::Requested, Reason::Slow, Reason::Error];

    /// As JSON and metrics spell it.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Random => "random",
            Reason::Requested => "requested",
            Reason::Slow => "slow",
            Reason::Error => "error",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What is known of a span that has ended.
#[derive(Clone, Copy, Default)]
pub(crate) struct Observation<'a> {
    pub(crate) service: &'a str,
    pub(crate) name: &'a str,
    /// `None` if the duration means nothing, as for a long poll.
    pub(crate) duration: Option<Duration>,
    pub(crate) has_failed: bool,
    pub(crate) is_requested: bool,
    /// Whether it may be kept as a random example.
    pub(crate) is_root: bool,
}

pub(crate) struct Sampler {
    operations: Box<[Operation]>,
}

#[derive(Default)]
struct Operation {
    /// How far the estimate of the 99th percentile is above [`SLOW_NS_MIN`].
    excess_ns: AtomicU64,
    limiters: [RateLimiter; Reason::ALL.len()],
}

impl Sampler {
    pub(crate) fn new() -> Sampler {
        Sampler { operations: (0..OPERATIONS).map(|_| Operation::default()).collect() }
    }

    pub(crate) fn judge(&self, now: Tick, span: Observation<'_>) -> Option<Reason> {
        let operation = &self.operations[hash(span.service, span.name) % OPERATIONS];
        let is_slow = span.duration.is_some_and(|duration| operation.is_slow(nanos(duration)));
        let is_random = span.is_root && span.duration.is_some() && is_random_turn();
        let reasons = [
            (Reason::Error, span.has_failed),
            (Reason::Slow, is_slow),
            (Reason::Requested, span.is_requested),
            (Reason::Random, is_random),
        ];
        let (reason, _) = reasons.into_iter().find(|(_, applies)| *applies)?;
        operation.limiters[reason as usize].admit(now, KEEP_RATE).then_some(reason)
    }
}

impl Operation {
    /// Also moves the threshold. An update that is lost to another thread does not matter.
    fn is_slow(&self, duration_ns: u64) -> bool {
        let excess = self.excess_ns.load(Ordering::Relaxed);
        let threshold = SLOW_NS_MIN + excess;
        let is_slow = duration_ns > threshold;
        let moved = if is_slow {
            (excess + threshold / RISE_DIVISOR).min(SLOW_NS_MAX - SLOW_NS_MIN)
        } else {
            excess.saturating_sub(threshold / FALL_DIVISOR)
        };
        if moved != excess {
            self.excess_ns.store(moved, Ordering::Relaxed);
        }
        is_slow
    }
}

fn is_random_turn() -> bool {
    let left = UNTIL_RANDOM.get();
    UNTIL_RANDOM.set(left.checked_sub(1).unwrap_or(RANDOM_ONE_IN - 1));
    left == 0
}

/// FNV-1a.
fn hash(service: &str, name: &str) -> usize {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    service.bytes().chain(name.bytes()).fold(0x811c_9dc5, step) as usize
}

#[derive(Clone, Copy)]
pub(crate) struct Rate {
    pub(crate) per_second: u64,
    pub(crate) burst: u64,
}

/// A token bucket in one word (GCRA).
#[derive(Default)]
pub(crate) struct RateLimiter {
    /// When the bucket is full again.
    full_at_ns: AtomicU64,
}

impl RateLimiter {
    pub(crate) fn admit(&self, now: Tick, rate: Rate) -> bool {
        let interval_ns = 1_000_000_000 / rate.per_second;
        let take = |full_at: u64| {
            let next = full_at.max(now.0) + interval_ns;
            (next <= now.0 + rate.burst * interval_ns).then_some(next)
        };
        self.full_at_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn lasting(millis: u64) -> Observation<'static> {
        Observation { name: "Put", duration: Some(Duration::from_millis(millis)), ..Observation::default() }
    }

    #[test]
    fn about_the_slowest_hundredth_of_each_operation_is_slow() {
        let (sampler, mut random) = (Sampler::new(), StdRng::seed_from_u64(1));
        let mut slow = Vec::new();
        for request in 0..21_000 {
            let millis = random.random_range(20..200);
            let reason = sampler.judge(Tick(request * 10_000_000), lasting(millis));
            slow.extend(reason.filter(|_| request >= 1000).map(|_| millis));
        }
        assert!((150..250).contains(&slow.len()), "{} of 20,000", slow.len());
        assert!(slow.iter().all(|millis| *millis > 180), "{slow:?}");
        let other = Observation { name: "Range", ..lasting(20) };
        assert_eq!(sampler.judge(Tick(u64::MAX / 2), other), Some(Reason::Slow));
    }

    #[test]
    fn one_fast_request_in_a_thousand_is_kept() {
        let (sampler, fast) = (Sampler::new(), Observation { is_root: true, ..lasting(9) });
        let kept: Vec<_> = (0..5000).filter_map(|_| sampler.judge(Tick(0), fast)).collect();
        assert_eq!(kept, [Reason::Random; 5]);
    }

    #[test]
    fn a_flood_of_errors_is_kept_at_a_limited_rate() {
        let (sampler, failed) = (Sampler::new(), Observation { has_failed: true, ..lasting(1) });
        let kept_at = |now| (0..2000).filter_map(|_| sampler.judge(now, failed)).count() as u64;
        assert_eq!(kept_at(Tick(0)), KEEP_RATE.burst);
        assert_eq!(kept_at(Tick(1_000_000_000)), KEEP_RATE.per_second);
    }
}
