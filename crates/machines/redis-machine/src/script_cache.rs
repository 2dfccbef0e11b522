//! The scripts that `EVALSHA` can name.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::state::CODE_SIZE;
use crate::store::{Blob, Name, Tree};

/// How many scripts from `EVAL` are kept, as in Redis 7.4.
const EVICTABLE_MAX: usize = 500;

/// The bodies of cached scripts, by their SHA-1 in hex.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scripts {
    bodies: Tree<Name, Blob>,
    size: u64,
    /// Those that only `EVAL` has named, each with the value of `uses` at its last use.
    evictable: Arc<BTreeMap<String, u64>>,
    evictable_size: u64,
    uses: u64,
    /// How many were evicted. Not replicated.
    pub(crate) evicted: u64,
}

impl Scripts {
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn get(&self, sha: &[u8]) -> Option<&Blob> {
        self.bodies.find_name(sha)
    }

    pub(crate) fn bodies(&self) -> impl ExactSizeIterator<Item = &Blob> {
        self.bodies.iter().map(|(_, body)| body)
    }

    pub(crate) fn insert(&mut self, sha: &str, body: &[u8]) {
        if self.bodies.insert(Name::new(sha.as_bytes()), Blob::new(body)).is_none() {
            self.size += self.size_of(sha);
        }
    }

    pub(crate) fn allow_eviction(&mut self, sha: &str) {
        self.uses += 1;
        if Arc::make_mut(&mut self.evictable).insert(sha.to_owned(), self.uses).is_none() {
            self.evictable_size += self.size_of(sha);
        }
        if self.evictable.len() > EVICTABLE_MAX {
            self.evict_above(0);
        }
    }

    /// Keeps a script until `SCRIPT FLUSH`.
    pub(crate) fn pin(&mut self, sha: &str) {
        if Arc::make_mut(&mut self.evictable).remove(sha).is_some() {
            self.evictable_size -= self.size_of(sha);
        }
    }

    pub(crate) fn note_use(&mut self, sha: &str) {
        if let Some(last_use) = Arc::make_mut(&mut self.evictable).get_mut(sha) {
            self.uses += 1;
            *last_use = self.uses;
        }
    }

    /// Whether a script is halfway to being evicted. Its next use must then be logged, since a run beside the log does not count as a use.
    pub(crate) fn needs_logged_use(&self, sha: &str) -> bool {
        const HALF: usize = EVICTABLE_MAX / 2;
        self.evictable.len() > HALF
            && self.evictable.get(sha).is_some_and(|last_use| self.uses - last_use > HALF as u64)
    }

    /// Evicts the least recently used script if the evictable ones take more than `size`. Returns whether it did.
    pub(crate) fn evict_above(&mut self, size: u64) -> bool {
        if self.evictable_size <= size {
            return false;
        }
        let oldest = self.evictable.iter().min_by_key(|(_, last_use)| **last_use);
        let Some(sha) = oldest.map(|(sha, _)| sha.clone()) else { return false };
        self.pin(&sha);
        self.size -= self.size_of(&sha);
        self.bodies.remove(&Name::new(sha.as_bytes()));
        self.evicted += 1;
        true
    }

    /// The evictable scripts, least recently used first.
    pub(crate) fn eviction_order(&self) -> Vec<String> {
        let mut order: Vec<_> = self.evictable.keys().cloned().collect();
        order.sort_by_key(|sha| self.evictable[sha]);
        order
    }

    fn size_of(&self, sha: &str) -> u64 {
        self.get(sha.as_bytes()).map_or(0, |body| CODE_SIZE + body.len() as u64)
    }
}
