//! Divides caches and buffers among the replicas of a member, so that their sum does not grow with the number of shards.

use std::sync::atomic::{AtomicU64, Ordering};

/// Up to this many replicas each have the full size of every cache and buffer.
const FULL_SHARES: u64 = 8;

env::process_local! {
    static REPLICAS: AtomicU64 = AtomicU64::new(0);
}

/// Says how many replicas this member hosts. Call it before they are started.
pub fn set_hosted_replicas(count: usize) {
    REPLICAS.store(count as u64, Ordering::Relaxed);
}

/// One replica's share of a cache or buffer whose full size is `bytes`.
pub(crate) fn share_of(bytes: u64) -> u64 {
    share_among(REPLICAS.load(Ordering::Relaxed), bytes)
}

fn share_among(replicas: u64, bytes: u64) -> u64 {
    bytes * FULL_SHARES / replicas.max(FULL_SHARES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_replicas_together_get_no_more_than_a_few() {
        const FULL: u64 = 4 << 20;
        for replicas in [1, FULL_SHARES] {
            assert_eq!(share_among(replicas, FULL), FULL);
        }
        for replicas in [FULL_SHARES + 1, 60, 1_000] {
            let total = replicas * share_among(replicas, FULL);
            assert!((FULL_SHARES * FULL - replicas..=FULL_SHARES * FULL).contains(&total));
        }
    }
}
