//! Collects the queues that a new waiter depends on, and refuses it if it closes a cycle.
//!
//! The keys attached to a lease tell which locks it holds and waits for, so no index is kept. Leases and locks that the caller
//! may not read count as not waiting.

use std::collections::{BTreeMap, BTreeSet};

use etcd_machine::LeaseId;
use lock_queue::{Queue, entry};
use service_kit::Store;

use crate::error::LockError;
use crate::table::Table;
use crate::wait_graph::find_cycle;
use crate::waiting::EntryId;

/// Bounds the search.
const LOCKS_MAX: usize = 1024;

/// This member must have applied the entry, and with it all older ones.
pub(crate) fn check(table: &Table, waiter: EntryId) -> Result<(), LockError> {
    let store = &table.store;
    // A cycle needs somebody who waits for this lease, in another queue. Most waiters are done here, without reading any queue whole.
    let mut is_awaited = false;
    for name in locks_of(store, waiter.lease)?.iter().filter(|name| **name != table.name) {
        is_awaited |= read(table, name, |queue| queue.waiters().next().map(|_| ()))?.is_some();
    }
    if !is_awaited {
        return Ok(());
    }
    let mut queues = BTreeMap::new();
    let mut seen = BTreeSet::from([waiter.lease]);
    let mut unvisited = vec![waiter.lease];
    while let Some(lease) = unvisited.pop() {
        for name in locks_of(store, lease)? {
            if queues.contains_key(&name) || queues.len() >= LOCKS_MAX {
                continue;
            }
            let if_waiting = |queue: &Queue| (queue.place(queue.entry_of(lease)?) > 0).then(|| queue.clone());
            let Some(queue) = read(table, &name, if_waiting)? else { continue };
            unvisited
                .extend(queue.entries().iter().map(|entry| entry.lease).filter(|lease| seen.insert(*lease)));
            queues.insert(name, queue);
        }
    }
    if queues.len() < 2 {
        return Ok(());
    }
    match find_cycle(queues.into_values().collect(), waiter.lease, waiter.fence) {
        Some(cycle) => {
            Err(LockError::Deadlock(cycle.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")))
        }
        None => Ok(()),
    }
}

/// Looks at another lock of the keyspace, if the caller may read it.
fn read<T>(
    table: &Table,
    name: &str,
    look: impl FnOnce(&Queue) -> Option<T>,
) -> Result<Option<T>, LockError> {
    match (Table { name: name.to_owned(), ..table.clone() }).read(look) {
        Err(error) if error.is_permission_denied() => Ok(None),
        result => result,
    }
}

/// The names of the locks that a lease holds or waits for.
pub(crate) fn locks_of(store: &Store, lease: LeaseId) -> Result<Vec<String>, LockError> {
    match store.lease_keys_local(lease).map_err(LockError::from) {
        Err(error) if error.is_permission_denied() => Ok(Vec::new()),
        keys => Ok(keys?.iter().filter_map(|key| entry::lock_of(key, lease)).map(str::to_owned).collect()),
    }
}
