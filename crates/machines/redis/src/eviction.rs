//! Frees memory: expired keys first, then scripts from `EVAL`, then keys chosen by `maxmemory-policy`.
//!
//! Sizes, usage and random choices are all replicated, so every replica evicts the same keys at the same command.

use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::limits::DATABASES;
use crate::settings::Policy;
use crate::store::{Database, Name};
use crate::usage;

/// Scripts may keep one part in this many of a limit. A cache is always full, and its clients would otherwise never find their scripts.
const SCRIPT_SHARE: u64 = 64;

/// Removes up to `limit` expired keys, and returns how many.
pub(crate) fn expire_keys(cx: &mut Context<'_>, limit: usize) -> usize {
    let (now_ms, mut removed) = (cx.now_ms(), 0);
    for db in 0..DATABASES as u8 {
        cx.in_database(db, |cx| {
            while removed < limit
                && let Some(key) = cx.database().first_expired(now_ms).cloned()
            {
                cx.expire_if_due(&key);
                removed += 1;
            }
        });
    }
    removed
}

/// Evicts until the data fits `maxmemory`. Fails if it still exceeds that or the quota, for which no key is evicted.
pub(crate) fn make_room(cx: &mut Context<'_>) -> Result {
    while cx.state.is_over_maxmemory() {
        if expire_keys(cx, 1) > 0 || cx.state.scripts.evict_above(cx.state.settings.memory_max / SCRIPT_SHARE)
        {
            continue;
        }
        let Some((db, key)) = choose_victim(cx) else { return Err(Error::OUT_OF_MEMORY) };
        cx.in_database(db, |cx| {
            cx.take(&key);
            cx.state.counters.evicted += 1;
            cx.invalidate(&key, None);
            cx.notify(Class::Evicted, "evicted", &key);
        });
    }
    while cx.state.is_over_quota() {
        if expire_keys(cx, 1) == 0 && !cx.state.scripts.evict_above(cx.state.quota_bytes / SCRIPT_SHARE) {
            return Err(Error::OVER_QUOTA);
        }
    }
    Ok(())
}

/// The most expendable of a sample from each database.
fn choose_victim(cx: &Context<'_>) -> Option<(u8, Name)> {
    let settings = &cx.state.settings;
    let samples = match settings.policy {
        Policy::NoEviction => return None,
        Policy::Random | Policy::Ttl => 1,
        Policy::Lru | Policy::Lfu => settings.number("maxmemory-samples"),
    };
    let candidates = (0..).zip(&cx.state.databases).flat_map(|(db, database): (u8, _)| {
        (0..samples).map_while(move |_| sample(cx, database)).map(move |(score, key)| (score, db, key))
    });
    candidates.max_by_key(|(score, ..)| *score).map(|(_, db, key)| (db, Name::new(key)))
}

/// A candidate, and how expendable it is.
fn sample<'a>(cx: &Context<'_>, database: &'a Database) -> Option<(i64, &'a [u8])> {
    let (settings, deadlines, entries) = (&cx.state.settings, database.deadlines(), database.entries());
    let key: &[u8] = match settings.policy {
        Policy::Ttl => &deadlines.at(0)?.0.1,
        _ if settings.evicts_only_volatile => &deadlines.at(cx.caller.random(deadlines.len()))?.0.1,
        _ => &entries.at(cx.caller.random(entries.len()))?.0,
    };
    let entry = database.get(key)?;
    let score = match settings.policy {
        Policy::Lru => usage::idle_ms(entry.usage, cx.now_ms()),
        Policy::Lfu => -i64::from(usage::frequency(entry.usage, settings, cx.now_ms())),
        Policy::Ttl => -entry.expires_ms()?,
        Policy::Random | Policy::NoEviction => cx.caller.random(1 << 30) as i64,
    };
    Some((score, key))
}
