//! The caches and write buffers of all keyspaces, which divide one pool.
//!
//! Caches that are in use share the pool in proportion to what each can use. One that has been idle for a while gets nothing, and
//! releases its memory.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use types::sync::lock;

/// A cache is idle if it has not been used [`BUSY_USES`] times for this long. Health checks alone leave it idle.
const IDLE_AFTER: Duration = Duration::from_secs(10);
const BUSY_USES: u64 = 256;

sim_hooks::process_local! {
    static SHARES: Mutex<Vec<Weak<Share>>> = Mutex::new(Vec::new());
}

/// Memory that its owner can do without.
pub trait Cache: Send + 'static {
    /// A count that rises with each use.
    fn uses(&self) -> u64;

    /// Keeps to `bytes` from now on; 0 if it is idle. It is called several times a second, and must not wait for long.
    fn resize(&self, bytes: u64);
}

/// One cache's part of the pool. Once this is dropped, the cache has been dropped too.
pub struct CacheShare(Arc<Share>);

struct Share {
    wanted_bytes: u64,
    bytes: AtomicU64,
    is_idle: AtomicBool,
    /// Set by [`CacheShare::claim`], until the next measurement.
    is_claimed: AtomicBool,
    watched: Mutex<Option<Watched>>,
}

struct Watched {
    cache: Box<dyn Cache>,
    /// When it was last found busy, and its uses then.
    busy_at: Instant,
    uses: u64,
}

impl CacheShare {
    /// Adds a cache that can use `wanted_bytes`.
    pub fn open(wanted_bytes: u64, cache: impl Cache) -> CacheShare {
        let share = Arc::new(Share {
            wanted_bytes,
            bytes: AtomicU64::new(0),
            is_idle: AtomicBool::new(false),
            is_claimed: AtomicBool::new(false),
            watched: Mutex::new(Some(Watched { cache: Box::new(cache), busy_at: Instant::now(), uses: 0 })),
        });
        lock(&SHARES).push(Arc::downgrade(&share));
        assign(&shares(), super::cache_pool_bytes());
        CacheShare(share)
    }

    /// What the cache may take now.
    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    /// Ends the cache's idleness at once, and returns what it may take. The others shrink at the next measurement.
    pub fn claim(&self) -> u64 {
        self.0.is_claimed.store(true, Relaxed);
        if self.0.is_idle.swap(false, Relaxed) {
            assign(&shares(), super::cache_pool_bytes());
        }
        self.bytes()
    }
}

impl Drop for CacheShare {
    fn drop(&mut self) {
        lock(&self.0.watched).take();
    }
}

impl fmt::Debug for CacheShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CacheShare").field(&self.bytes()).finish()
    }
}

/// Finds the idle caches, divides the pool among the others, and resizes all.
pub(super) fn divide(pool_bytes: u64) {
    divide_among(&shares(), pool_bytes, Instant::now());
}

fn divide_among(shares: &[Arc<Share>], pool_bytes: u64, now: Instant) {
    for share in shares {
        let Some(watched) = &mut *lock(&share.watched) else { continue };
        let uses = watched.cache.uses();
        if share.is_claimed.swap(false, Relaxed) || uses.wrapping_sub(watched.uses) >= BUSY_USES {
            (watched.busy_at, watched.uses) = (now, uses);
        }
        let is_idle = now.duration_since(watched.busy_at) >= IDLE_AFTER;
        if is_idle {
            watched.uses = uses; // so that a trickle of uses never adds up
        }
        share.is_idle.store(is_idle, Relaxed);
    }
    assign(shares, pool_bytes);
    for share in shares {
        lock(&share.watched).iter().for_each(|watched| watched.cache.resize(share.bytes.load(Relaxed)));
    }
}

fn shares() -> Vec<Arc<Share>> {
    let mut shares = lock(&SHARES);
    shares.retain(|share| share.strong_count() > 0);
    shares.iter().filter_map(Weak::upgrade).collect()
}

fn assign(shares: &[Arc<Share>], pool_bytes: u64) {
    let wanted = |share: &Arc<Share>| if share.is_idle.load(Relaxed) { 0 } else { share.wanted_bytes };
    let total = shares.iter().map(wanted).sum::<u64>().max(1);
    for share in shares {
        let bytes = u128::from(wanted(share)) * u128::from(pool_bytes.min(total)) / u128::from(total);
        share.bytes.store(bytes as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its uses, and its last size.
    impl Cache for Arc<[AtomicU64; 2]> {
        fn uses(&self) -> u64 {
            self[0].load(Relaxed)
        }

        fn resize(&self, bytes: u64) {
            self[1].store(bytes, Relaxed);
        }
    }

    #[test]
    fn busy_caches_divide_the_pool_and_idle_ones_give_theirs_back() {
        let caches: [Arc<[AtomicU64; 2]>; 3] = Default::default();
        let open = [0, 1, 2].map(|at| CacheShare::open([60, 60, 30][at], caches[at].clone()));
        let (shares, start) = (open.each_ref().map(|share| share.0.clone()), Instant::now());
        let sizes_at = |now| {
            divide_among(&shares, 100, now);
            caches.each_ref().map(|cache| cache[1].load(Relaxed))
        };
        assert_eq!(sizes_at(start), [40, 40, 20]);
        caches[0][0].store(BUSY_USES, Relaxed);
        caches[1][0].store(BUSY_USES - 1, Relaxed);
        assert_eq!(sizes_at(start + IDLE_AFTER), [60, 0, 0]);
        assert_eq!(open[2].claim(), 30);
        assert_eq!(sizes_at(start + IDLE_AFTER), [60, 0, 30]);
        drop(open);
        assert!(caches.iter().all(|cache| Arc::strong_count(cache) == 1));
    }
}
