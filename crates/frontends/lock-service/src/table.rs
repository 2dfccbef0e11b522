//! Reads and changes the keys of one lock, with the caller's rights.

use etcd_machine::{Compare, KvError, LeaseId, RangeRequest, RequestOp, ResponseOp, TxnRequest};
use lock_queue::Queue;
use lock_queue::entry::{self, Entry};
use service_kit::{Store, StoreError, ops};
use sha2::{Digest, Sha256};

use crate::error::LockError;

/// Holders and waiters of one lock. Every change of a lock reads them all.
pub(crate) const ENTRIES_MAX: usize = 4096;
/// Leaves room for lock-delay keys, and for requests that passed the limit together.
const KEYS_MAX: i64 = 4 * ENTRIES_MAX as i64;
const NAME_LEN_MAX: usize = 1024;

/// One lock of one keyspace.
#[derive(Clone)]
pub(crate) struct Table {
    pub store: Store,
    pub name: String,
}

impl Table {
    pub(crate) fn new(store: Store, name: &str) -> Result<Table, LockError> {
        if name.is_empty() || name.len() > NAME_LEN_MAX {
            return Err(LockError::Invalid(format!("a lock's name has 1 to {NAME_LEN_MAX} bytes")));
        }
        Ok(Table { store, name: name.to_owned() })
    }

    /// A linearizable read.
    pub(crate) async fn read(&self) -> Result<Queue, LockError> {
        self.store.barrier().await?;
        self.read_local()
    }

    pub(crate) fn read_local(&self) -> Result<Queue, LockError> {
        self.queue_of(self.store.range_local(&self.range())?.1)
    }

    /// Runs `operations` if the conditions hold. Returns whether they did, and the queue right afterwards.
    pub(crate) async fn change(
        &self,
        compare: Vec<Compare>,
        mut operations: Vec<RequestOp>,
    ) -> Result<(bool, Queue), LockError> {
        operations.push(RequestOp::Range(self.range()));
        let request =
            TxnRequest { compare, success: operations, failure: vec![RequestOp::Range(self.range())] };
        let mut response = match self.store.txn(request).await {
            Err(StoreError::Refused(KvError::LeaseNotFound)) => return Err(self.lost()),
            result => result?.1,
        };
        let Some(ResponseOp::Range(_, found)) = response.responses.pop() else {
            unreachable!("both branches end with a read")
        };
        Ok((response.succeeded, self.queue_of(found)?))
    }

    /// Deletes an entry and its lock-delay key. Their leases are left to expire: a session may be in use for other locks.
    pub(crate) fn delete(&self, entry: &Entry) -> Vec<RequestOp> {
        let delay = entry.claim.delay_lease.map(|lease| entry::key(&self.name, lease.0));
        [entry.key.clone()].into_iter().chain(delay).map(ops::delete).collect()
    }

    /// Renews a lease, and returns its TTL in seconds.
    pub(crate) async fn renew(&self, lease: LeaseId) -> Result<i64, LockError> {
        Ok(self.store.renew_lease(lease).await?.ok_or_else(|| self.lost())?.granted_seconds)
    }

    pub(crate) async fn renew_delay(&self, entry: &Entry) -> Result<(), LockError> {
        if let Some(lease) = entry.claim.delay_lease {
            self.store.renew_lease(lease.0).await?;
        }
        Ok(())
    }

    /// The lease of a request that brings none. Every attempt computes the same id, so a retry finds its key on any member.
    pub(crate) fn lease_for(&self, request_id: &str) -> LeaseId {
        let digest =
            Sha256::new().chain_update((self.name.len() as u64).to_be_bytes()).chain_update(&self.name);
        let digest = digest.chain_update(request_id).finalize();
        let id = LeaseId::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"));
        (id & LeaseId::MAX).max(1)
    }

    pub(crate) fn lost(&self) -> LockError {
        LockError::Lost(self.name.clone())
    }

    fn range(&self) -> RangeRequest {
        RangeRequest { limit: KEYS_MAX, ..entry::range(&self.name) }
    }

    fn queue_of(&self, found: etcd_machine::RangeResponse) -> Result<Queue, LockError> {
        if found.more {
            let (name, count) = (&self.name, found.count);
            return Err(LockError::Conflict(format!(
                "{count} keys start with \"{name}/\": a lock needs that prefix for itself"
            )));
        }
        Ok(Queue::new(&self.name, found.kvs))
    }
}
