//! The memory that bodies hold while a client is slow (BoundedBodies).
//!
//! Each use has a pool with a limit of its own, and all pools count in the process's budget for buffers. Bytes count until their last
//! reference is dropped, so a file that the cache has evicted still counts while a response sends it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use budget::memory::{self, Buffer};
use bytes::Bytes;
use types::sync::lock;

const MEASURE_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Pool {
    bytes_max: usize,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    bytes: usize,
    budget: Buffer,
}

/// A part of a pool, until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<Pool>,
    bytes: usize,
}

/// Bytes that keep a guard alive.
struct Guarded<G> {
    bytes: Bytes,
    _guard: G,
}

impl Pool {
    pub(crate) fn new(bytes_max: usize) -> Arc<Pool> {
        Arc::new(Pool { bytes_max, usage: Mutex::default() })
    }

    /// `None` if the pool is full, or the process is short of memory.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.empty_reservation();
        reservation.try_grow(bytes).then_some(reservation)
    }

    /// Counts bytes that are needed even if the pool is full. Take only a small, fixed amount for each connection this way.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        let mut reservation = self.empty_reservation();
        reservation.grow(bytes);
        reservation
    }

    pub(crate) fn empty_reservation(self: &Arc<Self>) -> Reservation {
        Reservation { pool: self.clone(), bytes: 0 }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.admits(&lock(&self.usage), 1)
    }

    #[cfg(test)]
    pub(crate) fn used_bytes(&self) -> usize {
        lock(&self.usage).bytes
    }

    fn admits(&self, usage: &Usage, bytes: usize) -> bool {
        usage.bytes + bytes <= self.bytes_max && !usage.budget.is_over_share()
    }
}

impl Usage {
    fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.budget.set(bytes);
    }
}

impl Reservation {
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        let mut usage = lock(&self.pool.usage);
        let (fits, total) = (self.pool.admits(&usage, bytes), usage.bytes + bytes);
        if fits {
            usage.set(total);
            self.bytes += bytes;
        }
        fits
    }

    /// Counts bytes that are held already.
    pub(crate) fn grow(&mut self, bytes: usize) {
        let mut usage = lock(&self.pool.usage);
        let total = usage.bytes + bytes;
        usage.set(total);
        self.bytes += bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut usage = lock(&self.pool.usage);
        let total = usage.bytes - self.bytes;
        usage.set(total);
    }
}

/// Keeps the budget of a process that is only a gateway within the memory of its control group or machine. A member does so itself.
pub async fn watch_process_memory() {
    memory::set_limit(None);
    loop {
        memory::measure();
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

/// Drops `guard`, such as a [`Reservation`], with the last reference to any part of `bytes`.
pub(crate) fn guarded(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Guarded { bytes, _guard: guard })
}

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_until_their_last_part_is_dropped() {
        let pool = Pool::new(10);
        let whole = guarded(Bytes::from_static(b"12345678"), pool.try_reserve(8).unwrap());
        let part = whole.slice(2..3);
        drop(whole);
        assert!(pool.try_reserve(3).is_none() && pool.try_reserve(2).is_some());
        let forced = pool.reserve(3);
        assert!(!pool.has_room());
        drop((part, forced));
        assert_eq!(pool.used_bytes(), 0);
    }
}
