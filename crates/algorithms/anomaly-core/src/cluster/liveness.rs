//! Finds absent members from the traffic that consensus sends anyway, without sending any. A member that has announced its stop is
//! not absent, until it has come back or stayed away for long.

use std::collections::BTreeMap;

use crate::event::Finding;
use crate::metric::Metric;

/// Samples, a second apart, for which a peer must have been absent. Also the shortest pause that is reported, in seconds.
const ABSENT_SAMPLES: u32 = 5;
/// A peer that this process has never heard may be starting too. It has this many samples.
const STARTING_SAMPLES: u32 = 60;
/// How long a pause of this process is reported after it has ended.
const PAUSE_REPORTED_MS: u64 = 10_000;
/// Samples for which a peer may stay away after a planned stop. That allows for a reboot, as the alert about a member that is down does.
const PLANNED_STOP_SAMPLES: u32 = 600;
/// Samples after a member's return in which clients and leaderships may still move.
const SETTLING_SAMPLES: u32 = 60;

/// The counters of the connections to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerTraffic {
    /// The peer's name.
    pub name: String,
    /// Grows whenever something is sent to it, or cannot be.
    pub sent: u64,
    /// Grows whenever something arrives from it.
    pub received: u64,
    /// Grows whenever a connection to it ends.
    pub connections_lost: u64,
    /// Whether a connection to it is open.
    pub is_connected: bool,
    /// Whether consensus talks to it: one of the two leads, or nobody does. Other messages may go unanswered, as a member of an
    /// older release ignores those that it does not know.
    pub must_answer: bool,
}

#[derive(Debug)]
pub(crate) struct Liveness {
    peers: BTreeMap<String, Peer>,
    /// The last pause of this process: when it ended, and its length.
    pause: Option<(u64, u64)>,
    /// Samples for which a planned stop still explains a change of load.
    settling: u32,
}

#[derive(Debug, Default)]
struct Peer {
    traffic: PeerTraffic,
    /// Samples since anything arrived in which it was written to or disconnected. Followers do not write to each other, and a
    /// quiescent leader writes to nobody, so silence alone means nothing.
    missed: u32,
    since_ms: u64,
    stop: Option<PlannedStop>,
}

#[derive(Debug)]
struct PlannedStop {
    /// The peer's count when it announced the stop. It goes on talking for a while, which is no return.
    connections_lost: u64,
    samples_left: u32,
}

impl Default for Liveness {
    /// A process that starts is a member that returns.
    fn default() -> Liveness {
        Liveness { peers: BTreeMap::new(), pause: None, settling: SETTLING_SAMPLES }
    }
}

impl Liveness {
    pub(crate) fn expect_stop(&mut self, name: &str) {
        let peer = self.peers.entry(name.to_owned()).or_default();
        let connections_lost = peer.traffic.connections_lost;
        peer.stop = Some(PlannedStop { connections_lost, samples_left: PLANNED_STOP_SAMPLES });
        self.settling = SETTLING_SAMPLES;
    }

    /// The peers that have announced a stop, and are not back or overdue.
    pub(crate) fn stopped(&self) -> impl Iterator<Item = &str> {
        self.peers.iter().filter(|(_, peer)| peer.stop.is_some()).map(|(name, _)| name.as_str())
    }

    /// Whether a planned stop is under way, or has just ended.
    pub(crate) fn is_settling(&self) -> bool {
        self.settling > 0
    }

    /// Takes a sample of all peers, `interval_ms` after the previous one.
    pub(crate) fn observe(&mut self, now_ms: u64, interval_ms: u64, peers: Vec<PeerTraffic>) {
        if interval_ms >= u64::from(ABSENT_SAMPLES) * 1000 {
            self.pause = Some((now_ms, interval_ms));
        }
        self.peers.retain(|name, _| peers.iter().any(|peer| peer.name == *name));
        for traffic in peers {
            self.peers.entry(traffic.name.clone()).or_default().observe(now_ms, traffic);
        }
        let is_any_stopped = self.stopped().next().is_some();
        self.settling = if is_any_stopped { SETTLING_SAMPLES } else { self.settling.saturating_sub(1) };
    }

    /// The members that are absent, as `me` sees it.
    pub(crate) fn findings(&self, now_ms: u64, me: &str) -> Vec<Finding> {
        let finding = |metric, member: &str, since_ms: u64| {
            Finding::new(metric, member, now_ms.abs_diff(since_ms) as f64 / 1000.0, since_ms)
        };
        let absent = self.peers.values().filter(|peer| peer.is_absent());
        let mut findings: Vec<_> = absent
            .map(|peer| {
                let metric = if peer.traffic.is_connected { Metric::Silence } else { Metric::Disconnection };
                finding(metric, &peer.traffic.name, peer.since_ms)
            })
            .collect();
        // One member is likelier to be cut off than all the others.
        let is_alone =
            self.peers.len() > 1 && self.peers.values().all(|peer| peer.missed > 1 && peer.stop.is_none());
        if is_alone && let Some(since_ms) = findings.iter().map(|finding| finding.since_ms).max() {
            findings = vec![finding(Metric::Isolation, me, since_ms)];
        }
        if let Some((ended_ms, length_ms)) = self.pause
            && now_ms.abs_diff(ended_ms) < PAUSE_REPORTED_MS
        {
            let since_ms = ended_ms.saturating_sub(length_ms);
            findings.push(Finding::new(Metric::Pause, me, length_ms as f64 / 1000.0, since_ms));
        }
        findings
    }
}

impl Peer {
    fn observe(&mut self, now_ms: u64, traffic: PeerTraffic) {
        let is_present =
            traffic.received != self.traffic.received || (traffic.is_connected && !traffic.must_answer);
        if let Some(stop) = &mut self.stop {
            stop.samples_left -= 1;
            let is_back =
                is_present && traffic.is_connected && traffic.connections_lost > stop.connections_lost;
            if is_back || stop.samples_left == 0 {
                self.stop = None;
            }
        }
        if is_present {
            self.missed = 0;
        } else if traffic.sent != self.traffic.sent || !traffic.is_connected {
            if self.missed == 0 {
                self.since_ms = now_ms;
            }
            self.missed = self.missed.saturating_add(1);
        }
        self.traffic = traffic;
    }

    fn is_absent(&self) -> bool {
        let allowed = if self.traffic.received == 0 { STARTING_SAMPLES } else { ABSENT_SAMPLES };
        self.missed > allowed && self.stop.is_none()
    }
}
