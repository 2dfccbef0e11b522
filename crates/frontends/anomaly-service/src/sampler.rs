//! Once a second, turns the member's counters into samples and its access log into input for the intrusion rules.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anomaly_core::{Intrusions, Metric, PeerTraffic};
use metrics::HistogramSnapshot;
use service_kit::MemberInfo;
use serving::access_log::{Access, AccessKind};

use crate::source::Source;
use crate::state::{Monitor, now_ms};
use crate::strangers::Strangers;

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// The use of processor and memory is read from files, and so less often.
const RESOURCES_EVERY: Duration = Duration::from_secs(5);
/// Changes of leader are counted over this many samples.
const LEADER_SAMPLES: usize = 60;
/// Connections to a peer that is up: one for control and one for bulk.
const LANES: u64 = 2;

/// A value of one series: of the member, or of a route.
type Sample = (Metric, Option<String>, f64);

/// A sum and what it is divided by, both since the start. A sample is the quotient of their increases.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Total {
    sum: f64,
    divisor: f64,
}

/// A metric, a route, and the group or peer that a total belongs to.
type Totals = BTreeMap<(Metric, Option<String>, u64), Total>;

struct Sampler<S> {
    monitor: Arc<Monitor>,
    source: S,
    started: Instant,
    sampled: Instant,
    totals: Totals,
    /// At the previous sample.
    all_leader_changes: u64,
    /// The count of unplanned changes at each of the latest samples.
    leader_changes: VecDeque<u64>,
    /// When processor time was last read, and what it was.
    cpu: Option<(Instant, Duration)>,
    strangers: Strangers,
}

impl Monitor {
    /// Samples `source` and exchanges reports with the peers, until the member stops.
    pub fn start(self: &Arc<Self>, source: impl Source) {
        let now = Instant::now();
        let mut sampler = Sampler {
            monitor: self.clone(),
            source,
            started: now,
            sampled: now,
            totals: Totals::new(),
            // The first leader that a process sees is no change.
            all_leader_changes: 1,
            leader_changes: VecDeque::new(),
            cpu: None,
            strangers: Strangers::default(),
        };
        self.host.spawn(async move {
            loop {
                tokio::time::sleep(SAMPLE_EVERY).await;
                serving::catch_panic("monitor sampling", Box::pin(async { sampler.sample() })).await.ok();
            }
        });
        self.start_exchange();
        self.start_announcing_stops();
    }
}

impl<S: Source> Sampler<S> {
    fn sample(&mut self) {
        let monitor = self.monitor.clone();
        let (host, groups) = (&monitor.host, self.source.groups());
        let Some(default) = groups.iter().find(|group| group.cluster_id() == host.cluster_id()) else {
            return;
        };
        let interval = std::mem::replace(&mut self.sampled, Instant::now()).elapsed();
        let totals = self.read_totals(&groups, default);
        let mut samples = quotients(&std::mem::replace(&mut self.totals, totals), &self.totals);
        samples.push(self.leader_changes(default));
        samples.extend(self.resources());
        let (now_ms, members) = (now_ms(), host.members());

        let observer = &mut monitor.state().observer;
        observer.tick(now_ms, interval.as_millis() as u64, peer_traffic(default, &members));
        for (metric, route, value) in samples {
            observer.observe(now_ms, metric, route.as_deref(), value);
        }
        for access in host.users().access_log().take() {
            note_access(&mut observer.intrusions, now_ms, &access);
        }
        self.strangers.sample(now_ms, default, &members, &mut observer.intrusions);
        if observer.has_news(now_ms, members.len()) {
            monitor.news.notify_one();
        }
        if !observer.intrusions.users_in_doubt().is_empty() {
            monitor.doubts.notify_one();
        }
    }

    fn read_totals(&self, groups: &[node::Handle], default: &node::Handle) -> Totals {
        let (mut totals, uptime) = (Totals::new(), self.started.elapsed().as_secs_f64());
        let rate = |count: u64| Total { sum: count as f64, divisor: uptime };
        let per = |sum: f64, count: u64| Total { sum, divisor: count as f64 };
        let mean = |histogram: HistogramSnapshot| per(histogram.sum_seconds, histogram.count);
        let mut failures = 0;
        for group in groups {
            let (id, metrics) = (group.cluster_id(), group.metrics());
            totals.insert((Metric::LogSync, None, id), mean(metrics.log_sync.snapshot()));
            totals.insert((Metric::StateWrite, None, id), mean(metrics.state_write.snapshot()));
            failures +=
                metrics.proposals_failed.get() + metrics.reads_failed.get() + metrics.reads_slow.get();
        }
        totals.insert((Metric::FailureRate, None, 0), rate(failures));
        for (id, peer) in default.metrics().peers() {
            totals.insert((Metric::RoundTrip, None, id.0), mean(peer.round_trip.snapshot()));
        }
        let requests = self.source.requests();
        // Many failures are counted both by a group and by a service, so the higher rate counts.
        totals.insert((Metric::FailureRate, None, 1), rate(requests.errors));
        totals.insert((Metric::RequestRate, None, 0), rate(requests.count));
        totals.insert((Metric::RequestTime, None, 0), per(requests.seconds, requests.count));
        for route in self.source.routes() {
            let series = |metric| (metric, Some(route.route.clone()), 0);
            totals.insert(series(Metric::RouteRate), rate(route.requests));
            totals.insert(series(Metric::RouteErrors), per(route.errors as f64, route.requests));
            totals.insert(series(Metric::RouteTime), per(route.seconds, route.requests));
        }
        totals
    }

