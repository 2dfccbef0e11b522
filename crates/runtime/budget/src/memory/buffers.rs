//! Requests and replies that are held for clients.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use crate::{Resource, Shortage};

/// Buffers are counted in these units, rounded down. So a small one touches no shared counter, and is never refused.
const UNIT_BYTES: usize = 64 << 10;

sim_hooks::process_local! {
    static CAPACITY: AtomicU64 = AtomicU64::new(u64::MAX);
    static HELD: AtomicU64 = AtomicU64::new(0);
}

/// Counts what one connection or request holds, until it is dropped.
#[derive(Debug, Default)]
pub struct Buffer(u64);

impl Buffer {
    /// Counts `bytes` that are held already.
    pub fn of(bytes: usize) -> Buffer {
        let mut buffer = Buffer(0);
        buffer.set(bytes);
        buffer
    }

    /// It holds `bytes` now.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let counted = (bytes - bytes % UNIT_BYTES) as u64;
        if counted != self.0 {
            HELD.fetch_add(counted.wrapping_sub(self.0), Relaxed);
            self.0 = counted;
        }
    }

    /// Whether it holds more than half of what the others leave. It must not grow then.
    #[inline]
    pub fn is_over_share(&self) -> bool {
        self.0 > 0 && self.0 > free_bytes()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Counts a response until its last part has been sent and dropped.
#[inline]
pub fn counted(bytes: Bytes) -> Bytes {
    if bytes.len() < UNIT_BYTES {
        bytes
    } else {
        Bytes::from_owner(Counted { _held: Buffer::of(bytes.len()), bytes })
    }
}

struct Counted {
    bytes: Bytes,
    _held: Buffer,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The largest reply that may be built now: a third of what is free, since a growing buffer is copied.
pub fn buffer_bytes_max() -> usize {
    usize::try_from(free_bytes() / 3).unwrap_or(usize::MAX).max(UNIT_BYTES)
}

/// Counts `bytes` that are about to be allocated for `what`, such as "a Redis reply".
///
/// # Errors
/// They are more than half of what is free.
pub fn admit_buffer(bytes: usize, what: &str) -> Result<Buffer, Shortage> {
    let buffer = Some(Buffer::of(bytes)).filter(|buffer| !buffer.is_over_share());
    buffer.ok_or_else(|| refuse_buffer(what))
}

/// Records that `what` did not fit.
pub fn refuse_buffer(what: &str) -> Shortage {
    Resource::Memory.refuse(format!(
        "{what} is too large for the member's memory: clients hold {} of {} MiB for requests and replies",
        held_bytes() >> 20,
        CAPACITY.load(Relaxed) >> 20
    ))
}

/// `headroom` is how far resident memory may still grow. Buffers get a third of it: a growing one is copied, and the allocator returns
/// the old copies late.
pub(super) fn set_capacity(bytes: u64, headroom: u64) {
    CAPACITY.store(bytes.min(held_bytes().saturating_add(headroom / 3)), Relaxed);
}

pub(super) fn held_bytes() -> u64 {
    HELD.load(Relaxed)
}

fn free_bytes() -> u64 {
    CAPACITY.load(Relaxed).saturating_sub(held_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_gets_half_of_what_is_free_and_a_small_one_always_fits() {
        set_capacity(100 << 20, u64::MAX);
        let first = admit_buffer(50 << 20, "a reply").unwrap();
        let refusal = admit_buffer(26 << 20, "a reply").unwrap_err();
        assert!(refusal.cause.contains("50 of 100 MiB"), "{refusal}");
        let second = admit_buffer(25 << 20, "a reply").unwrap();
        assert!(first.is_over_share() && !second.is_over_share());

        set_capacity(100 << 20, 0);
        assert!(admit_buffer(1 << 20, "a reply").is_err() && admit_buffer(1000, "a reply").is_ok());
        drop((first, second));
        assert_eq!(held_bytes(), 0);
    }
}
