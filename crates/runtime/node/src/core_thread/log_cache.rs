//! Decides when a group gives back the memory of its cached log entries: once it is idle, when it has used up its share of the member's
//! caches, or at once if it has no peer to send them to.

use std::time::Duration;

use types::Time;

use crate::shares::share_of;

/// A group is idle if it applies fewer bytes than this in one [`PERIOD`]. A smaller cache is not worth a timer.
const BUSY_BYTES: u64 = 256 << 10;
const PERIOD: Duration = Duration::from_secs(10);

/// A group of one replica releases its cache after about this many bytes.
const ALONE_BYTES: u64 = 512 << 10;

pub(super) struct LogCache {
    /// Applied since the last check, or since the cache was released.
    bytes: u64,
    /// Applied since the cache was released.
    cached: u64,
    /// `None` while the cache is small.
    check_at: Option<Time>,
    is_alone: bool,
}

impl LogCache {
    /// Recovery has filled the cache.
    pub(super) fn new(now: Time, share: Option<u64>) -> LogCache {
        LogCache {
            bytes: 0,
            cached: 0,
            check_at: Some(if share.is_some() { now } else { now + PERIOD }),
            is_alone: false,
        }
    }

    /// The bytes that a group may cache, if the member has too many groups for each to fill its cache.
    pub(super) fn share() -> Option<u64> {
        let full = budget::memory::fixed_cache_bytes();
        Some(share_of(full)).filter(|share| *share < full)
    }

    /// Whether this replica is the group's only one.
    pub(super) fn set_alone(&mut self, is_alone: bool) {
        self.is_alone = is_alone;
    }

    pub(super) fn applied(&mut self, now: Time, bytes: u64, share: Option<u64>) {
        self.bytes += bytes;
        self.cached += bytes;
        if (self.is_alone && self.cached >= ALONE_BYTES) || share.is_some_and(|share| self.cached >= share) {
            (self.bytes, self.check_at) = (0, Some(now));
        } else if self.check_at.is_none() && self.bytes >= BUSY_BYTES {
            (self.bytes, self.check_at) = (0, Some(now + PERIOD));
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.check_at
    }

    /// Returns whether the caller must release the cache now.
    pub(super) fn poll_release(&mut self, now: Time) -> bool {
        if self.check_at.is_none_or(|at| now < at) {
            return false;
        }
        let is_busy = std::mem::take(&mut self.bytes) >= BUSY_BYTES;
        self.check_at = is_busy.then(|| now + PERIOD);
        if !is_busy {
            self.cached = 0;
        }
        !is_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_released_once_after_each_busy_time() {
        let at = |periods: u32| Time(0) + PERIOD * periods;
        let mut cache = LogCache::new(at(0), None);
        let released =
            [BUSY_BYTES, BUSY_BYTES - 1, 1, BUSY_BYTES, 0, 0].into_iter().zip(1..).map(|(bytes, end)| {
                cache.applied(at(end), bytes, None);
                cache.poll_release(at(end))
            });
        assert_eq!(Vec::from_iter(released), [false, true, false, false, true, false]);
        assert_eq!(cache.deadline(), None);
    }

    #[test]
    fn one_of_many_groups_releases_it_after_recovery_and_whenever_it_has_used_its_share() {
        let share = 4 * BUSY_BYTES;
        let mut cache = LogCache::new(Time(0), Some(share));
        assert!(cache.poll_release(Time(0)));
        let releases = (1..=12).filter(|_| {
            cache.applied(Time(0), BUSY_BYTES, Some(share));
            cache.poll_release(Time(0))
        });
        assert_eq!(Vec::from_iter(releases), [4, 8, 12]);
    }

    #[test]
    fn only_a_replica_without_peers_releases_it_while_busy() {
        for is_alone in [true, false] {
            let mut cache = LogCache::new(Time(0), None);
            cache.set_alone(is_alone);
            let releases = (0..8).filter(|_| {
                cache.applied(Time(0), ALONE_BYTES / 2, None);
                cache.poll_release(Time(0))
            });
            assert_eq!(releases.count() >= 2, is_alone);
        }
    }
}
