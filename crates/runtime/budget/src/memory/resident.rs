//! Resident memory, and how far it lets keyspaces grow.
//!
//! An ordinary keyspace stops growing when resident memory is short. A cache shrinks instead, and begins earlier, so that it is never the
//! reason why another keyspace or a large request is refused.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

use super::{CACHES_SHRINK_PERCENT, KEYSPACES_STOP_PERCENT};

/// Caches give up the excess over this time. The allocator returns freed memory a second late, so a faster pace would evict too much.
const SHRINK_TIME: Duration = Duration::from_secs(1);

/// A cache loses at most one part in this many in that time. The excess may be a passing one, and evicted keys do not come back.
const SHRINK_SHARE_MAX: u64 = 4;

/// After a replica has loaded a state, the allocator needs this long to return what the load has freed.
const LOAD_SETTLES: Duration = Duration::from_secs(3);

sim_hooks::process_local! {
    static LOADED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    static LAST: Mutex<(Footprint, Option<Instant>)> =
        Mutex::new((Footprint { resident_bytes: 0, keyspace_bytes: 0, fragmented_bytes: 0 }, None));
}

/// What the process takes of the machine's memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Resident memory that no file backs; 0 if the system does not tell.
    pub resident_bytes: u64,
    /// The estimated size of the keyspaces that live in memory.
    pub keyspace_bytes: u64,
    /// Free space in the allocator's pages that a few values keep resident.
    pub fragmented_bytes: u64,
}

/// One measurement of resident memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resident {
    pub(super) bytes: u64,
    pub(super) limit_bytes: u64,
    /// Since the last one.
    pub(super) elapsed: Duration,
}

impl Footprint {
    /// Resident memory besides the keyspaces: fragmentation, values that only a checkpoint still needs, logs, buffers and engines.
    pub fn overhead_bytes(&self) -> u64 {
        self.resident_bytes.saturating_sub(self.keyspace_bytes)
    }
}

/// The last measurement.
pub fn footprint() -> Footprint {
    let last = lock(&LAST).0;
    Footprint { fragmented_bytes: last.fragmented_bytes.min(last.overhead_bytes()), ..last }
}

/// Takes the result of a count of the allocator's pages.
pub fn set_fragmented_bytes(bytes: u64) {
    lock(&LAST).0.fragmented_bytes = bytes;
}

/// Says that a replica has just loaded another piece of a peer's state into memory.
pub fn note_loading() {
    *lock(&LOADED_AT) = Some(Instant::now());
}

impl Resident {
    /// What allowances are set by. They hold for all members, so the passing peak of a load must not lower them. Each keyspace's share
    /// still does.
    pub(super) fn for_allowances(self) -> Resident {
        let is_loading = lock(&LOADED_AT).is_some_and(|at| at.elapsed() < LOAD_SETTLES);
        if is_loading { Resident { bytes: 0, ..self } } else { self }
    }

    pub(super) fn measure(limit_bytes: u64) -> Resident {
        let (bytes, now) = (os::anonymous_memory().unwrap_or(0), Instant::now());
        let elapsed = lock(&LAST).1.replace(now).map_or(Duration::ZERO, |before| now - before);
        Resident { bytes, limit_bytes, elapsed }
    }

    /// Makes this the [`footprint`].
    pub(super) fn publish(self, keyspace_bytes: u64) {
        let last = &mut lock(&LAST).0;
        *last = Footprint { resident_bytes: self.bytes, keyspace_bytes, ..*last };
    }

    /// How far it may grow before it is `percent` of the limit.
    pub(super) fn headroom(self, percent: u64) -> u64 {
        (self.limit_bytes / 100 * percent).saturating_sub(self.bytes)
    }

    /// How large an ordinary shard may be. One byte less than what fits, so that a shard without headroom is above its allowance.
    pub(super) fn shard_bytes_max(self, size_bytes: u64) -> u64 {
        size_bytes.saturating_add(self.headroom(KEYSPACES_STOP_PERCENT)).saturating_sub(1)
    }

    /// How large a shard of a cache may be, if all caches together have `caches_bytes`.
    pub(super) fn cache_bytes_max(self, size_bytes: u64, caches_bytes: u64) -> u64 {
        let Some(excess) = self.bytes.checked_sub(self.limit_bytes / 100 * CACHES_SHRINK_PERCENT) else {
            return size_bytes.saturating_add(self.headroom(CACHES_SHRINK_PERCENT));
        };
        let own_excess = u128::from(excess) * u128::from(size_bytes) / u128::from(caches_bytes.max(1));
        let loss = own_excess.min(u128::from(size_bytes / SHRINK_SHARE_MAX));
        size_bytes - (loss * self.elapsed.min(SHRINK_TIME).as_millis() / SHRINK_TIME.as_millis()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const INTERVAL: Duration = Duration::from_millis(250);

    fn resident(mib: u64) -> Resident {
        Resident { bytes: mib * MIB, limit_bytes: 1000 * MIB, elapsed: INTERVAL }
    }

    #[test]
    fn caches_divide_the_excess_by_their_sizes_and_give_it_up_gradually() {
        for (resident_mib, size, caches, expected) in [
            (700, 400, 400, 500),
            (800, 400, 400, 400),
            (840, 400, 400, 390),
            (840, 200, 400, 195),
            (990, 400, 400, 375),
            (990, 0, 0, 0),
        ] {
            let allowed = resident(resident_mib).cache_bytes_max(size * MIB, caches * MIB);
            assert_eq!(allowed / MIB, expected, "{size} of {caches} MiB, with {resident_mib} resident");
        }
    }

    #[test]
    fn a_member_that_loads_a_state_stops_no_shard_for_its_resident_memory() {
        let may_grow = || resident(950).for_allowances().shard_bytes_max(400 * MIB) > 400 * MIB;
        assert!(!may_grow());
        note_loading();
        assert!(may_grow());
    }

    #[test]
    fn a_cache_settles_at_what_fits_although_memory_is_returned_late() {
        const LAG: usize = 4;
        for overhead in [450, 550, 650] {
            let mut sizes = vec![400 * MIB; LAG];
            for _ in 0..80 {
                let held = sizes[sizes.len() - LAG..].iter().max().unwrap();
                let size = sizes[sizes.len() - 1];
                sizes.push(resident(overhead + held / MIB).cache_bytes_max(size, size).min(400 * MIB));
            }
            let fits = (800 - overhead) * MIB;
            assert!(*sizes.iter().min().unwrap() > fits * 3 / 4, "{overhead}: {sizes:?}");
            assert!(sizes[sizes.len() - 1].abs_diff(fits) < fits / 16, "{overhead}: {sizes:?}");
        }
    }
}
