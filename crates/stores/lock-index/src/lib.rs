//! The queues of contended locks, kept in memory from a replica's events.
//!
//! ```text
//!   LockReader::read ──▶ is the lock followed? ── no ──▶ read its few keys
//!                              │ yes
//!   applied events ──▶ Replica ──▶ Followed: the queue ──▶ wakes the waiters that a change concerns
//! ```
//!
//! A lock's keys are sorted by lease and its queue by revision, so only a read of all keys could find an entry's place. A lock is
//! therefore followed while somebody waits for it on this member, or its queue is long. The index is a cache, and is never stored.
//!
//! Invariant:
//!   AsFreshAsTheStore  a read shows every change up to [`Handle::revision`]; if events were missed, the keys are read again
//!
//! Each event asserts it, and the queue's own Exclusion and QueueOrder. If one is broken, that lock's keys are read again.

mod followed;
mod planted;
mod replica;

use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{RangeRequest, ReadError, Reader, Revision};
use etcd_store::Handle;
use lock_queue::Queue;
use lock_queue::entry::Entry;
use sim_hooks::knob;
use tokio::sync::Notify;

use crate::followed::WaiterId;
pub use crate::followed::{Interest, PLACES_ANNOUNCED, Stall};
use crate::replica::Replica;
pub use crate::replica::stalls;

/// The most keys below a lock's prefix.
pub const KEYS_MAX: usize = 16_384;

knob! {
    /// A lock with this many keys is followed even if nobody waits for it here.
    const FOLLOW_FROM_KEYS: usize = 8, simulated: 1..=3;
    /// The prefix may hold data, whose values are dropped page by page.
    const PAGE_BYTES: usize = 1 << 20, simulated: 1..=512;
}

/// Reads one lock of one replica.
pub struct LockReader<'a> {
    /// The replica.
    pub handle: &'a Handle,
    /// Its keyspace, for reports.
    pub keyspace: &'a str,
    /// Has the caller's rights.
    pub reader: Reader,
    /// The lock's name, without the slash.
    pub name: &'a [u8],
}

/// Why a queue cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The prefix is used for something else.
    #[error("more than {KEYS_MAX} keys have the lock's prefix")]
    TooManyKeys,
    /// The replica has failed.
    #[error("the replica has stopped")]
    Stopped,
    /// The store refuses.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// An entry's wait. The lock is followed for as long as this lives.
pub struct Waiter {
    replica: Arc<Replica>,
    name: Bytes,
    id: WaiterId,
    notify: Arc<Notify>,
}

impl LockReader<'_> {
    /// Calls `look` with the queue as this member has applied it. `look` must not read a lock itself.
    ///
    /// # Errors
    /// [`QueueError`].
    pub fn read<T>(&self, look: impl FnOnce(&Queue) -> T) -> Result<T, QueueError> {
        if self.handle.has_failed() {
            return Err(QueueError::Stopped);
        }
        if let Some(replica) = Replica::find(self.handle)
            && let Some(followed) = replica.current().locks.get_mut(self.name)
        {
            // Beginning a listing checks the caller's rights and the store's alarms, and reads no key.
            self.reader.list(self.range(0))?;
            return Ok(look(followed.queue(&|| self.load(0))?));
        }
        let (_, queue) = self.load(0)?;
        if queue.key_count() >= FOLLOW_FROM_KEYS.get() {
            Replica::open(self.handle, self.keyspace).current().follow(Bytes::copy_from_slice(self.name));
        }
        Ok(look(&queue))
    }

    /// Reads all keys as they were at `revision`, or for 0 as they are. Returns the store's revision too.
    ///
    /// # Errors
    /// [`QueueError`].
    pub fn load(&self, revision: Revision) -> Result<(Revision, Queue), QueueError> {
        let name = String::from_utf8_lossy(self.name);
        let mut listing = self.reader.list(self.range(revision))?;
        let mut entries = Vec::new();
        loop {
            let page = listing.page(PAGE_BYTES.get())?;
            entries.extend(page.part.kvs.iter().map(|pair| parse(&name, pair)));
            if entries.len() > KEYS_MAX {
                return Err(QueueError::TooManyKeys);
            }
            if page.is_last {
                return Ok((listing.revision(), Queue::of(&name, entries)));
            }
        }
    }

    /// Begins to wait for the entry with this fence. [`read`](LockReader::read) the queue after this, and before each sleep.
    pub fn waiter(&self, fence: Revision, interest: Interest) -> Waiter {
        let replica = Replica::open(self.handle, self.keyspace);
        let name = Bytes::copy_from_slice(self.name);
        let (id, notify) = replica.current().follow(name.clone()).add_waiter(fence, interest);
        Waiter { replica, name, id, notify }
    }

    fn range(&self, revision: Revision) -> RangeRequest {
        // `0` is the character after the slash.
        let [key, range_end] = [b"/", b"0"].map(|end| Bytes::from([self.name, &end[..]].concat()));
        RangeRequest { key, range_end, revision, ..RangeRequest::default() }
    }
}

impl Waiter {
    /// Sleeps until something may have happened that its [`Interest`] names.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let Some(followed) = self.replica.current().locks.get_mut(&self.name) {
            followed.remove_waiter(self.id);
        }
    }
}

/// The key is copied, because it may be a slice of a whole log entry or block.
fn parse(name: &str, pair: &etcd_machine::KeyValue) -> Entry {
    Entry { key: Bytes::copy_from_slice(&pair.key), ..Entry::parse(name, pair.clone()) }
}
