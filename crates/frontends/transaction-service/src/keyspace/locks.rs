//! Lets branches wait for the lock table.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;
use transaction_contract::operation::Concurrency;
use transaction_contract::participant::{BranchError, BranchStart, ErrorKind};
use transaction_contract::xid::TransactionId;
use types::sync::lock;

use super::lock_table::{Age, Key, LockTable, Loss, Mode};

/// The locks of all keyspaces.
#[derive(Default)]
pub(super) struct Locks(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    table: LockTable,
    wakers: BTreeMap<Age, watch::Sender<()>>,
}

/// One branch's locks and requests. They are released when it is dropped.
pub(super) struct BranchLocks {
    locks: Arc<Locks>,
    age: Age,
    keyspace: Arc<str>,
    deadline: Instant,
    woken: watch::Receiver<()>,
}

impl Locks {
    pub(super) fn join(self: &Arc<Locks>, start: &BranchStart, keyspace: Arc<str>) -> BranchLocks {
        let age = Age { timestamp: start.timestamp, attempt: start.xid.attempt };
        let woken = self.change(|Waiting { table, wakers }| {
            table.join(age, &start.xid.transaction, start.concurrency == Concurrency::Timestamp);
            wakers.entry(age).or_default().subscribe()
        });
        BranchLocks { locks: self.clone(), age, keyspace, deadline: start.deadline, woken }
    }

    /// Changes the table, and wakes the transactions that this concerns.
    fn change<T>(&self, change: impl FnOnce(&mut Waiting) -> T) -> T {
        let mut waiting = lock(&self.0);
        let result = change(&mut waiting);
        for age in waiting.table.take_woken() {
            if let Some(waker) = waiting.wakers.get(&age) {
                waker.send_replace(());
            }
        }
        result
    }
}

impl BranchLocks {
    /// Fails if the transaction has lost against another.
    pub(super) fn check_alive(&self) -> Result<(), BranchError> {
        self.locks.change(|waiting| waiting.table.check_alive(self.age)).map_err(conflict)
    }

    /// See [`LockTable::begin_prepare`].
    pub(super) fn begin_prepare(&self) -> Result<(), BranchError> {
        self.locks.change(|waiting| waiting.table.begin_prepare(self.age)).map_err(conflict)
    }

    /// Waits for a lock, at most until the transaction's deadline.
    pub(super) async fn acquire(&self, key: &Bytes, mode: Mode) -> Result<(), BranchError> {
        let place = Key { keyspace: self.keyspace.clone(), key: key.clone() };
        let mut woken = self.woken.clone();
        loop {
            woken.mark_unchanged();
            if self.locks.change(|waiting| waiting.table.request(self.age, &place, mode)).map_err(conflict)? {
                return Ok(());
            }
            if tokio::time::timeout_at(self.deadline, woken.changed()).await.is_err() {
                let key = String::from_utf8_lossy(key);
                return Err(BranchError::new(
                    ErrorKind::Timeout,
                    format_args!("timed out waiting for the lock on {key:?}"),
                ));
            }
        }
    }

    #[cfg(test)]
    pub(super) fn release_all(&self) {
        self.locks.change(|waiting| waiting.table.release(self.age, |key| key.keyspace == self.keyspace));
    }
}

impl Drop for BranchLocks {
    fn drop(&mut self) {
        self.locks.change(|Waiting { table, wakers }| {
            if table.leave(self.age, &self.keyspace) {
                wakers.remove(&self.age);
            }
        });
    }
}

fn conflict(loss: Loss) -> BranchError {
    let message = match loss {
        Loss::Deadlock(cycle) => {
            let names: Vec<String> =
                cycle.iter().chain(cycle.first()).map(TransactionId::to_string).collect();
            format!("deadlock, in which this transaction is the youngest: {}", names.join(" waits for "))
        }
        Loss::Wounded { by, key } => {
            format!("the older transaction {by} needs {:?}", String::from_utf8_lossy(&key))
        }
    };
    BranchError::new(ErrorKind::Conflict, message)
}
