//! What an operator first asks of a keyspace, as one member's port knows it.

use redis_store::RedisModel;
use serving::health::Condition;
use types::sync::lock;

use crate::hub::Hub;

/// One keyspace at one member's port. Counters are totals.
#[derive(Clone, Debug)]
pub struct Summary {
    /// Its name.
    pub keyspace: String,
    /// Open connections.
    pub clients: u64,
    /// Lookups of this member's clients that found their key.
    pub hits: u64,
    /// Those that did not.
    pub misses: u64,
    /// The evicted keys of each shard on this member. Every replica of a shard counts the same ones.
    pub evicted: Vec<(usize, u64)>,
    /// For all shards together; 0 is none.
    pub maxmemory_bytes: u64,
    /// Of the keyspace; 0 is none.
    pub quota_bytes: u64,
    /// The unknown commands that clients keep sending, with their counts.
    pub unknown_commands: Vec<(String, u64)>,
}

impl Hub {
    pub(crate) fn summary_for_operators(&self) -> Summary {
        let (maxmemory_bytes, quota_bytes) = self.memory_limits();
        let evicted =
            lock(&self.recent_statistics).iter().map(|(shard, it)| (*shard, it.counters.evicted)).collect();
        Summary {
            keyspace: self.name.to_string(),
            clients: self.client_counts.open(),
            hits: self.statistics.hits.get(),
            misses: self.statistics.misses.get(),
            evicted,
            maxmemory_bytes,
            quota_bytes,
            unknown_commands: self.statistics.commands.unknown.repeated(),
        }
    }

    /// Somebody who has set `maxmemory` counts on that much room. It matters only once the data grows towards the quota.
    pub(crate) fn maxmemory_above_quota(&self) -> Option<Condition> {
        let (maxmemory, quota) = self.memory_limits();
        let used: u64 = lock(&self.recent_statistics).iter().map(|(_, shard)| shard.used_memory).sum();
        if quota == 0 || maxmemory <= quota || used < quota / 2 {
            return None;
        }
        let cause = format!(
            "the Redis keyspace {} has a maxmemory of {} MiB, but its quota of {} MiB applies first",
            self.name,
            maxmemory >> 20,
            quota >> 20
        );
        let advice = "raise the quota with althing keyspace update NAME --quota SIZE, or lower maxmemory";
        Some(Condition::warning("maxmemory_above_quota", cause, advice).in_keyspace(&self.name))
    }

    /// `maxmemory` and the quota, each for the whole keyspace. A deleted keyspace has neither.
    fn memory_limits(&self) -> (u64, u64) {
        let catalog = self.keyspaces.catalog();
        let Some(keyspace) = catalog.keyspace(&self.name) else { return (0, 0) };
        let parts = if RedisModel::shares_maxmemory(keyspace) { 1 } else { self.shards().count() as u64 };
        let maxmemory = self.settings().number("maxmemory").unsigned_abs().saturating_mul(parts);
        (maxmemory, keyspaces::quota_bytes(keyspace).unwrap_or(self.keyspaces.default_quota_bytes()))
    }
}
