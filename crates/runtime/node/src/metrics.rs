//! A node's metrics: atomics that any thread updates and a front-end reads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv::{Response, ResponseOp};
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
    /// What commands did to the store, and reads (`etcd_mvcc_…_total`).
    pub operations: Operations,
    /// Linearizable reads that were refused (`etcd_server_read_indexes_failed_total`).
    pub reads_failed: Counter,
    /// Linearizable reads that were not served in time (`etcd_server_slow_read_indexes_total`).
    pub reads_slow: Counter,
    /// Groups of entries that took longer than [`SLOW_APPLY`] (`etcd_server_slow_apply_total`).
    pub applies_slow: Counter,
    /// Times that the leader was held up for longer than a heartbeat may be late
    /// (`etcd_server_heartbeat_send_failures_total`).
    pub heartbeats_late: Counter,
    /// Leases that came (`etcd_debugging_lease_granted_total`), with their times to live
    /// (`etcd_debugging_lease_ttl_total`).
    pub lease_ttls: Histogram<24, 1, 1>,
    /// Leases that went (`etcd_debugging_lease_revoked_total`).
    pub leases_revoked: Counter,
    /// Leases that this node renewed, as the leader (`etcd_debugging_lease_renewed_total`).
    pub leases_renewed: Counter,
    /// Leases that ran out while this node led (`etcd_debugging_server_lease_expired_total`).
    pub leases_expired: Counter,
    /// How long a sync of the log takes (`etcd_disk_wal_fsync_duration_seconds`).
    pub log_sync: Histogram<14>,
    /// How long the state engine takes to write one group (`etcd_disk_backend_commit_duration_seconds`).
    pub state_write: Histogram<14>,
    /// Bytes written to the log (`etcd_disk_wal_write_bytes_total`).
    pub log_bytes: Counter,
    /// Bytes of the log that were read again to find damage (`althing_scrub_bytes_total`).
    pub scrub_bytes: Counter,
    /// Damaged sectors that were found so (`althing_scrub_damage_total`).
    pub scrub_damage: Counter,
    /// Bytes of the state's tables that were read again to find damage (`althing_state_scrub_bytes_total`).
    pub state_scrub_bytes: Counter,
    /// Whether a damaged state was set aside and the new one has not caught up.
    pub state_rebuilding: AtomicBool,
    /// Rebuilds of a damaged state that were completed (`althing_state_rebuilds_total`).
    pub state_rebuilds: Counter,
    /// States that were digested, to be compared with the other members' (`althing_state_audits_total`).
    pub state_audits: Counter,
    /// Comparisons that found another state at some member (`althing_state_mismatches_total`).
    pub state_mismatches: Counter,
    /// Records of the log that could not be read when this run began (`althing_log_damaged_at_start`).
    pub damaged_at_start: Counter,
    /// Whether a checkpoint is being put in the place of the state (`etcd_server_snapshot_apply_in_progress_total`).
    pub installing: AtomicBool,
    /// How long that takes (`etcd_snap_db_save_total_duration_seconds`).
    pub install: Histogram<10, 100_000_000>,
    peers: Mutex<BTreeMap<NodeId, Arc<PeerMetrics>>>,
}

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
    /// From the first chunk of a checkpoint of this peer's until it is installed
    /// (`etcd_network_snapshot_receive_total_duration_seconds`, and `…_success`).
    pub checkpoint: Histogram<10, 100_000_000>,
    /// Checkpoints of this peer's that came to nothing (`etcd_network_snapshot_receive_failures`).
    pub checkpoints_failed: Counter,
}

/// What was done to the store, as etcd counts it.
#[derive(Debug, Default)]
pub struct Operations {
    /// Ranges read, alone or in a transaction.
    pub ranges: Counter,
    /// Keys put.
    pub puts: Counter,
    /// Ranges deleted, whatever was in them.
    pub deletes: Counter,
    /// Transactions of more than one operation.
    pub txns: Counter,
}

impl Operations {
    /// Counts what a transaction did, or a command that stands for one of a single operation.
    pub fn count(&self, done: &[ResponseOp]) {
        self.txns.add(u64::from(self.count_each(done) > 1));
    }

    /// Counts what a command did.
    pub(crate) fn count_command(&self, response: &Response) {
        match response {
            Response::Put(_) => self.puts.add(1),
            Response::DeleteRange(_) => self.deletes.add(1),
            Response::Txn(txn) => self.count(&txn.responses),
            _ => {}
        }
    }

    /// Returns how many operations there were.
    fn count_each(&self, done: &[ResponseOp]) -> usize {
        let one = |counter: &Counter| {
            counter.add(1);
            1
        };
        let count = |op: &ResponseOp| match op {
            ResponseOp::Range(..) => one(&self.ranges),
            ResponseOp::Put(..) => one(&self.puts),
            ResponseOp::DeleteRange(..) => one(&self.deletes),
            ResponseOp::Txn(txn) => self.count_each(&txn.responses),
        };
        done.iter().map(count).sum()
    }
}

