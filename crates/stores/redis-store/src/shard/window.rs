//! Makes large writes wait while the member has little memory for them.
//!
//! On its way through the log a write is copied several times, and the memory of what it evicts comes back only after a second or a
//! checkpoint. A burst could outgrow the member before its budget is measured again. Refusing would not help a cache, so writes wait.

use std::sync::Mutex;
use std::time::Duration;

use redis_machine::Request;
use redis_machine::memcached::Action;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout};
use types::sync::lock;

use super::{RunError, TIMEOUT};

/// A smaller request never waits. The window counts in this unit.
const UNIT_BYTES: u64 = 32 << 10;

/// The large writes of one shard that are under way take at most one part in this many of the member's memory. A larger one goes alone.
const WINDOW_SHARE: u64 = 128;

/// From each percentage of resident memory on, the large writes of all shards may bring one part in so many of the limit each second.
const PACES: [(u64, u64); 2] = [(78, 64), (65, 16)];

sim_hooks::process_local! {
    /// When the next paced write may go.
    static NEXT_TURN: Mutex<Option<Instant>> = Mutex::new(None);
}

/// The large writes that this member has under way in one shard.
#[derive(Debug)]
pub(super) struct Window {
    /// The member's memory.
    limit_bytes: u64,
    units_max: u32,
    units: Semaphore,
}

impl Window {
    /// For a member with this much memory; `None` is no limit.
    pub(super) fn new(limit_bytes: Option<u64>) -> Window {
        let limit_bytes = limit_bytes.unwrap_or(u64::MAX);
        let units_max = u32::try_from(limit_bytes / WINDOW_SHARE / UNIT_BYTES).unwrap_or(u32::MAX).max(1);
        Window { limit_bytes, units_max, units: Semaphore::new(units_max as usize) }
    }

    /// Waits for the turn of a write of `bytes`, which lasts until the result is dropped.
    pub(super) async fn enter(&self, bytes: u64) -> Result<SemaphorePermit<'_>, RunError> {
        let units = (bytes / UNIT_BYTES).min(self.units_max.into()) as u32;
        let turn = async {
            let permit = self.units.acquire_many(units).await.expect("it is never closed");
            // The budget's measurement is too old for a burst.
            if let Some(time) = paced_time(bytes, os::anonymous_memory().unwrap_or(0), self.limit_bytes) {
                sleep_until(reserve(time)).await;
            }
            permit
        };
        let too_long = |_| RunError::Unavailable("timed out behind other large writes".to_owned());
        timeout(TIMEOUT, turn).await.map_err(too_long)
    }
}

/// The size of a client's request, if it is large enough to wait.
pub(super) fn large_bytes(request: &Request) -> Option<u64> {
    let stored_bytes = |action: &Action| match action {
        Action::Store(store) | Action::Join(store, _) => store.value.len(),
        _ => 0,
    };
    let bytes = match request {
        Request::Batch(batch) => batch.commands.size(),
        Request::Memcached(batch) => batch.operations.iter().map(|it| stored_bytes(&it.action)).sum(),
        _ => 0,
    };
    Some(bytes as u64).filter(|bytes| *bytes >= UNIT_BYTES)
}

/// How long a write of `bytes` keeps the next one waiting, if memory is short.
fn paced_time(bytes: u64, resident_bytes: u64, limit_bytes: u64) -> Option<Duration> {
    let (_, share) = PACES.into_iter().find(|(percent, _)| resident_bytes >= limit_bytes / 100 * percent)?;
    Some(Duration::from_micros(bytes * share * 1_000_000 / limit_bytes))
}

/// Takes the next `time` from the member's writes, and returns when that begins.
fn reserve(time: Duration) -> Instant {
    let (mut next, now) = (lock(&NEXT_TURN), Instant::now());
    let turn = next.map_or(now, |next| next.max(now));
    *next = Some(turn + time);
    turn
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn writes_slow_down_as_resident_memory_nears_the_limit() {
        let millis = |resident| paced_time(MIB, resident * MIB, 1000 * MIB).map(|time| time.as_millis());
        assert_eq!([0, 640, 660, 790, 1100].map(millis), [None, None, Some(16), Some(64), Some(64)]);
    }

    #[tokio::test]
    async fn a_write_waits_for_room_in_the_window_and_one_larger_than_that_goes_alone() {
        let window = Window::new(Some(128 << 30));
        let first = window.enter(600 * MIB).await.unwrap();
        assert!(window.enter(400 * MIB).now_or_never().is_some());
        assert!(window.enter(600 * MIB).now_or_never().is_none());
        drop(first);
        let _alone = window.enter(5000 * MIB).await.unwrap();
        assert!(window.enter(MIB).now_or_never().is_none());
    }
}
