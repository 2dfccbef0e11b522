//! A node's metrics: atomics that any thread updates and a front-end reads.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use metrics::{Counter, Histogram};
use transport::{PeerMetrics, PeerRegistry, Visitor};
use types::NodeId;

/// A node's counters since it started. Names follow etcd's metrics of the same meaning.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Whether a leader is known (`etcd_server_has_leader`).
    pub has_leader: AtomicBool,
    /// Whether this node leads (`etcd_server_is_leader`).
    pub is_leader: AtomicBool,
    /// Changes of the known leader to another one (`etcd_server_leader_changes_seen_total`).
    pub leader_changes: Counter,
    /// The last committed slot (`etcd_server_proposals_committed_total`).
    pub proposals_committed: Counter,
    /// The last applied slot (`etcd_server_proposals_applied_total`).
    pub proposals_applied: Counter,
    /// Commands of this node's clients without an outcome yet (`etcd_server_proposals_pending`).
    pub proposals_pending: Counter,
    /// Commands that ended without being applied (`etcd_server_proposals_failed_total`).
    pub proposals_failed: Counter,
    /// Linearizable reads that were refused (`etcd_server_read_indexes_failed_total`).
    pub reads_failed: Counter,
    /// Linearizable reads that were not served in time (`etcd_server_slow_read_indexes_total`).
    pub reads_slow: Counter,
    /// Batches of entries that took longer than [`SLOW_APPLY`] to apply (`etcd_server_slow_apply_total`).
    pub applies_slow: Counter,
    /// How often the leader's timer ran more than one heartbeat interval late
    /// (`etcd_server_heartbeat_send_failures_total`).
    pub heartbeats_late: Counter,
    /// How long a sync of the log takes (`etcd_disk_wal_fsync_duration_seconds`).
    pub log_sync: Histogram<14>,
    /// How long one batch takes to apply and commit (`etcd_disk_backend_commit_duration_seconds`).
    pub state_write: Histogram<14>,
    /// Bytes written to the log (`etcd_disk_wal_write_bytes_total`).
    pub log_bytes: Counter,
    /// Bytes of the log that were read again to find damage (`althing_scrub_bytes_total`).
    pub scrub_bytes: Counter,
    /// Damaged sectors that the scrub found (`althing_scrub_damage_total`).
    pub scrub_damage: Counter,
    /// Bytes of the state's tables that were read again to find damage (`althing_state_scrub_bytes_total`).
    pub state_scrub_bytes: Counter,
    /// Whether a damaged state was set aside and the new one has not caught up.
    pub state_rebuilding: AtomicBool,
    /// Rebuilds of a damaged state that were completed (`althing_state_rebuilds_total`).
    pub state_rebuilds: Counter,
    /// States that were digested, to be compared with the other members' (`althing_state_audits_total`).
    pub state_audits: Counter,
    /// Comparisons in which the members' digests differed (`althing_state_mismatches_total`).
    pub state_mismatches: Counter,
    /// Records of the log that could not be read when this run began (`althing_log_damaged_at_start`).
    pub damaged_at_start: Counter,
    /// Whether a peer's checkpoint is being installed (`etcd_server_snapshot_apply_in_progress_total`).
    pub installing: AtomicBool,
    /// How long an installation takes (`etcd_snap_db_save_total_duration_seconds`).
    pub install: Histogram<10, 100_000_000>,
    /// The requests of clients, which the front-ends count.
    pub traffic: crate::Traffic,
    pub(crate) peers: Arc<PeerRegistry>,
}

impl Metrics {
    /// Every current peer, with its counters.
    pub fn peers(&self) -> Vec<(NodeId, Arc<PeerMetrics>)> {
        self.peers.all()
    }

    /// Takes the connections to the peer port since the last call.
    pub fn take_visitors(&self) -> Vec<Visitor> {
        self.peers.visitors.take()
    }

    /// The second processes of other members, which keep dialing this one.
    pub fn duplicates(&self) -> Vec<transport::Duplicate> {
        self.peers.duplicates.current(std::time::Instant::now())
    }
}

/// A batch that takes longer counts as slow, as in etcd.
pub(crate) const SLOW_APPLY: Duration = Duration::from_millis(100);
