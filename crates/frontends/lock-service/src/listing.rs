//! Finds the locks of a keyspace through its leases, which are far fewer than its keys.

use std::collections::BTreeSet;

use crate::api::Listing;
use crate::deadlock::locks_of;
use crate::error::LockError;
use crate::table::{Keyspace, Table};

const LOCKS_MAX: usize = 1000;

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
    let store = &keyspace.store;
    let mut names = BTreeSet::new();
    for lease in store.leases_local()? {
        names.extend(locks_of(store, lease)?.into_iter().filter(|name| name.starts_with(prefix)));
    }
    let more = names.len() > LOCKS_MAX;
    let mut locks = Vec::new();
    for name in names.into_iter().take(LOCKS_MAX) {
        match (Table { store: store.clone(), keyspace: keyspace.name.clone(), name }).load(0) {
            Ok(queue) if queue.entries().is_empty() => {}
            Ok(queue) => locks.push(queue.describe()),
            // Too many keys have this prefix for it to be a lock.
            Err(LockError::Conflict(_)) => {}
            Err(error) if error.is_permission_denied() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Listing { locks, more })
}
