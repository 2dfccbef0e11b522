//! Keeps an engine's layers and caches within its share of the member's memory.

use std::sync::Arc;

use budget::memory::Cache;
use sim_hooks::knob;

use super::super::row_cache::CACHE_BYTES;
use super::{LAYER_BYTES, Shared};

/// What an engine can use: the row cache and two layers.
pub(super) const WANTED_BYTES: u64 = CACHE_BYTES + 2 * LAYER_BYTES;

/// A smaller layer would make too many tables. An idle engine keeps up to this much unloaded.
const LAYER_BYTES_MIN: u64 = 1 << 20;

knob! {
    /// No share makes a layer larger.
    const LAYER_BYTES_MAX: u64 = LAYER_BYTES, simulated: 32 << 10..=256 << 10;
}

/// The size at which the fresh layer is sealed, for a share of so many bytes.
pub(super) fn layer_bytes(share_bytes: u64) -> u64 {
    (share_bytes * LAYER_BYTES / WANTED_BYTES).max(LAYER_BYTES_MIN).min(LAYER_BYTES_MAX.get())
}

pub(super) struct EngineMemory(pub(super) Arc<Shared>);

impl Cache for EngineMemory {
    fn uses(&self) -> u64 {
        let cache = self.0.lock().view.cache.clone();
        cache.uses()
    }

    fn resize(&self, bytes: u64) {
        let shared = &self.0;
        let mut state = shared.lock();
        let has_shrunk = std::mem::replace(&mut state.layer_bytes, layer_bytes(bytes)) > layer_bytes(bytes);
        let spare = (has_shrunk || bytes == 0).then(|| (state.empty.take(), state.retired.take()));
        let (cache, fresh) = (state.view.cache.clone(), state.view.fresh.clone());
        drop((state, spare));
        cache.resize(bytes * CACHE_BYTES / WANTED_BYTES);
        if bytes == 0 {
            shared.lsm.release_cache();
        }
        if has_shrunk {
            fresh.shrink();
        }
        if bytes == 0
            && fresh.memory_bytes() > LAYER_BYTES_MIN
            && let Ok(_writer) = shared.writer.try_lock()
        {
            drop(fresh);
            let state = shared.lock();
            if state.view.sealed.is_none() {
                shared.seal(state).ok(); // or the engine has failed, which the next write reports
            }
        }
    }
}
