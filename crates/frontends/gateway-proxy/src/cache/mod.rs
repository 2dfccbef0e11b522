//! A shared HTTP cache in memory, by RFC 9111. It uses explicit freshness only, and never serves a stale response.

mod directives;
mod entry;
mod flights;

use std::sync::{Arc, Mutex};

use http::HeaderMap;
use quick_cache::Weighter;
use sim_hooks::knob;
use types::sync::lock;

pub(crate) use self::directives::Directives;
pub(crate) use self::entry::Entry;
use self::flights::Flights;
pub(crate) use self::flights::{Flight, Turn};
use crate::memory::Pool;

/// The largest body that is kept.
pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;
const CAPACITY_BYTES: u64 = 128 << 20;
/// For the bodies that are being fetched, and the evicted ones that slow clients still hold.
const SPARE_BYTES: usize = 32 << 20;
/// Sizes the eviction policy's bookkeeping.
const ESTIMATED_URIS: usize = 10_000;
/// Few, so that each has room for the largest entries.
const SHARDS: usize = 8;
knob! {
    /// The most responses for one URI that differ by `Vary`.
    const VARIANTS_MAX: usize = 8, simulated: 1..=2;
}
const STRIPES: usize = 256;
/// A fill that more invalidations of its stripe have overtaken is dropped, since one of them may have been its own.
const RECENT: usize = 16;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) generation: u64,
    /// Each service of a split has its own responses.
    pub(crate) pool: usize,
    pub(crate) uri: Vec<u8>,
}

/// Newest first.
type Variants = Arc<[Arc<Entry>]>;

pub(crate) struct Cache {
    pub(crate) flights: Arc<Flights>,
    /// Of all bodies.
    pub(crate) memory: Arc<Pool>,
    entries: quick_cache::sync::Cache<Key, Variants, BySize>,
    /// By the key's hash. A response that was requested before an invalidation is not stored after it.
    invalidations: Vec<Mutex<Invalidations>>,
}

#[derive(Default)]
struct Invalidations {
    count: usize,
    /// A ring of the latest URIs' hashes, so that a write to one URI does not keep another out of the cache.
    recent: [u64; RECENT],
}

/// The count of invalidations when a request went to the backend.
#[derive(Clone, Copy)]
pub(crate) struct Fill(usize);

#[derive(Clone)]
struct BySize;

impl Weighter<Key, Variants> for BySize {
    fn weight(&self, key: &Key, variants: &Variants) -> u64 {
        (key.uri.len() + variants.iter().map(|entry| entry.size()).sum::<usize>()) as u64
    }
}

impl Cache {
    pub(crate) fn new() -> Cache {
        let mut options = quick_cache::OptionsBuilder::new();
        options.estimated_items_capacity(ESTIMATED_URIS).weight_capacity(CAPACITY_BYTES).shards(SHARDS);
        let options = options.build().expect("both capacities are set");
        Cache {
            entries: quick_cache::sync::Cache::with_options(
                options,
                BySize,
                Default::default(),
                Default::default(),
            ),
            memory: Pool::new(CAPACITY_BYTES as usize + SPARE_BYTES),
            flights: Arc::new(Flights::new()),
            invalidations: (0..STRIPES).map(|_| Mutex::default()).collect(),
        }
    }

    /// The newest response whose `Vary` fields match `request`, fresh or not. It may be meant for another caller.
    pub(crate) fn get(&self, key: &Key, request: &HeaderMap) -> Option<Arc<Entry>> {
        self.entries.get(key)?.iter().find(|entry| entry.matches(request)).cloned()
    }

    pub(crate) fn begin_fill(&self, key: &Key) -> Fill {
        Fill(lock(self.stripe(key)).count)
    }

    pub(crate) fn insert(&self, fill: Fill, key: Key, entry: Entry) {
        let invalidations = lock(self.stripe(&key));
        let (mut since, hash) = (fill.0..invalidations.count, balancing::hash(&key.uri));
        if since.len() <= RECENT && since.all(|index| invalidations.recent[index % RECENT] != hash) {
            let old = self.entries.peek(&key).unwrap_or_default();
            let others: Vec<_> = old.iter().filter(|other| !other.is_same_variant(&entry)).cloned().collect();
            self.entries
                .insert(key, [Arc::new(entry)].into_iter().chain(others).take(VARIANTS_MAX.get()).collect());
        }
    }

    pub(crate) fn invalidate(&self, key: &Key) {
        let mut invalidations = lock(self.stripe(key));
        let index = invalidations.count % RECENT;
        invalidations.recent[index] = balancing::hash(&key.uri);
        invalidations.count += 1;
        self.entries.remove(key);
    }

    fn stripe(&self, key: &Key) -> &Mutex<Invalidations> {
        &self.invalidations[(balancing::hash(&key.uri) % STRIPES as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use http::StatusCode;
    use types::Time;

    use super::*;

    #[test]
    fn a_fill_is_dropped_only_after_a_write_to_its_own_uri() {
        let (cache, none) = (Cache::new(), HeaderMap::new());
        let key = |number: u32| Key { generation: 0, pool: 0, uri: number.to_string().into() };
        let fills: Vec<_> = (0..400).map(|number| (number, cache.begin_fill(&key(number)))).collect();
        (0..200).for_each(|number| cache.invalidate(&key(number)));
        for (number, fill) in fills {
            cache.insert(
                fill,
                key(number),
                Entry::new(&none, StatusCode::OK, &none, (Time(0), Time(0), SystemTime::UNIX_EPOCH)),
            );
            assert_eq!(cache.get(&key(number), &none).is_some(), number >= 200, "{number}");
        }
    }
}
