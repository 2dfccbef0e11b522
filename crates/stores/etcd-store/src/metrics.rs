//! The counters of keys and leases.

use etcd_machine::{Response, ResponseOp};
use metrics::{Counter, Histogram};

/// A store's counters since its node started. Names follow etcd's metrics of the same meaning.
#[derive(Debug, Default)]
pub struct StoreMetrics {
    /// What commands did to the store, and reads (`etcd_mvcc_…_total`).
    pub operations: Operations,
    /// Leases that came (`etcd_debugging_lease_granted_total`), with their times to live
    /// (`etcd_debugging_lease_ttl_total`).
    pub lease_ttls: Histogram<24, 1, 1>,
    /// Leases that went (`etcd_debugging_lease_revoked_total`).
    pub leases_revoked: Counter,
    /// Leases that were renewed through this node (`etcd_debugging_lease_renewed_total`).
    pub leases_renewed: Counter,
    /// Leases that ran out while this node led (`etcd_debugging_server_lease_expired_total`).
    pub leases_expired: Counter,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_counts_if_it_does_more_than_one_thing() {
        let operations = Operations::default();
        let put = || ResponseOp::Put(1, etcd_machine::PutResponse::default());
        let txn = |responses| etcd_machine::TxnResponse { responses, ..etcd_machine::TxnResponse::default() };
        operations.count(&[put()]);
        operations.count_command(&Response::Txn(txn(vec![put(), ResponseOp::Txn(txn(vec![put()]))])));
        operations.count_command(&Response::Put(etcd_machine::PutResponse::default()));
        assert_eq!((operations.puts.get(), operations.txns.get()), (4, 1));
    }
}