    fn leader_changes(&mut self, default: &node::Handle) -> Sample {
        let all = default.metrics().leader_changes.get().max(self.all_leader_changes);
        let new = all - std::mem::replace(&mut self.all_leader_changes, all);
        let mut state = self.monitor.state();
        // A stop moves leaderships more than once: the member hands them over, and the cluster then evens them out, also after its return.
        if !state.observer.is_settling() {
            state.unplanned_leader_changes += new;
        }
        let total = state.unplanned_leader_changes;
        if self.leader_changes.len() == LEADER_SAMPLES {
            self.leader_changes.pop_front();
        }
        self.leader_changes.push_back(total);
        (Metric::LeaderChanges, None, (total - self.leader_changes[0]) as f64)
    }

    fn resources(&mut self) -> Vec<Sample> {
        if self.cpu.is_some_and(|(read_at, _)| read_at.elapsed() < RESOURCES_EVERY) {
            return Vec::new();
        }
        let Ok(usage) = os::usage(None) else { return Vec::new() };
        let mut samples = vec![(Metric::Memory, None, usage.resident_bytes as f64)];
        if let Some((read_at, before)) = self.cpu.replace((Instant::now(), usage.cpu)) {
            samples.push((
                Metric::Cpu,
                None,
                usage.cpu.saturating_sub(before).div_duration_f64(read_at.elapsed()),
            ));
        }
        samples
    }
}

/// A sample for each series that has advanced. Of several groups the slowest counts, and of several peers the nearest.
fn quotients(before: &Totals, now: &Totals) -> Vec<Sample> {
    let mut samples = BTreeMap::new();
    for (key @ (metric, route, _), total) in now {
        // A total falls when a keyspace is deleted, or a route is deleted and added again.
        let Some(earlier) = before.get(key).filter(|it| total.divisor > it.divisor && total.sum >= it.sum)
        else {
            continue;
        };
        let value = (total.sum - earlier.sum) / (total.divisor - earlier.divisor);
        let choose = if *metric == Metric::RoundTrip { f64::min } else { f64::max };
        samples.entry((*metric, route)).and_modify(|other| *other = choose(*other, value)).or_insert(value);
    }
    samples.into_iter().map(|((metric, route), value)| (metric, route.clone(), value)).collect()
}

/// Of the members that have started at least once.
fn peer_traffic(default: &node::Handle, members: &[MemberInfo]) -> Vec<PeerTraffic> {
    let mut traffic = Vec::new();
    for (id, peer) in default.metrics().peers() {
        let member = members.iter().find(|member| member.id == id && !member.name.is_empty());
        traffic.extend(member.map(|member| PeerTraffic {
            name: member.name.clone(),
            sent: peer.sent_bytes.get() + peer.sent_failures.get(),
            received: peer.received_bytes.get(),
            connections_lost: peer.lanes_lost.get(),
            is_connected: peer.lanes_connected.get() >= LANES,
            must_answer: default.leader().is_none_or(|leader| leader == id || leader == default.id()),
        }));
    }
    traffic
}

fn note_access(rules: &mut Intrusions, now_ms: u64, Access { address, user, kind }: &Access) {
    match (kind, user.as_deref()) {
        (AccessKind::LoginFailed, user) => rules.login_failed(now_ms, *address, user),
        (AccessKind::Denied(operation), user) => rules.denied(now_ms, *address, user, operation),
        (AccessKind::Authenticated, Some(user)) => rules.authenticated(now_ms, *address, user),
        (AccessKind::Read { hash, keys }, Some(user)) => rules.read(now_ms, *address, user, *hash, *keys),
        (AccessKind::Authenticated | AccessKind::Read { .. }, None) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_group_and_the_nearest_peer_count_and_an_idle_or_reset_series_has_no_sample() {
        let totals = |rows: &[(Metric, u64, f64, f64)]| -> Totals {
            rows.iter()
                .map(|&(metric, part, sum, divisor)| ((metric, None, part), Total { sum, divisor }))
                .collect()
        };
        let before = totals(&[
            (Metric::LogSync, 1, 1.0, 10.0),
            (Metric::LogSync, 2, 1.0, 10.0),
            (Metric::RoundTrip, 1, 0.0, 0.0),
            (Metric::RoundTrip, 2, 0.0, 0.0),
            (Metric::RequestTime, 0, 5.0, 5.0),
            (Metric::RequestRate, 0, 500.0, 9.0),
        ]);
        let now = totals(&[
            (Metric::LogSync, 1, 2.0, 14.0),
            (Metric::LogSync, 2, 2.0, 12.0),
            (Metric::RoundTrip, 1, 3.0, 1.0),
            (Metric::RoundTrip, 2, 0.25, 1.0),
            (Metric::RequestTime, 0, 5.0, 5.0),
            (Metric::RequestRate, 0, 20.0, 10.0),
        ]);
        assert_eq!(quotients(&before, &now), [(Metric::LogSync, None, 0.5), (Metric::RoundTrip, None, 0.25)]);
    }
}
