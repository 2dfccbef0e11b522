//! Finds the locks of a keyspace through its leases, which are far fewer than its keys.

use std::collections::BTreeSet;

use service_kit::Store;

use crate::api::Listing;
use crate::deadlock::locks_of;
use crate::error::LockError;
use crate::table::Table;

const LOCKS_MAX: usize = 1000;

/// One lock, or none if it is free.
pub(crate) async fn one(table: &Table) -> Result<Listing, LockError> {
    let lock = table.read().await?.describe();
    Ok(Listing { locks: Vec::from_iter((!lock.holders.is_empty()).then_some(lock)), more: false })
}

/// The locks whose names start with `prefix` and which the caller may read.
pub(crate) async fn all(store: Store, prefix: String) -> Result<Listing, LockError> {
    store.barrier().await?;
    serving::spawn_blocking(move || collect(&store, &prefix)).await.map_err(|_| LockError::stopping())?
}

fn collect(store: &Store, prefix: &str) -> Result<Listing, LockError> {
    let mut names = BTreeSet::new();
    for lease in store.leases_local()? {
        names.extend(locks_of(store, lease)?.into_iter().filter(|name| name.starts_with(prefix)));
    }
    let more = names.len() > LOCKS_MAX;
    let mut locks = Vec::new();
    for name in names.into_iter().take(LOCKS_MAX) {
        match (Table { store: store.clone(), name }).read_local() {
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
