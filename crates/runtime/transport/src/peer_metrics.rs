//! Counters for each peer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use metrics::{Counter, Histogram};
use types::NodeId;
use types::sync::lock;

use crate::duplicates::Duplicates;
use crate::visitors::Visitors;

/// Counters of one peer.
#[derive(Debug, Default)]
pub struct PeerMetrics {
    /// `etcd_network_peer_sent_bytes_total`.
    pub sent_bytes: Counter,
    /// `etcd_network_peer_received_bytes_total`.
    pub received_bytes: Counter,
    /// Messages that were dropped because the peer could not be reached or did not keep up
    /// (`etcd_network_peer_sent_failures_total`).
    pub sent_failures: Counter,
    /// Connections that were closed because of what the peer sent (`etcd_network_peer_received_failures_total`).
    pub received_failures: Counter,
    /// Lanes that are connected, of two (`etcd_network_active_peers` is 1 if it is not 0).
    pub lanes_connected: Counter,
    /// Connections to the peer that were lost (`etcd_network_disconnected_peers_total`).
    pub lanes_lost: Counter,
    /// From a probe to its answer (`etcd_network_peer_round_trip_time_seconds`).
    pub round_trip: Histogram<16, 100_000>,
    /// When the last probe left, on the node's clock.
    pub(crate) probed_at: Counter,
    /// When the last probe left that was answered.
    pub(crate) answered_probe: Counter,
    /// When the last round trip ended that was recorded.
    pub(crate) measured_at: Counter,
    dial_failure: Mutex<Option<DialFailure>>,
    /// From the first chunk of a checkpoint of this peer's until it is installed
    /// (`etcd_network_snapshot_receive_total_duration_seconds`, and `…_success`).
    pub checkpoint: Histogram<10, 100_000_000>,
    /// Checkpoints of this peer's that came to nothing (`etcd_network_snapshot_receive_failures`).
    pub checkpoints_failed: Counter,
}

/// Why a peer could not be dialed.
#[derive(Clone, Debug)]
pub struct DialFailure {
    /// The error.
    pub error: String,
    /// When it happened.
    pub at: Instant,
}

impl PeerMetrics {
    /// The failure of the last dial; `None` if that succeeded.
    pub fn dial_failure(&self) -> Option<DialFailure> {
        lock(&self.dial_failure).clone()
    }

    /// Whether both lanes to the peer are connected.
    pub(crate) fn is_connected(&self) -> bool {
        self.lanes_connected.get() >= 2
    }

    pub(crate) fn note_dial(&self, error: Option<String>) {
        *lock(&self.dial_failure) = error.map(|error| DialFailure { error, at: Instant::now() });
    }
}

/// The counters of all current peers.
#[derive(Debug, Default)]
pub struct PeerRegistry {
    peers: Mutex<BTreeMap<NodeId, Arc<PeerMetrics>>>,
    /// Who has connected lately.
    pub visitors: Visitors,
    /// Who was refused as the second process of a member.
    pub duplicates: Duplicates,
}

impl PeerRegistry {
    /// Every peer there is at the moment, with its counters.
    pub fn all(&self) -> Vec<(NodeId, Arc<PeerMetrics>)> {
        self.lock().iter().map(|(peer, counters)| (*peer, counters.clone())).collect()
    }

    /// The counters of a peer, which begin now if they are new.
    pub fn of(&self, peer: NodeId) -> Arc<PeerMetrics> {
        self.lock().entry(peer).or_default().clone()
    }

    /// Nobody talks to this peer any more.
    pub(crate) fn remove(&self, peer: NodeId) {
        self.lock().remove(&peer);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<PeerMetrics>>> {
        lock(&self.peers)
    }
}
