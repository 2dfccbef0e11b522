//! Finds absent members from the traffic that consensus sends anyway, without sending any.

use std::collections::BTreeMap;

use crate::event::Finding;
use crate::metric::Metric;

/// Samples, a second apart, for which a peer must have been absent. Also the shortest pause that is reported, in seconds.
const ABSENT_SAMPLES: u32 = 5;
/// A peer that this process has never heard may be starting too. It has this many samples.
const STARTING_SAMPLES: u32 = 60;
/// How long a pause of this process is reported after it has ended.
const PAUSE_REPORTED_MS: u64 = 10_000;

/// The counters of the connections to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerTraffic {
    /// The peer's name.
    pub name: String,
    /// Grows whenever something is sent to it, or cannot be.
    pub sent: u64,
    /// Grows whenever something arrives from it.
    pub received: u64,
    /// Whether a connection to it is open.
    pub is_connected: bool,
    /// Whether consensus talks to it: one of the two leads, or nobody does. Other messages may go unanswered, as a member of an
    /// older release ignores those that it does not know.
    pub must_answer: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Liveness {
    peers: BTreeMap<String, Peer>,
    /// The last pause of this process: when it ended, and its length.
    pause: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
struct Peer {
    traffic: PeerTraffic,
    /// Samples since anything arrived in which it was written to or disconnected. Followers do not write to each other, and a
    /// quiescent leader writes to nobody, so silence alone means nothing.
    missed: u32,
    since_ms: u64,
}

impl Liveness {
    /// Takes a sample of all peers, `interval_ms` after the previous one.
    pub(crate) fn observe(&mut self, now_ms: u64, interval_ms: u64, peers: Vec<PeerTraffic>) {
        if interval_ms >= u64::from(ABSENT_SAMPLES) * 1000 {
            self.pause = Some((now_ms, interval_ms));
        }
        self.peers.retain(|name, _| peers.iter().any(|peer| peer.name == *name));
        for traffic in peers {
            self.peers.entry(traffic.name.clone()).or_default().observe(now_ms, traffic);
        }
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
        let is_alone = self.peers.len() > 1 && self.peers.values().all(|peer| peer.missed > 1);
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
        if traffic.received != self.traffic.received || (traffic.is_connected && !traffic.must_answer) {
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
        self.missed > if self.traffic.received == 0 { STARTING_SAMPLES } else { ABSENT_SAMPLES }
    }
}
