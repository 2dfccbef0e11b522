//! Reads and changes the keys of one lock, with the caller's rights.

use etcd_machine::{LeaseId, RequestOp, Revision};
use lock_index::{Interest, KEYS_MAX, LockReader, QueueError, Waiter};
use lock_queue::Queue;
use lock_queue::entry::{self, Entry};
use service_kit::{Store, StoreError, ops};
use sha2::{Digest, Sha256};

use crate::error::LockError;
use crate::min_hold;

/// Holders and waiters of one lock. An entry has up to three keys, and requests may pass the limit together.
pub(crate) const ENTRIES_MAX: usize = KEYS_MAX / 4;
const NAME_LEN_MAX: usize = 1024;

/// A keyspace, with the caller's rights.
#[derive(Clone)]
pub(crate) struct Keyspace {
    pub name: String,
    pub store: Store,
}

/// One lock of one keyspace.
#[derive(Clone)]
pub(crate) struct Table {
    pub store: Store,
    pub keyspace: String,
    pub name: String,
}

impl Table {
    pub(crate) fn new(keyspace: Keyspace, name: &str) -> Result<Table, LockError> {
        if name.is_empty() || name.len() > NAME_LEN_MAX {
            return Err(LockError::Invalid(format!("a lock's name has 1 to {NAME_LEN_MAX} bytes")));
        }
        Ok(Table { store: keyspace.store, keyspace: keyspace.name, name: name.to_owned() })
    }

    /// Looks at the queue as this member has applied it. After a barrier or a change, that is a linearizable read.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Queue) -> T) -> Result<T, LockError> {
        self.reader().read(look).map_err(|error| self.explain(error))
    }

    /// Reads all keys as they were at `revision`, or for 0 as they are.
    pub(crate) fn load(&self, revision: Revision) -> Result<Queue, LockError> {
        Ok(self.reader().load(revision).map_err(|error| self.explain(error))?.1)
    }

    pub(crate) fn waiter(&self, fence: Revision, interest: Interest) -> Waiter {
        self.reader().waiter(fence, interest)
    }

    /// Deletes an entry and its lock-delay key. Their leases are left to expire: a session may be in use for other locks.
    pub(crate) fn delete(&self, entry: &Entry) -> Vec<RequestOp> {
        let delay = entry.claim.delay_lease.map(|lease| entry::key(&self.name, lease.0));
        [entry.key.clone()]
            .into_iter()
            .chain(delay)
            .map(ops::delete)
            .chain(min_hold::cancel(&self.name, entry))
            .collect()
    }

    /// The TTL of a lease in seconds, if this member has applied its grant and not its end.
    pub(crate) fn lease_ttl(&self, lease: LeaseId) -> Result<Option<i64>, LockError> {
        Ok(self.store.reader().lease_ttl(lease).map_err(StoreError::from)?)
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

    fn reader(&self) -> LockReader<'_> {
        let Table { store, keyspace, name } = self;
        LockReader { handle: store.handle(), keyspace, reader: store.reader(), name: name.as_bytes() }
    }

    fn explain(&self, error: QueueError) -> LockError {
        match error {
            QueueError::TooManyKeys => LockError::Conflict(format!(
                "more than {KEYS_MAX} keys start with \"{}/\": a lock needs that prefix for itself",
                self.name
            )),
            QueueError::Stopped => StoreError::Unavailable(error.to_string()).into(),
            QueueError::Read(error) => StoreError::from(error).into(),
        }
    }
}
