//! Frees memory: expired keys first, then scripts from `EVAL`, then keys chosen by `maxmemory-policy`.
//!
//! Sizes, usage and random choices are all replicated, so every replica evicts the same keys at the same command. So are the
//! limits: `maxmemory` is a setting, and each request carries the quota, lowered to what the members' memory allows.

use state_machine::Feature;

use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::expiry::expire_keys;
use crate::reader::StateGuard;
use crate::settings::Policy;
use crate::state::State;
use crate::store::{Blob, Database};
use crate::usage;

/// Scripts may keep one part in this many of a limit. A cache is always full, and its clients would otherwise never find their scripts.
const SCRIPT_SHARE: u64 = 64;

/// Bounds the pause that evictions cause. An entry gets a few more for each of its commands.
const EVICTIONS_PER_ENTRY: usize = 500;
const EVICTIONS_PER_COMMAND: usize = 2;

/// While evictions lag, writes may take the memory above its limit by one part in this many.
const OVERSHOOT_SHARE: u64 = 16;

/// How much more the current entry may evict. What is left over waits for later entries, and the leader's ticks provide those.
#[derive(Debug, Default)]
pub(crate) struct EvictionBudget {
    keys: usize,
    /// Above this memory the budget does not apply, so writes cannot outrun eviction.
    ceiling: u64,
}

impl EvictionBudget {
    pub(crate) fn for_entry(state: &State) -> EvictionBudget {
        let keys =
            if state.version().has(Feature::BoundedRedisWork) { EVICTIONS_PER_ENTRY } else { usize::MAX };
        EvictionBudget { keys, ceiling: state.used_memory() }
    }

    /// Takes one key from the budget, or returns false.
    fn take(&mut self, used: u64, limit: u64) -> bool {
        let may_evict =
            self.keys > 0 || used > self.ceiling.max(limit.saturating_add(limit / OVERSHOOT_SHARE));
        self.keys = self.keys.saturating_sub(1);
        may_evict
    }
}

impl StateGuard<'_> {
    /// Whether the policy lets any key be evicted.
    pub fn has_victims(&self) -> bool {
        self.0.has_victims()
    }

    /// As [`check_room`](Self::check_room), for a request that would carry this quota.
    ///
    /// # Errors
    /// Likewise.
    pub fn check_room_with(&self, quota_bytes: u64) -> Result {
        self.0.check_room_with(quota_bytes)
    }
}

/// Evicts until the data fits its limits, or the budget is used up. Fails if there is nothing more to evict. Before
/// `Feature::MemberEviction`, no key is evicted for the quota.
pub(crate) fn make_room(cx: &mut Context<'_>) -> Result {
    if cx.state.keeps_every_key() {
        return cx.state.check_room();
    }
    cx.effects.evictions.keys = cx.effects.evictions.keys.saturating_add(EVICTIONS_PER_COMMAND);
    while let Some(limit) = cx.state.eviction_limit()
        && let used = cx.state.used_memory()
        && used > limit
    {
        if !cx.effects.evictions.take(used, limit) && !is_near_hard_limit(cx.state, used) {
            return cx.state.check_room();
        }
        let (whole_limit, refusal) = match cx.state.is_over_maxmemory() {
            true => (cx.state.settings.memory_max, Error::OUT_OF_MEMORY),
            false => (limit, Error::OVER_QUOTA),
        };
        if expire_keys(cx, 1) > 0 || cx.state.scripts.evict_above(whole_limit / SCRIPT_SHARE) {
            continue;
        }
        let Some((db, key)) = choose_victim(cx) else { return Err(refusal) };
        cx.in_database(db, |cx| {
            cx.discard(&key);
            cx.state.counters.evicted += 1;
            cx.invalidate(&key, None);
            cx.notify(Class::Evicted, "evicted", &key);
        });
    }
    while cx.state.is_over_quota() {
        if !cx.effects.evictions.take(cx.state.used_memory(), cx.state.quota_bytes)
            || (expire_keys(cx, 1) == 0 && !cx.state.scripts.evict_above(cx.state.quota_bytes / SCRIPT_SHARE))
        {
            return Err(Error::OVER_QUOTA);
        }
    }
    Ok(())
}

/// Whether a cache must evict beyond its budget, or else refuse writes. Members lower its quota gradually, so this is rare.
fn is_near_hard_limit(state: &State, used: u64) -> bool {
    state.evicts_for_quota()
        && state.quota_bytes > 0
        && used > state.quota_bytes.saturating_add(state.quota_margin() / 2)
}

/// The most expendable of a sample from each database.
fn choose_victim(cx: &Context<'_>) -> Option<(u8, Blob)> {
    let settings = &cx.state.settings;
    let samples = match settings.policy {
        Policy::NoEviction => return None,
        Policy::Random | Policy::Ttl => 1,
        Policy::Lru | Policy::Lfu => settings.number("maxmemory-samples"),
    };
    let candidates = (0..).zip(cx.state.databases.iter()).flat_map(|(db, database): (u8, _)| {
        (0..samples).map_while(move |_| sample(cx, database)).map(move |(score, key)| (score, db, key))
    });
    candidates.max_by_key(|(score, ..)| *score).map(|(_, db, key)| (db, Blob::new(key)))
}

/// A candidate, and how expendable it is.
fn sample<'a>(cx: &Context<'_>, database: &'a Database) -> Option<(i64, &'a [u8])> {
    let (settings, entries) = (&cx.state.settings, database.entries());
    let (key, entry) = match settings.policy {
        Policy::Ttl => database.expiring_at(0)?,
        _ if settings.evicts_only_volatile => {
            database.expiring_at(cx.caller.random(database.expiring_len()))?
        }
        _ => entries.at(cx.caller.random(entries.len()))?,
    };
    let score = match settings.policy {
        Policy::Lru => usage::idle_ms(entry.usage, cx.now_ms()),
        Policy::Lfu => -i64::from(usage::frequency(entry.usage, settings, cx.now_ms())),
        Policy::Ttl => -entry.expires_ms()?,
        Policy::Random | Policy::NoEviction => cx.caller.random(1 << 30) as i64,
    };
    Some((score, key))
}