/// A number that threads add to without ordering anything else by it.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// The number.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds to it.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Takes from it what was added.
    pub fn subtract(&self, count: u64) {
        self.0.fetch_sub(count, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
}

/// A histogram of durations whose bucket bounds double, as all of etcd's own do. `FIRST` is the first bound; it and the
/// sum are kept in units of which `PER_SECOND` make a second.
#[derive(Debug)]
pub struct Histogram<
    const BUCKETS: usize,
    const FIRST: u64 = 1_000_000,
    const PER_SECOND: u64 = 1_000_000_000,
> {
    buckets: [Counter; BUCKETS],
    above: Counter,
    sum: Counter,
}

/// A histogram at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bound in seconds and count at or below it, ascending; counts are cumulative.
    pub buckets: Vec<(f64, u64)>,
    /// How many durations there were.
    pub count: u64,
    /// Their sum in seconds.
    pub sum_seconds: f64,
}

/// Applying one group of entries should take less. As in etcd.
pub(crate) const SLOW_APPLY: Duration = Duration::from_millis(100);

impl<const BUCKETS: usize, const FIRST: u64, const PER_SECOND: u64> Default
    for Histogram<BUCKETS, FIRST, PER_SECOND>
{
    fn default() -> Self {
        Histogram {
            buckets: std::array::from_fn(|_| Counter::default()),
            above: Counter::default(),
            sum: Counter::default(),
        }
    }
}

impl<const BUCKETS: usize, const FIRST: u64, const PER_SECOND: u64> Histogram<BUCKETS, FIRST, PER_SECOND> {
    /// Counts one duration.
    pub fn record(&self, took: Duration) {
        let units = took.as_nanos() * u128::from(PER_SECOND) / 1_000_000_000;
        let units = u64::try_from(units).unwrap_or(u64::MAX);
        self.sum.add(units);
        let bound = |index: usize| u128::from(FIRST) << index;
        match (0..BUCKETS).find(|index| u128::from(units) <= bound(*index)) {
            Some(index) => self.buckets[index].add(1),
            None => self.above.add(1),
        }
    }

    /// Returns the counts so far.
    pub fn snapshot(&self) -> HistogramSnapshot {
        let per_second = PER_SECOND as f64;
        let mut count = 0;
        let mut bound_seconds = FIRST as f64 / per_second;
        let mut buckets = Vec::with_capacity(BUCKETS);
        for bucket in &self.buckets {
            count += bucket.get();
            buckets.push((bound_seconds, count));
            bound_seconds *= 2.0;
        }
        let sum_seconds = self.sum.get() as f64 / per_second;
        HistogramSnapshot { buckets, count: count + self.above.get(), sum_seconds }
    }
}

impl Metrics {
    /// Every peer there is at the moment, with its counters.
    pub fn peers(&self) -> Vec<(NodeId, Arc<PeerMetrics>)> {
        self.lock().iter().map(|(peer, counters)| (*peer, counters.clone())).collect()
    }

    /// The counters of a peer, which begin now if they are new.
    pub(crate) fn peer(&self, peer: NodeId) -> Arc<PeerMetrics> {
        self.lock().entry(peer).or_default().clone()
    }

    /// Nobody talks to this peer any more.
    pub(crate) fn forget_peer(&self, peer: NodeId) {
        self.lock().remove(&peer);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<PeerMetrics>>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_double_and_are_cumulative() {
        let histogram = Histogram::<3>::default();
        for millis in [1, 2, 3, 9] {
            histogram.record(Duration::from_millis(millis));
        }
        let snapshot = histogram.snapshot();
        assert_eq!(snapshot.buckets, [(0.001, 1), (0.002, 2), (0.004, 3)]);
        assert_eq!(snapshot.count, 4);
        assert!((snapshot.sum_seconds - 0.015).abs() < 1e-9);
    }

    /// A lease may be granted for 285 years: nanoseconds would overflow with the third.
    #[test]
    fn times_to_live_are_counted_in_seconds() {
        let histogram = Histogram::<24, 1, 1>::default();
        for seconds in [1, 60, 9_000_000_000, 9_000_000_000, 9_000_000_000] {
            histogram.record(Duration::from_secs(seconds));
        }
        let snapshot = histogram.snapshot();
        assert_eq!((snapshot.buckets[0], snapshot.buckets[6]), ((1.0, 1), (64.0, 2)));
        assert_eq!((snapshot.count, snapshot.sum_seconds), (5, 27_000_000_061.0));
    }

    #[test]
    fn a_transaction_counts_if_it_does_more_than_one_thing() {
        let operations = Operations::default();
        let put = || ResponseOp::Put(1, kv::PutResponse::default());
        let txn = |responses| kv::TxnResponse { responses, ..kv::TxnResponse::default() };
        operations.count(&[put()]);
        operations.count_command(&Response::Txn(txn(vec![put(), ResponseOp::Txn(txn(vec![put()]))])));
        operations.count_command(&Response::Put(kv::PutResponse::default()));
        assert_eq!((operations.puts.get(), operations.txns.get()), (4, 1));
    }
}
