//! The data that this member answers for, and its limits, for `INFO` and `MEMORY`.

use budget::memory::Footprint;
use redis_machine::limits::DATABASES;
use redis_machine::{Counters, Occupancy};
use redis_store::{Gauges, RedisModel, RunError, Summary};

use crate::hub::Hub;
use crate::shards::Shards;

/// Of the only shard, or else of the shards that this member is primary of. Cluster clients add up the primaries.
#[derive(Debug, Default)]
pub(super) struct DataFigures {
    /// For each database: its keys, and how many of them expire.
    pub(super) keys: [(usize, usize); DATABASES],
    pub(super) used_bytes: u64,
    pub(super) scripts: usize,
    pub(super) libraries: usize,
    pub(super) counters: Counters,
    /// The shards that did not answer, and are missing from the figures.
    pub(super) silent_shards: usize,
    /// Equal parts of the quota.
    pub(super) quota_bytes: u64,
    gauges: GaugeTotals,
    /// Why `gauges` lacks a shard.
    failure: Option<RunError>,
}

/// The figures that need the [`Gauges`] of every shard.
#[derive(Debug, Default)]
pub(super) struct GaugeTotals {
    pub(super) occupancy: Occupancy,
    /// The size at which the quota or the members' memory refuses writes, or evicts; 0 if neither does.
    pub(super) limit_bytes: u64,
    /// `maxmemory`, or `limit_bytes` if that applies first; 0 if it is not set.
    pub(super) maxmemory_bytes: u64,
}

impl DataFigures {
    pub(super) async fn gather(hub: &Hub, shards: &Shards) -> DataFigures {
        let is_own = |shard: &usize| shards.count() == 1 || hub.is_primary(shards, *shard);
        let own = Vec::from_iter((0..shards.count()).filter(is_own));
        let mut figures = DataFigures::default();
        // Programs divide by the limits, so a member that leads no shard gives those of the first.
        for &shard in if own.is_empty() { &[0][..] } else { &own } {
            let link = shards.link(shard);
            let summary = match link.summary(hub.own_id()).await {
                Ok(summary) => summary,
                Err(error) => {
                    figures.silent_shards += usize::from(!own.is_empty());
                    figures.failure = Some(error);
                    continue;
                }
            };
            let counted = (!own.is_empty()).then_some(&summary);
            figures.add(counted, link.gauges(&summary).await);
        }
        let setting = maxmemory_of(hub, own.len().max(1) as u64, shards.count() as u64);
        figures.gauges.maxmemory_bytes = match figures.gauges.limit_bytes {
            0 => setting,
            limit => setting.min(limit),
        };
        figures
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.iter().map(|(keys, _)| keys).sum()
    }

    /// The totals, or why they are unknown. Clients use `INFO` as a health check, so a reply then leaves them out, and does not fail.
    pub(super) fn gauges(&self) -> Result<&GaugeTotals, &RunError> {
        self.failure.as_ref().map_or(Ok(&self.gauges), Err)
    }

    /// Adds a shard's limit, and its data too if it has a summary that is `counted`.
    pub(super) fn add(&mut self, counted: Option<&Summary>, gauges: Result<Gauges, RunError>) {
        if let Some(summary) = counted {
            self.add_summary(summary);
        }
        match gauges {
            Ok(Gauges { occupancy, limit_bytes }) => {
                self.gauges.limit_bytes = self.gauges.limit_bytes.saturating_add(limit_bytes);
                if let Some(summary) = counted {
                    self.gauges.add_occupancy(occupancy, summary.statistics.used_memory);
                }
            }
            Err(error) => self.failure = Some(error),
        }
    }

    fn add_summary(&mut self, summary: &Summary) {
        let statistics = &summary.statistics;
        for (total, (keys, expiring)) in self.keys.iter_mut().zip(statistics.keys) {
            *total = (total.0 + keys, total.1 + expiring);
        }
        self.used_bytes += statistics.used_memory;
        self.quota_bytes = self.quota_bytes.saturating_add(summary.quota_bytes);
        self.counters.changes += statistics.counters.changes;
        self.counters.expired += statistics.counters.expired;
        self.counters.evicted += statistics.counters.evicted;
        // Every shard has all libraries and all subscriptions, and those scripts that were loaded.
        self.scripts = self.scripts.max(statistics.scripts);
        self.libraries = statistics.libraries;
    }
}

impl GaugeTotals {
    /// What scripts and functions take.
    pub(super) fn code_bytes(&self) -> u64 {
        self.occupancy.script_bytes + self.occupancy.function_bytes
    }

    fn add_occupancy(&mut self, shard: Occupancy, used_bytes: u64) {
        let before = self.occupancy;
        self.occupancy = Occupancy {
            peak_bytes: before.peak_bytes + shard.peak_bytes.max(used_bytes),
            script_bytes: before.script_bytes + shard.script_bytes,
            function_bytes: before.function_bytes + shard.function_bytes,
            watched_keys: before.watched_keys + shard.watched_keys,
            blocking_keys: before.blocking_keys + shard.blocking_keys,
            expired_fields: before.expired_fields + shard.expired_fields,
            evicted_scripts: before.evicted_scripts + shard.evicted_scripts,
            ..shard
        };
    }
}

/// What `maxmemory` allows `count` of `all` shards.
fn maxmemory_of(hub: &Hub, count: u64, all: u64) -> u64 {
    let setting = hub.settings().number("maxmemory").unsigned_abs();
    let is_shared = || hub.keyspaces.catalog().keyspace(&hub.name).is_some_and(RedisModel::shares_maxmemory);
    let each = if all > 1 && is_shared() { setting.div_ceil(all) } else { setting };
    each.saturating_mul(count)
}

/// `part` in hundredths of `whole`.
pub(super) fn percentage(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

/// The member's memory as Redis counts it: resident memory includes the pages that files back.
pub(super) fn footprint() -> Footprint {
    let resident_bytes = serving::process::recent().resident_bytes;
    let whole = Footprint { resident_bytes, ..budget::memory::footprint() };
    Footprint { fragmented_bytes: whole.fragmented_bytes.min(whole.overhead_bytes()), ..whole }
}

/// Redis' ratios of fragmentation. Keyspaces share the process's memory, so these count them all.
pub(super) fn fragmentation_ratio(footprint: Footprint, extra_bytes: u64) -> f64 {
    1.0 + extra_bytes as f64 / footprint.keyspace_bytes.max(1) as f64
}
