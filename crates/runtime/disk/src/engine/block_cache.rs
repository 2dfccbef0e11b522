//! The one cache of blocks that all unencrypted trees of a member share. A busy tree displaces the blocks of an idle one.

use std::sync::{Arc, Mutex, Weak};

use lsm_tree::Cache;
use types::sync::lock;

sim_hooks::process_local! {
    static SHARED: Mutex<Weak<Cache>> = Mutex::new(Weak::new());
}

/// Each opened tree has an id of its own in the cache's keys, so it never finds another's blocks.
pub(super) fn shared() -> Arc<Cache> {
    let mut shared = lock(&SHARED);
    shared.upgrade().unwrap_or_else(|| {
        let cache = Arc::new(Cache::with_capacity_bytes(2 * budget::memory::fixed_cache_bytes()));
        *shared = Arc::downgrade(&cache);
        cache
    })
}
