//! A node's metrics: atomics that any thread updates and a front-end reads.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use kv::{Response, ResponseOp};
use metrics::{Counter, Histogram};
use transport::{PeerMetrics, PeerRegistry};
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
    pub(crate) peers: Arc<PeerRegistry>,
}

impl Metrics {
    /// Every current peer, with its counters.
    pub fn peers(&self) -> Vec<(NodeId, Arc<PeerMetrics>)> {
        self.peers.all()
    }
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

/// Applying one group of entries should take less. As in etcd.
pub(crate) const SLOW_APPLY: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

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
