//! The wall clock that entries are stamped with and expiry is judged by.
//!
//! It is the system's clock while that is near the time that most members agree on. Otherwise it is the agreed time, carried forward by
//! the monotonic clock, so a step of the system's clock has no effect from its first moment. Like that clock, it is one per process.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use os::since_boot;
use types::WallTime;

/// How far the system's clock may be from the agreed time and still be used.
pub const TOLERANCE_MS: u64 = 500;

const NOT_AGREED: i64 = i64::MIN;

sim_hooks::process_local! {
    static AGREED: AtomicI64 = AtomicI64::new(NOT_AGREED);
}

/// A wall clock minus this machine's monotonic clock, in milliseconds. It stays the same until that wall clock is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(pub i64);

impl Offset {
    /// The offset of a clock that showed `wall` a duration of `ago` before now.
    pub fn of(wall: WallTime, ago: Duration) -> Offset {
        Offset(wall.0.saturating_sub(millis(since_boot().saturating_sub(ago))))
    }
}

/// The time now.
pub fn now() -> WallTime {
    at(since_boot())
}

/// The time now, since 1970.
pub fn since_epoch() -> Duration {
    Duration::from_millis(u64::try_from(now().0).unwrap_or(0))
}

/// The system's clock, without correction.
pub fn system() -> WallTime {
    WallTime(millis(timing::unix_now()))
}

/// Sets the time that most members agree on.
pub fn agree(offset: Offset) {
    if !sim_hooks::is_planted("clock-freezes-expiry") {
        AGREED.store(offset.0, Ordering::Relaxed);
    }
}

pub(crate) fn at(since_boot: Duration) -> WallTime {
    let (system, offset) = (system(), AGREED.load(Ordering::Relaxed));
    let agreed = offset.saturating_add(millis(since_boot));
    if offset == NOT_AGREED || system.0.abs_diff(agreed) <= TOLERANCE_MS { system } else { WallTime(agreed) }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
