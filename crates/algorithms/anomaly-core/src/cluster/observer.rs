//! All that one member watches, and its report to the others.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::ColdSort;

use super::liveness::{Liveness, PeerTraffic};
use super::tracker::{Reading, Tracker};
use crate::event::Finding;
use crate::intrusion::{Intrusions, Suspicion};
use crate::metric::Metric;

/// Series that are tracked at most: the member's own, and three for each of some 300 routes.
const SERIES_MAX: usize = 1000;
/// A series without a sample for this long makes room for others.
const FORGET_AFTER_MS: u64 = 3_600_000;
/// Readings of routes in one report at most. Reports share a connection with heartbeats.
const ROUTE_READINGS_MAX: usize = 24;

/// What one member sees now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub(crate) member: String,
    pub(crate) readings: Vec<Reading>,
    pub(crate) absences: Vec<Finding>,
    pub(crate) suspicions: Vec<Suspicion>,
    /// The members whose planned stop it knows of. A member that was down itself has missed the announcement.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) stopped: Vec<String>,
}

/// Learns one member's metrics and clients.
#[derive(Debug, Default)]
pub struct Observer {
    /// Takes what clients and strangers do.
    pub intrusions: Intrusions,
    trackers: BTreeMap<(Option<String>, Metric), Tracker>,
    liveness: Liveness,
}

impl Observer {
    /// Takes one sample of a series. A second in which nothing was measured has no sample.
    pub fn observe(&mut self, now_ms: u64, metric: Metric, route: Option<&str>, value: f64) {
        let series = (route.map(str::to_owned), metric);
        let has_room =
            route.is_none() || self.trackers.len() < SERIES_MAX || self.trackers.contains_key(&series);
        if has_room && (value as f32).is_finite() {
            let is_change_expected = metric.follows_members() && self.liveness.is_settling();
            let tracker = self.trackers.entry(series).or_insert_with(|| Tracker::new(metric));
            tracker.observe(now_ms, value, is_change_expected);
        }
    }

    /// Takes a peer's announcement that it stops on purpose.
    pub fn expect_stop(&mut self, member: &str) {
        self.liveness.expect_stop(member);
    }

    /// Whether clients and leaderships are expected to move: a peer has stopped on purpose, or it or this member has just returned.
    pub fn is_settling(&self) -> bool {
        self.liveness.is_settling()
    }

    /// Is called once a second, with the time that has really passed since the last call and the traffic of every peer.
    pub fn tick(&mut self, now_ms: u64, interval_ms: u64, peers: Vec<PeerTraffic>) {
        self.liveness.observe(now_ms, interval_ms, peers);
        self.trackers
            .retain(|(route, _), tracker| route.is_none() || tracker.idle_ms(now_ms) < FORGET_AFTER_MS);
        self.intrusions.expire(now_ms);
    }

    /// Whether it has seen something that may be an event once the reports of all `members` are put together.
    pub fn has_news(&self, now_ms: u64, members: usize) -> bool {
        self.trackers.values().any(|tracker| tracker.is_suspect(now_ms))
            || !self.liveness.findings(now_ms, "").is_empty()
            || self.intrusions.may_be_burst(members)
    }

    /// The report of this member, whose name is `member`. Of the routes it covers those that deviate, and `routes`.
    pub fn report(&self, now_ms: u64, member: &str, routes: &[String]) -> Report {
        let (mut readings, mut of_routes) = (Vec::new(), Vec::new());
        for ((route, _), tracker) in &self.trackers {
            match route {
                None => readings.extend(tracker.reading(now_ms, None)),
                Some(name) if tracker.is_suspect(now_ms) || routes.contains(name) => {
                    of_routes.extend(tracker.reading(now_ms, route.clone()));
                }
                Some(_) => {}
            }
        }
        of_routes.cold_sort_by_key(|reading| reading.deviates_since_ms.is_none());
        readings.extend(of_routes.into_iter().take(ROUTE_READINGS_MAX));
        Report {
            member: member.to_owned(),
            readings,
            absences: self.liveness.findings(now_ms, member),
            suspicions: self.intrusions.suspicions(member),
            stopped: self.liveness.stopped().map(str::to_owned).collect(),
        }
    }
}
