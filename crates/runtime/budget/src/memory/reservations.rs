//! Memory that is promised to large requests, for all that they will take on their way through the log.
//!
//! A [`Buffer`](super::Buffer) counts what is held already. A request that has entered the log can no longer be refused, so what it will
//! allocate must be set aside before. Only other reservations are refused for that: ordinary requests go on beside a large one.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::{Resource, Shortage};

/// A smaller cost touches no shared counter, and is never refused. The member's reserve covers it.
const FREE_BYTES_MAX: u64 = 8 << 20;

/// A reservation grows in these steps, so that a transaction does not ask for each of its commands.
const STEP_BYTES: u64 = 1 << 20;

sim_hooks::process_local! {
    static ROOM: AtomicU64 = AtomicU64::new(u64::MAX);
    static RESERVED: AtomicU64 = AtomicU64::new(0);
}

/// The memory of one request, until it is dropped.
#[derive(Debug, Default)]
pub struct Reservation {
    cost_bytes: u64,
    reserved_bytes: u64,
}

impl Reservation {
    /// Adds `bytes` to the cost of `what`, such as "a Redis transaction".
    ///
    /// # Errors
    /// The member has no room for the whole cost. The reservation stays as it was.
    #[inline]
    pub fn add(&mut self, bytes: usize, what: &str) -> Result<(), Shortage> {
        let cost_bytes = self.cost_bytes + bytes as u64;
        if cost_bytes > FREE_BYTES_MAX.max(self.reserved_bytes) {
            self.grow_to(cost_bytes.next_multiple_of(STEP_BYTES), what)?;
        }
        self.cost_bytes = cost_bytes;
        Ok(())
    }

    /// Takes over what `other` has reserved.
    pub fn merge(&mut self, mut other: Reservation) {
        self.cost_bytes += other.cost_bytes;
        self.reserved_bytes += std::mem::take(&mut other.reserved_bytes);
    }

    #[cold]
    fn grow_to(&mut self, bytes: u64, what: &str) -> Result<(), Shortage> {
        let more = bytes - self.reserved_bytes;
        // Added before the check, so that two requests cannot both be given the same room.
        if RESERVED.fetch_add(more, Relaxed) + more > ROOM.load(Relaxed) {
            RESERVED.fetch_sub(more, Relaxed);
            return Err(refusal(what, bytes, free_bytes() + self.reserved_bytes));
        }
        self.reserved_bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if self.reserved_bytes > 0 {
            RESERVED.fetch_sub(self.reserved_bytes, Relaxed);
        }
    }
}

/// Checks that `bytes` could be reserved now, for a request that is still arriving. A mere announcement must not keep others out.
///
/// # Errors
/// The member has no room for them.
pub fn check_reservation(bytes: usize, what: &str) -> Result<(), Shortage> {
    let free_bytes = free_bytes();
    if bytes as u64 > FREE_BYTES_MAX.max(free_bytes) {
        return Err(refusal(what, bytes as u64, free_bytes));
    }
    Ok(())
}

/// `pool_bytes` is what the keyspaces leave to buffers, and `headroom` how far resident memory may still grow. About half of a request's
/// cost is also counted as buffers, so this leaves a quarter of the pool to the other clients.
pub(super) fn set_room(pool_bytes: u64, headroom: u64) {
    ROOM.store(headroom.min(pool_bytes.saturating_add(pool_bytes / 2)), Relaxed);
}

fn free_bytes() -> u64 {
    ROOM.load(Relaxed).saturating_sub(RESERVED.load(Relaxed))
}

fn refusal(what: &str, cost_bytes: u64, free_bytes: u64) -> Shortage {
    Resource::Memory.refuse(format!(
        "{what} is too large for the member's memory: it needs at least {} MiB, and {} MiB are free; split it",
        cost_bytes.div_ceil(1 << 20),
        free_bytes >> 20
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn requests_share_the_room_until_they_end_and_a_small_one_always_fits() {
        set_room(u64::MAX, 100 << 20);
        let mut first = Reservation::default();
        (0..70).for_each(|_| first.add(MIB, "a request").unwrap());
        let mut second = Reservation::default();
        let refusal = second.add(31 * MIB, "a request").unwrap_err();
        assert!(refusal.cause.contains("at least 31 MiB, and 30 MiB are free"), "{refusal}");
        assert!(check_reservation(31 * MIB, "a request").is_err());
        check_reservation(30 * MIB, "a request").unwrap();
        second.add(30 * MIB, "a request").unwrap();
        Reservation::default().add(MIB, "a request").unwrap();

        first.merge(second);
        assert_eq!(free_bytes(), 0);
        drop(first);
        assert_eq!(free_bytes(), 100 << 20);
    }
}
