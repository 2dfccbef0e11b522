//! Finds the locks of a keyspace through its leases, which are far fewer than its keys.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use lock_queue::Queue;
use service_kit::Store;
use types::ColdSort;

use crate::api::Listing;
use crate::deadlock::locks_of;
use crate::error::LockError;
use crate::table::{Keyspace, Table};

pub(crate) const LOCKS_MAX: usize = 1000;

/// One lock, or none if it is free.
pub(crate) async fn one(table: &Table) -> Result<Listing, LockError> {
    table.store.barrier().await?;
    let lock = table.load(0)?.describe();
    Ok(Listing { locks: Vec::from_iter((!lock.holders.is_empty()).then_some(lock)), more: false })
}

/// The locks whose names start with `prefix` and which the caller may read.
pub(crate) async fn all(keyspace: Keyspace, prefix: String) -> Result<Listing, LockError> {
    keyspace.store.barrier().await?;
    serving::spawn_blocking(move || collect(&keyspace, &prefix)).await.map_err(|_| LockError::stopping())?
}

fn collect(keyspace: &Keyspace, prefix: &str) -> Result<Listing, LockError> {
    let names = names(&keyspace.store, prefix)?;
    let mut locks = Vec::new();
    for name in names.keys().take(LOCKS_MAX) {
        locks.extend(load(keyspace, name)?.as_ref().map(Queue::describe));
    }
    Ok(Listing { locks, more: names.len() > LOCKS_MAX })
}

/// The locks whose names start with `prefix`, each with the number of its leases.
pub(crate) fn names(store: &Store, prefix: &str) -> Result<BTreeMap<String, usize>, LockError> {
    let mut names = BTreeMap::new();
    for lease in store.leases_local()? {
        for name in locks_of(store, lease)?.into_iter().filter(|name| name.starts_with(prefix)) {
            *names.entry(name).or_default() += 1;
        }
    }
    Ok(names)
}

/// The [`LOCKS_MAX`] of these [`names`] with the longest queues.
pub(crate) fn busiest(names: BTreeMap<String, usize>) -> impl Iterator<Item = String> {
    let mut names = Vec::from_iter(names);
    names.cold_sort_by_key(|(_, leases)| Reverse(*leases));
    names.into_iter().take(LOCKS_MAX).map(|(name, _)| name)
}

/// `None` if the lock is free, or the caller may not read it.
pub(crate) fn load(keyspace: &Keyspace, name: &str) -> Result<Option<Queue>, LockError> {
    let table =
        Table { store: keyspace.store.clone(), keyspace: keyspace.name.clone(), name: name.to_owned() };
    match table.load(0) {
        Ok(queue) => Ok((!queue.entries().is_empty()).then_some(queue)),
        // Too many keys have this prefix for it to be a lock.
        Err(LockError::Conflict(_)) => Ok(None),
        Err(error) if error.is_permission_denied() => Ok(None),
        Err(error) => Err(error),
    }
}
