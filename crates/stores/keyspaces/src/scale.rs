//! Keeps the background work of a member with many groups cheap, and its log readable.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use keyspace_catalog::Catalog;
use types::NodeId;

use crate::cluster::Keyspaces;

/// What happens to more groups than this at once gets one log line, or one condition, for all of them.
pub const LISTED_GROUPS_MAX: usize = 16;

/// Polling slows down by one step for this many groups, and by at most [`SLOWDOWN_MAX`].
const GROUPS_PER_STEP: usize = 250;
const SLOWDOWN_MAX: usize = 4;

/// How many replicas are started, stopped or handed over at a time. Each start or stop takes a thread while it syncs its files.
const CONCURRENCY: usize = 16;

/// What a replica may need while it recovers, because it reads whole segments of its log.
const RECOVERY_BYTES: u64 = 64 << 20;

impl Keyspaces {
    /// The time for something that visits every group: `base`, or up to four times as much in a cluster with hundreds of groups.
    pub fn scaled(&self, base: Duration) -> Duration {
        base * self.0.slowdown.load(Ordering::Relaxed)
    }

    pub(crate) fn scale_to(&self, catalog: &Catalog, member: NodeId) {
        let all = catalog.keyspaces().iter().flat_map(|keyspace| &keyspace.groups);
        node::set_hosted_replicas(
            all.filter(|group| group.all_replicas().any(|it| it.member == member)).count(),
        );
        let groups: usize = catalog.keyspaces().iter().map(|keyspace| keyspace.groups.len()).sum();
        self.0
            .slowdown
            .store(groups.div_ceil(GROUPS_PER_STEP).clamp(1, SLOWDOWN_MAX) as u32, Ordering::Relaxed);
    }
}

/// Begins the `jobs` in order, a few at a time, and yields each outcome as it comes.
pub(crate) fn few_at_a_time<F: Future>(jobs: Vec<F>) -> impl Stream<Item = F::Output> + Unpin {
    stream::iter(jobs).buffer_unordered(CONCURRENCY)
}

/// As [`few_at_a_time`], for jobs that start replicas. If they have logs to recover, they get a quarter of the member's memory for that.
pub(crate) fn start_in_turn<F: Future>(
    jobs: Vec<F>,
    has_logs: bool,
) -> impl Stream<Item = F::Output> + Unpin {
    let limit_bytes = budget::memory::usage().filter(|_| has_logs).map(|usage| usage.limit_bytes);
    stream::iter(jobs).buffer_unordered(limit_bytes.map_or(CONCURRENCY, recoveries_within))
}

fn recoveries_within(limit_bytes: u64) -> usize {
    (limit_bytes / 4 / RECOVERY_BYTES).clamp(1, CONCURRENCY as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_member_recovers_fewer_replicas_at_a_time() {
        assert_eq!([100 << 20, 400 << 20, 1 << 30, 64 << 30].map(recoveries_within), [1, 1, 4, CONCURRENCY]);
    }
}
