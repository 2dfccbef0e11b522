//! The watchers of one stream by their ids.
//!
//! A table of pointers, and not a map: the id stands in the watcher, and a stream may have a hundred thousand of them.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;

use super::watcher::Watcher;

/// See the module's description.
#[derive(Debug, Default)]
pub(crate) struct WatcherTable {
    watchers: HashTable<Arc<Watcher>>,
    hashes: RandomState,
}

impl WatcherTable {
    /// Adds a watcher whose id is not in use.
    pub(crate) fn insert(&mut self, watcher: Arc<Watcher>) {
        let WatcherTable { watchers, hashes } = self;
        watchers
            .insert_unique(hashes.hash_one(watcher.watch_id), watcher, |one| hashes.hash_one(one.watch_id));
    }

    pub(crate) fn get(&self, watch_id: i64) -> Option<&Arc<Watcher>> {
        self.watchers.find(self.hashes.hash_one(watch_id), |one| one.watch_id == watch_id)
    }

    pub(crate) fn remove(&mut self, watch_id: i64) -> Option<Arc<Watcher>> {
        let found = self.watchers.find_entry(self.hashes.hash_one(watch_id), |one| one.watch_id == watch_id);
        found.ok().map(|entry| entry.remove().0)
    }

    /// All of them, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Watcher>> {
        self.watchers.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.watchers.len()
    }
}
