//! Memory, over the keyspaces that live in it and the buffers of clients together.
//!
//! ```text
//!   |◀──────────────────────────────── limit ────────────────────────────────▶|
//!   | reserve: caches (1/2), the rest |  pool: keyspaces (up to 3/4) ▶ ◀ buffers |
//! ```
//!
//! Both are counted, because resident memory falls late after a delete. It is only the backstop for what is not counted.

mod accounts;
mod buffers;
mod caches;
mod reservations;
mod resident;
mod views;

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub use accounts::{
    Account, Allowance, admit_logged, admit_write, evicting_keyspaces, hear, keyspace_bytes, shortages,
};
pub use buffers::{Buffer, admit_buffer, buffer_bytes_max, counted, refuse_buffer};
pub use caches::{Cache, CacheShare};
pub use reservations::{Reservation, check_reservation};
use resident::Resident;
pub use resident::{Footprint, footprint, note_loading, set_fragmented_bytes};
pub use views::{Churn, Revoked, View, ViewOwner};

/// The reserve is this much and an eighth of the limit, and at most half of it.
const RESERVE_BYTES: u64 = 256 << 20;

/// Growth stops at this much resident memory. Keyspaces stop first, so that a full one leaves room for other clients' requests.
const KEYSPACES_STOP_PERCENT: u64 = 85;
const BUFFERS_STOP_PERCENT: u64 = 90;

/// A member that has withdrawn for its memory returns below this much, so that its clients do not move back and forth.
const RETURN_PERCENT: u64 = 88;

/// Keyspaces that evict shrink above this much.
const CACHES_SHRINK_PERCENT: u64 = 80;

/// Views give way before any key is evicted for them.
const VIEWS_STOP_PERCENT: u64 = 78;

const UNLIMITED: u64 = u64::MAX;

sim_hooks::process_local! {
    static PURGE: OnceLock<fn()> = OnceLock::new();
    static LIMIT: AtomicU64 = AtomicU64::new(UNLIMITED);
}

/// The memory of this process.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// All that it may have.
    pub limit_bytes: u64,
    /// The estimated size of the keyspaces that live in memory.
    pub keyspace_bytes: u64,
    /// How far those may grow together.
    pub keyspace_bytes_max: u64,
    /// How far they may still raise resident memory.
    pub headroom_bytes: u64,
    /// Large requests and replies.
    pub buffer_bytes: u64,
    /// Whether so much is resident that keyspaces which evict are shrinking.
    pub is_under_pressure: bool,
}

/// Sets the limit: `None` is that of the control group or the machine, and 0 is no limit.
pub fn set_limit(bytes: Option<u64>) {
    LIMIT.store(bytes.or_else(os::memory_limit).filter(|bytes| *bytes > 0).unwrap_or(UNLIMITED), Relaxed);
}

/// Measures the keyspaces and divides the pool again. Returns the allowances that are half used, for the other members to [`hear`].
pub fn measure() -> Vec<Allowance> {
    if let Some(purge) = PURGE.get() {
        purge();
    }
    let limit = LIMIT.load(Relaxed);
    let resident = Resident::measure(limit);
    let (used, allowances) = accounts::divide(keyspace_bytes_max(limit), resident.for_allowances());
    resident.publish(used);
    views::bound(resident, footprint().overhead_bytes());
    caches::divide(cache_pool_bytes());
    let buffer_pool_bytes = pool_bytes(limit) - used.min(keyspace_bytes_max(limit));
    let headroom = resident.headroom(BUFFERS_STOP_PERCENT);
    buffers::set_capacity(buffer_pool_bytes, headroom);
    reservations::set_room(buffer_pool_bytes, headroom);
    allowances
}

/// Names the allocator's function that returns freed memory to the system. Each [`measure`] calls it first.
pub fn set_purge(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

/// The limit of this process, if it has one.
pub fn limit_bytes() -> Option<u64> {
    Some(LIMIT.load(Relaxed)).filter(|limit| *limit != UNLIMITED)
}

/// The last measurement; `None` without a limit.
pub fn usage() -> Option<Usage> {
    let limit_bytes = LIMIT.load(Relaxed);
    let footprint = footprint();
    let resident = last_resident();
    (limit_bytes != UNLIMITED).then(|| Usage {
        limit_bytes,
        keyspace_bytes: footprint.keyspace_bytes,
        keyspace_bytes_max: keyspace_bytes_max(limit_bytes),
        headroom_bytes: resident.headroom(KEYSPACES_STOP_PERCENT),
        buffer_bytes: buffers::held_bytes(),
        is_under_pressure: resident.headroom(CACHES_SHRINK_PERCENT) == 0,
    })
}

/// Says so if resident memory leaves no room for any large request or reply.
pub(crate) fn exhaustion(is_withdrawn: bool) -> Option<String> {
    let resident = last_resident();
    let percent = if is_withdrawn { RETURN_PERCENT } else { BUFFERS_STOP_PERCENT };
    (resident.headroom(percent) == 0).then(|| {
        format!(
            "the member's memory is nearly used up: {} of {} MiB are resident",
            resident.bytes >> 20,
            resident.limit_bytes >> 20
        )
    })
}

/// Whether resident memory is well below the point at which large requests are refused.
pub(crate) fn has_headroom() -> bool {
    last_resident().headroom(KEYSPACES_STOP_PERCENT) > 0
}

fn last_resident() -> Resident {
    Resident { bytes: footprint().resident_bytes, limit_bytes: LIMIT.load(Relaxed), elapsed: Duration::ZERO }
}

/// The size of a cache that a replica has in full while it is busy: its log's recent entries, or its encrypted engine's blocks.
pub fn fixed_cache_bytes() -> u64 {
    (cache_pool_bytes() / 32).clamp(1 << 20, 8 << 20)
}

fn cache_pool_bytes() -> u64 {
    let limit = LIMIT.load(Relaxed);
    (limit - pool_bytes(limit)) / 2
}

fn pool_bytes(limit: u64) -> u64 {
    limit - (RESERVE_BYTES + limit / 8).min(limit / 2)
}

fn keyspace_bytes_max(limit: u64) -> u64 {
    pool_bytes(limit) / 4 * 3
}
