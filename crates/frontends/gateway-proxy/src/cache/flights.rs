//! Collapses concurrent misses of one URI: the first request fetches it, and the others then look into the cache again.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use types::sync::lock;

use super::Key;

const UNSHARED_MAX: usize = 10_000;

pub(crate) struct Flights {
    running: Mutex<HashMap<Key, watch::Sender<()>>>,
    /// Hashes of the URIs whose last response was of no use to others. Their requests do not wait for each other.
    unshared: quick_cache::sync::Cache<u64, ()>,
}

pub(crate) enum Turn {
    Fetch(Option<Flight>),
    /// Closes when the running fetch has ended.
    Wait(watch::Receiver<()>),
}

/// Others wait until this is dropped.
pub(crate) struct Flight {
    flights: Arc<Flights>,
    key: Key,
}

impl Flights {
    pub(super) fn new() -> Flights {
        Flights { running: Mutex::default(), unshared: quick_cache::sync::Cache::new(UNSHARED_MAX) }
    }

    pub(crate) fn join(self: &Arc<Self>, key: &Key) -> Turn {
        if self.unshared.get(&hash(key)).is_some() {
            return Turn::Fetch(None);
        }
        let mut running = lock(&self.running);
        if let Some(first) = running.get(key) {
            return Turn::Wait(first.subscribe());
        }
        running.insert(key.clone(), watch::Sender::new(()));
        Turn::Fetch(Some(Flight { flights: self.clone(), key: key.clone() }))
    }

    /// Notes whether the latest response can answer other requests.
    pub(crate) fn note(&self, key: &Key, is_shared: bool) {
        if is_shared {
            self.unshared.remove(&hash(key));
        } else {
            self.unshared.insert(hash(key), ());
        }
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        lock(&self.flights.running).remove(&self.key);
    }
}

fn hash(key: &Key) -> u64 {
    balancing::hash(&key.uri) ^ key.generation
}
