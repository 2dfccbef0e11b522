//! One shard's part of its keyspace's quota, and the limit that its requests carry.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, RwLock, Weak};
use std::time::Duration;

use redis_machine::{Request, memcached};
use types::sync::IgnorePoison;

use super::{Shard, Shared};

/// One request lowers a cache's limit by at most one part in this many of its size. So the machine reaches each in short steps, and a
/// limit that is wrong for a moment costs few keys.
const SHRINK_SHARE_MAX: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct Quota {
    /// That of the whole keyspace; 0 is none.
    total: AtomicU64,
    /// `total`, divided equally.
    equal_part: AtomicU64,
    others: RwLock<Others>,
}

/// The keyspace's other shards.
#[derive(Debug, Default)]
struct Others {
    local: Vec<Weak<Shared>>,
    remote_bytes: u64,
}

/// What bounds one shard, in bytes.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// What the other shards leave of the quota; 0 is no limit.
    quota: u64,
    /// The quota, divided equally.
    equal_part: u64,
    /// What the members' memory allows.
    allowance: u64,
}

impl Limits {
    fn lowest(self) -> u64 {
        if self.quota == 0 { self.allowance } else { self.quota.min(self.allowance) }
    }

    /// A full cache leaves nothing of its quota, so each shard may grow to an equal part. The larger ones then evict.
    fn of_cache(self, size_bytes: u64) -> u64 {
        let target = Limits { quota: self.quota.max(self.equal_part), ..self }.lowest();
        target.max(size_bytes - size_bytes / SHRINK_SHARE_MAX)
    }
}

impl Shard {
    /// The limit for a request that is proposed now.
    pub(super) fn bytes_max(&self) -> u64 {
        let Shared { quota, account, .. } = &*self.0;
        let equal_part = quota.equal_part();
        let limits = Limits { quota: quota.unused_by_others(), equal_part, allowance: account.bytes_max() };
        if account.evicts() { limits.of_cache(self.reader().used_memory()) } else { limits.lowest() }
    }

    /// Whether the memory of its members sets that limit, and not the quota.
    pub(crate) fn is_bound_by_memory(&self) -> bool {
        let Shared { quota, account, .. } = &*self.0;
        let quota_bytes = quota.unused_by_others().max(if account.evicts() { quota.equal_part() } else { 0 });
        quota_bytes == 0 || account.bytes_max() < quota_bytes
    }

    /// What the memory of its members allows it; `None` if that is unlimited.
    pub fn allowance_bytes(&self) -> Option<u64> {
        budget::memory::usage().map(|_| self.0.account.bytes_max())
    }

    /// Whether a command that needs memory would be accepted now. While an entry is being applied, it assumes so.
    ///
    /// # Errors
    /// What that command would get.
    pub fn check_room(&self) -> redis_machine::Result {
        let room = self.reader().try_lock().map_or(Ok(()), |state| state.check_room_with(self.bytes_max()));
        room.map_err(|error| {
            let corrected = crate::name_true_limit(error.0.as_bytes(), || Some(self.clone()));
            corrected.map_or(error, |text| redis_machine::Error(text.into()))
        })
    }

    /// Whether it is a cache that no lower `maxmemory` keeps from its quota.
    pub(crate) fn evicts_at_quota(&self) -> bool {
        self.0.account.evicts() && !(1..self.0.quota.total.load(Relaxed)).contains(&self.reader().maxmemory())
    }

    /// Whether it is a cache above its limit, with keys to give up. A replica that is catching up does not know its size.
    pub(crate) fn should_evict(&self) -> bool {
        self.0.account.evicts()
            && self.reader().used_memory() > self.bytes_max()
            && self.node().waiting().is_none()
            && self.reader().try_lock().is_some_and(|state| state.has_victims())
    }

    /// Writes the limit into the log, as a batch without operations. The caller tries again if that fails.
    pub(crate) async fn propose_limit(&self, timeout: Duration) {
        let batch = memcached::Batch { rights: None, quota_bytes: self.bytes_max(), operations: Vec::new() };
        if let Err(error) = self.0.handle.propose(&Request::Memcached(batch), timeout).await {
            tracing::debug!(%error, "cannot lower the limit of a cache now");
        }
    }
}

impl Quota {
    pub(crate) fn set(&self, total: u64, parts: usize) {
        self.total.store(total, Relaxed);
        self.equal_part.store(total.div_ceil(parts.max(1) as u64), Relaxed);
    }

    pub(crate) fn set_others<'a>(&self, local: impl Iterator<Item = &'a Shard>, remote_bytes: u64) {
        let local = local.map(|shard| Arc::downgrade(&shard.0)).collect();
        *self.others.write().ignore_poison() = Others { local, remote_bytes };
    }

    pub(crate) fn bytes_elsewhere(&self) -> u64 {
        let others = self.others.read().ignore_poison();
        let local =
            others.local.iter().filter_map(Weak::upgrade).map(|shard| shard.handle.reader().used_memory());
        others.remote_bytes + local.sum::<u64>()
    }

    /// 0 is no limit.
    pub(super) fn equal_part(&self) -> u64 {
        self.equal_part.load(Relaxed)
    }

    /// What the other shards leave; 0 is no limit.
    pub(super) fn unused_by_others(&self) -> u64 {
        match self.total.load(Relaxed) {
            0 => 0,
            total => total.saturating_sub(self.bytes_elsewhere()).max(1),
        }
    }

    /// The part that makes a shard of this size as full as its keyspace is.
    pub(super) fn proportional_part(&self, size_bytes: u64) -> u64 {
        let (total, size) = (u128::from(self.total.load(Relaxed)), u128::from(size_bytes.max(1)));
        (total * size).div_ceil(size + u128::from(self.bytes_elsewhere())) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_gets_an_equal_part_of_a_full_quota_and_shrinks_gradually() {
        const NONE: u64 = u64::MAX;
        // What the others leave of the quota, an equal part, the allowance and the size; then the limit without and with eviction.
        for (quota, equal_part, allowance, size, expected) in [
            (0, 0, NONE, 160, [NONE, NONE]),
            (0, 0, 155, 160, [155, 155]),
            (300, 100, 200, 160, [200, 200]),
            (1, 100, NONE, 0, [1, 100]),
            (1, 100, 50, 0, [1, 50]),
            (1, 100, NONE, 160, [1, 150]),
            (300, 100, 4, 160, [4, 150]),
        ] {
            let limits = Limits { quota, equal_part, allowance };
            assert_eq!([limits.lowest(), limits.of_cache(size)], expected, "{limits:?}");
        }
    }
}
