//! How many bytes of large writes the member has memory for.
//!
//! On its way through the log a write is copied several times, and the memory of what it evicts comes back only after a second or a
//! checkpoint. A burst could outgrow the member before its budget is measured again. Refusing would not help a cache, so writes wait.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

/// The large writes of one shard that are under way take at most one part in this many of the member's memory.
const SHARD_SHARE: u64 = 128;

/// From each percentage of resident memory on, the large writes of all shards may bring one part in so many of the limit each second.
const RATES: [(u64, u64); 2] = [(78, 64), (65, 16)];

/// An idle queue is polled this late, and the time in between must not be lost to the rate.
const CREDIT_MAX: Duration = Duration::from_millis(50);

sim_hooks::process_local! {
    /// Until when the rate is used up.
    static SPENT_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);
}

/// One shard's view.
pub(super) struct WriteMemory {
    /// The member's memory, if it is limited.
    limit_bytes: Option<u64>,
}

impl WriteMemory {
    pub(super) fn new() -> WriteMemory {
        WriteMemory { limit_bytes: budget::memory::usage().map(|usage| usage.limit_bytes) }
    }

    /// How many may be in the log now.
    pub(super) fn bytes_max(&self) -> u64 {
        let is_spent = lock(&SPENT_UNTIL).is_some_and(|until| Instant::now() < until);
        if is_spent { 0 } else { self.limit_bytes.map_or(u64::MAX, |limit| (limit / SHARD_SHARE).max(1)) }
    }

    /// A large write enters the log.
    pub(super) fn spend(&self, bytes: u64) {
        // The budget's measurement is too old for a burst.
        let time = self.limit_bytes.and_then(|limit| time_of(bytes, os::anonymous_memory()?, limit));
        if let Some(time) = time {
            let (mut until, now) = (lock(&SPENT_UNTIL), Instant::now());
            let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
            *until = Some(until.map_or(earliest, |until| until.max(earliest)) + time);
        }
    }
}

/// How long a write of `bytes` keeps the next one waiting, if memory is short.
fn time_of(bytes: u64, resident_bytes: u64, limit_bytes: u64) -> Option<Duration> {
    let (_, share) = RATES.into_iter().find(|(percent, _)| resident_bytes >= limit_bytes / 100 * percent)?;
    Some(Duration::from_micros(bytes * share * 1_000_000 / limit_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_slow_down_as_resident_memory_nears_the_limit() {
        const MIB: u64 = 1 << 20;
        let millis = |resident| time_of(MIB, resident * MIB, 1000 * MIB).map(|time| time.as_millis());
        assert_eq!([0, 640, 660, 790, 1100].map(millis), [None, None, Some(16), Some(64), Some(64)]);
    }
}
