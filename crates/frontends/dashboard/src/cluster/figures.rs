//! What the cluster page shows of one member. Counters are totals since its start: the page works out rates.

use std::collections::BTreeMap;

use metrics::HistogramSnapshot;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serving::health::{Condition, Requests};

/// One member's figures. Fields that another version lacks take their defaults. Times of day are in seconds since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// Althing's version.
    pub version: String,
    /// When they were read, by this member's clock.
    pub read_at: f64,
    /// When the process started.
    pub started_at: f64,
    /// Resident memory.
    pub memory_bytes: f64,
    /// Processor time.
    pub cpu_seconds: f64,
    /// By protocol; only those that this member serves.
    pub requests: BTreeMap<String, f64>,
    /// The requests of all services that failed or were rejected.
    pub errors: f64,
    /// The requests of each service.
    pub services: Vec<Requests>,
    /// What is wrong now.
    pub conditions: Vec<Condition>,
    /// On the file system of the data directory.
    pub disk_free_bytes: Option<f64>,
    /// `request` for all protocols, one for each protocol, `write` for etcd's writes, and `sync` for the log.
    pub latencies: BTreeMap<String, Histogram>,
    /// Of the consensus groups.
    pub replicas: Vec<Replica>,
    /// Of the eventual keyspaces.
    pub rings: Vec<RingReplica>,
    /// Of the Redis keyspaces that have a port here.
    pub redis: Vec<RedisPort>,
}

/// One Redis keyspace, as this member's port knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RedisPort {
    /// Its keyspace.
    pub keyspace: String,
    /// Open connections.
    pub clients: u64,
    /// Lookups of this member's clients that found their key.
    pub hits: u64,
    /// Those that did not.
    pub misses: u64,
    /// Each shard on this member, with the keys that it has evicted.
    pub evicted: Vec<(usize, u64)>,
    /// For all shards together; 0 is none.
    pub maxmemory_bytes: u64,
    /// Of the whole keyspace; 0 is none.
    pub quota_bytes: u64,
    /// Names and counts. They are a client's text, so only a user who may monitor gets them.
    pub unknown_commands: Vec<(String, u64)>,
}

/// This member's part of one eventual keyspace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RingReplica {
    /// Its keyspace.
    pub keyspace: String,
    /// As its quota counts it.
    pub size_bytes: u64,
    /// Writes that wait here for another replica.
    pub hints: u64,
    /// Keys whose concurrent values have piled up.
    pub keys_with_many_siblings: u64,
    /// Keys whose size nears the limit.
    pub large_keys: u64,
    /// This member has all that the other replicas held so long ago.
    pub repair_lag_seconds: u64,
}

/// This member's replica of one shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replica {
    /// Its keyspace.
    pub keyspace: String,
    /// Its shard, from 0.
    pub shard: u64,
    /// Whether it is too far behind to serve.
    pub is_catching_up: bool,
    /// Its term.
    pub term: f64,
    /// The last committed log index.
    pub committed: f64,
    /// The last applied log index.
    pub applied: f64,
    /// As its quota counts it.
    pub size_bytes: f64,
    /// 0 if there is none.
    pub quota_bytes: f64,
}

/// Counts of durations. Those of several members can be added, unlike their quantiles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Histogram {
    /// The buckets' upper bounds in seconds, ascending.
    bounds: Vec<f64>,
    /// Each bucket's own count, and then that of longer durations.
    pub(super) counts: Vec<f64>,
}

impl Histogram {
    /// Adds up histograms that have the same bounds.
    pub fn of(parts: impl IntoIterator<Item = HistogramSnapshot>) -> Histogram {
        let mut sum = Histogram::default();
        for HistogramSnapshot { buckets, count, .. } in parts {
            sum.bounds = buckets.iter().map(|(bound, _)| *bound).collect();
            sum.counts.resize(buckets.len() + 1, 0.0);
            let mut below = 0;
            for (own, cumulative) in sum.counts.iter_mut().zip(buckets.iter().map(|it| it.1).chain([count])) {
                *own += (cumulative - std::mem::replace(&mut below, cumulative)) as f64;
            }
        }
        sum
    }

    /// What was counted after `earlier`.
    pub(super) fn since(mut self, earlier: &Histogram) -> Histogram {
        self.counts
            .iter_mut()
            .zip(&earlier.counts)
            .for_each(|(own, earlier)| *own = (*own - earlier).max(0.0));
        self
    }

    /// Ignores a histogram with other bounds, as another version's might have.
    pub(super) fn add(&mut self, other: &Histogram) {
        if self.bounds.is_empty() {
            self.clone_from(other);
        } else if self.bounds == other.bounds {
            self.counts.iter_mut().zip(&other.counts).for_each(|(own, other)| *own += other);
        }
    }

    pub(super) fn count(&self) -> f64 {
        self.counts.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_merge_into_one_histogram_of_own_counts() {
        let part = |[a, b, count]: [u64; 3]| HistogramSnapshot {
            buckets: vec![(0.1, a), (0.2, b)],
            count,
            sum_seconds: 0.0,
        };
        let merged = Histogram::of([[2, 5, 6], [10, 10, 10]].map(part));
        assert_eq!(merged, Histogram { bounds: vec![0.1, 0.2], counts: vec![12.0, 3.0, 1.0] });
    }
}
