//! How recently or how often a key was used, in the 32 bits that each key has for it.
//!
//! Under an LFU policy they hold the minute of the last use and a logarithmic counter; otherwise the time of the last use.

use types::Rng;

use crate::settings::{Policy, Settings};

const CLOCK_UNIT_MS: i64 = 100;
const MINUTE_MS: i64 = 60_000;
const MINUTE_MASK: u32 = u32::MAX >> 8;

/// Under LRU, a read is reported only if the key's last known use is at least this old.
const LRU_PRECISION_MS: i64 = 500;

/// New keys start above zero, so that they are not evicted before they had a chance to be used.
const INITIAL_FREQUENCY: u8 = 5;

pub(crate) fn of_new_key(settings: &Settings, now_ms: i64) -> u32 {
    if settings.policy == Policy::Lfu {
        with_frequency(INITIAL_FREQUENCY, now_ms)
    } else {
        last_used_at(now_ms)
    }
}

pub(crate) fn after_use(usage: u32, settings: &Settings, now_ms: i64, rng: &mut Rng) -> u32 {
    if settings.policy != Policy::Lfu {
        return last_used_at(now_ms);
    }
    let frequency = frequency(usage, settings, now_ms);
    let factor = settings.number("lfu-log-factor").unsigned_abs();
    let odds =
        u64::from(frequency.saturating_sub(INITIAL_FREQUENCY)).saturating_mul(factor).saturating_add(1);
    with_frequency(frequency.saturating_add((rng.below(odds) == 0).into()), now_ms)
}

/// The usage of a key that comes from another server, if what that says of it suits the policy.
pub(crate) fn given(
    settings: &Settings,
    idle_seconds: Option<u32>,
    frequency: Option<u8>,
    now_ms: i64,
) -> Option<u32> {
    match settings.policy {
        Policy::Lfu => frequency.map(|frequency| with_frequency(frequency, now_ms)),
        _ => idle_seconds.map(|seconds| last_used_at(now_ms - i64::from(seconds) * 1000)),
    }
}

/// Whether eviction should learn of a read that did not go through the log.
pub(crate) fn is_worth_reporting(usage: u32, settings: &Settings, now_ms: i64) -> bool {
    match settings.policy {
        Policy::Lfu => true,
        Policy::Lru => idle_ms(usage, now_ms) >= LRU_PRECISION_MS,
        _ => false,
    }
}

pub(crate) fn last_used_at(ms: i64) -> u32 {
    (ms / CLOCK_UNIT_MS) as u32
}

pub(crate) fn idle_ms(usage: u32, now_ms: i64) -> i64 {
    i64::from(last_used_at(now_ms).wrapping_sub(usage)) * CLOCK_UNIT_MS
}

pub(crate) fn with_frequency(frequency: u8, now_ms: i64) -> u32 {
    ((now_ms / MINUTE_MS) as u32) << 8 | u32::from(frequency)
}

/// The counter, less one for each `lfu-decay-time` minutes since the last use.
pub(crate) fn frequency(usage: u32, settings: &Settings, now_ms: i64) -> u8 {
    let minutes = ((now_ms / MINUTE_MS) as u32).wrapping_sub(usage >> 8) & MINUTE_MASK;
    let decay = i64::from(minutes).checked_div(settings.number("lfu-decay-time")).unwrap_or(0);
    (usage as u8).saturating_sub(u8::try_from(decay).unwrap_or(u8::MAX))
}
