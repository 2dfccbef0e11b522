//! Collects the queues that a new waiter depends on, and refuses it if it closes a cycle.
//!
//! The keys attached to a lease tell which locks it holds and waits for, so no index is kept. Leases and locks that the caller
//! may not read count as not waiting.

use std::collections::{BTreeMap, BTreeSet};

use etcd_machine::LeaseId;
use lock_queue::entry;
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
    // Nobody waits for a lease whose only entry is the last of its queue.
    if locks_of(store, waiter.lease)?.len() < 2 {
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
            let queue = match (Table { store: store.clone(), name: name.clone() }).read_local() {
                Err(error) if error.is_permission_denied() => continue,
                result => result?,
            };
            unvisited
                .extend(queue.entries().iter().map(|entry| entry.lease).filter(|lease| seen.insert(*lease)));
            queues.insert(name, queue);
        }
    }
    match find_cycle(queues.into_values().collect(), waiter.lease, waiter.fence) {
        Some(cycle) => {
            Err(LockError::Deadlock(cycle.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")))
        }
        None => Ok(()),
    }
}

/// The names of the locks that a lease holds or waits for.
pub(crate) fn locks_of(store: &Store, lease: LeaseId) -> Result<Vec<String>, LockError> {
    match store.lease_keys_local(lease).map_err(LockError::from) {
        Err(error) if error.is_permission_denied() => Ok(Vec::new()),
        keys => Ok(keys?.iter().filter_map(|key| entry::lock_of(key, lease)).map(str::to_owned).collect()),
    }
}
