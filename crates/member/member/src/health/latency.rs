//! The syncs and round trips of group 0 in about the last minute. Totals since the start would remember a busy start for long, and
//! hide a disk that has just turned slow.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use metrics::HistogramSnapshot;
use types::NodeId;

use crate::Context;

const INTERVAL: Duration = Duration::from_secs(10);
const INTERVALS: usize = 6;

/// Followers seldom probe each other, and among fewer samples a single pause would be the median.
const ROUND_TRIPS_MIN: u64 = 3;

/// The histograms at one moment.
#[derive(Default)]
pub struct Totals {
    log_sync: Option<HistogramSnapshot>,
    round_trips: BTreeMap<NodeId, HistogramSnapshot>,
}

/// One percentile of each, in seconds; `None` without samples.
pub struct Latencies {
    pub log_sync: Option<f64>,
    /// With the farthest peer, to which it leads.
    pub round_trip: Option<(f64, NodeId)>,
}

pub async fn run(context: Context) {
    let mut history = VecDeque::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        history.push_back(totals(&context));
        if history.len() >= INTERVALS {
            context.health.state().earlier_totals = history.pop_front().unwrap_or_default();
        }
    }
}

pub fn recent(context: &Context, percent: u64) -> Latencies {
    let (now, state) = (totals(context), context.health.state());
    let earlier = &state.earlier_totals;
    let round_trips = now.round_trips.iter().filter_map(|(peer, it)| {
        let earlier = earlier.round_trips.get(peer);
        if it.count.abs_diff(earlier.map_or(0, |it| it.count)) < ROUND_TRIPS_MIN {
            return None;
        }
        Some((percentile(percent, it, earlier)?, *peer))
    });
    Latencies {
        log_sync: now.log_sync.as_ref().and_then(|it| percentile(percent, it, earlier.log_sync.as_ref())),
        round_trip: round_trips.max_by(|(a, _), (b, _)| a.total_cmp(b)),
    }
}

fn totals(context: &Context) -> Totals {
    let metrics = context.keyspaces.default_store().metrics();
    Totals {
        log_sync: Some(metrics.log_sync.snapshot()),
        round_trips: metrics.peers().into_iter().map(|(id, peer)| (id, peer.round_trip.snapshot())).collect(),
    }
}

/// The bound of the bucket with a percentile of the samples since `earlier`, or the highest bound.
fn percentile(percent: u64, now: &HistogramSnapshot, earlier: Option<&HistogramSnapshot>) -> Option<f64> {
    // A peer that was added again has a new histogram.
    let earlier = earlier.filter(|earlier| earlier.count <= now.count);
    let count = now.count - earlier.map_or(0, |earlier| earlier.count);
    let below =
        |index: usize| now.buckets[index].1.saturating_sub(earlier.map_or(0, |it| it.buckets[index].1));
    let last = now.buckets.len().checked_sub(1)?;
    let index = (0..last).find(|index| 100 * below(*index) >= percent * count).unwrap_or(last);
    (count > 0).then(|| now.buckets[index].0)
}

#[cfg(test)]
mod tests {
    use metrics::Histogram;

    use super::*;

    #[test]
    fn a_busy_start_is_forgotten_and_a_long_uptime_hides_nothing() {
        let histogram = Histogram::<14>::default();
        let record = |count, ms| {
            (0..count).for_each(|_| histogram.record(Duration::from_millis(ms)));
            histogram.snapshot()
        };
        let p99 = |now, earlier| percentile(99, now, earlier);
        let (started, calm, slow) = (record(100, 500), record(50_000, 1), record(10, 500));
        assert_eq!([p99(&started, None), p99(&calm, Some(&started))], [Some(0.512), Some(0.001)]);
        assert_eq!([p99(&slow, Some(&calm)), p99(&slow, Some(&slow))], [Some(0.512), None]);
    }
}
