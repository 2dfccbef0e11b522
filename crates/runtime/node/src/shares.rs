//! Divides caches and buffers among the replicas of a member, so that their sum does not grow with the number of shards.

use std::sync::atomic::{AtomicU64, Ordering};

/// Up to this many replicas each have the full size of every cache and buffer.
const FULL_SHARES: u64 = 8;

/// The memory limit that a member needs for each replica whose replication buffers have their full size.
const MEMORY_PER_REPLICA: u64 = 256 << 20;

/// Below this memory limit, the buffers that a restart fills shrink in proportion, down to a sixteenth.
const FULL_SIZE_MIB: u64 = 2048;

sim_hooks::process_local! {
    static REPLICAS: AtomicU64 = AtomicU64::new(0);
}

/// Says how many replicas this member hosts. Call it before they are started.
pub fn set_hosted_replicas(count: usize) {
    REPLICAS.store(count as u64, Ordering::Relaxed);
}

/// One replica's share of a cache or buffer whose full size is `bytes`.
pub(crate) fn share_of(bytes: u64) -> u64 {
    share_among(REPLICAS.load(Ordering::Relaxed), FULL_SHARES, bytes)
}

/// One replica's share of a buffer for entries on their way to the applier.
/// A member that catches up fills those of all its replicas at once.
pub(crate) fn replication_share_of(bytes: u64) -> u64 {
    share_among(REPLICAS.load(Ordering::Relaxed), affordable_shares(), bytes).min(scaled_to_memory(bytes))
}

/// The size in this member of a buffer that has `bytes` in a large one.
pub(crate) fn scaled_to_memory(bytes: u64) -> u64 {
    budget::memory::limit_bytes().map_or(bytes, |limit| scaled_to(limit, bytes))
}

fn scaled_to(limit_bytes: u64, bytes: u64) -> u64 {
    bytes * (limit_bytes >> 20).clamp(FULL_SIZE_MIB / 16, FULL_SIZE_MIB) / FULL_SIZE_MIB
}

/// How many logs are written at a time. Each write takes a thread, and holds several copies of its batch.
pub(crate) fn log_writers_max() -> usize {
    2 * affordable_shares().max(2) as usize
}

fn affordable_shares() -> u64 {
    budget::memory::limit_bytes().map_or(FULL_SHARES, full_shares_within)
}

fn full_shares_within(limit_bytes: u64) -> u64 {
    (limit_bytes / MEMORY_PER_REPLICA).clamp(1, FULL_SHARES)
}

fn share_among(replicas: u64, full_shares: u64, bytes: u64) -> u64 {
    bytes * full_shares / replicas.max(full_shares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_replicas_together_get_no_more_than_a_few() {
        const FULL: u64 = 4 << 20;
        for replicas in [1, FULL_SHARES] {
            assert_eq!(share_among(replicas, FULL_SHARES, FULL), FULL);
        }
        for replicas in [FULL_SHARES + 1, 60, 1_000] {
            let total = replicas * share_among(replicas, FULL_SHARES, FULL);
            assert!((FULL_SHARES * FULL - replicas..=FULL_SHARES * FULL).contains(&total));
        }
    }

    #[test]
    fn buffers_shrink_with_the_memory_of_a_small_member() {
        assert_eq!([1, 256, 2048, 65_536].map(|mib| scaled_to(mib << 20, 64)), [4, 8, 64, 64]);
    }

    #[test]
    fn a_small_member_has_the_replication_buffers_of_fewer_replicas() {
        let total = |limit_bytes| 16 * share_among(16, full_shares_within(limit_bytes), 32 << 20);
        assert_eq!(
            [100 << 20, 450 << 20, 1 << 30, 64 << 30].map(total),
            [32 << 20, 32 << 20, 128 << 20, 256 << 20]
        );
    }
}
