//! The messages of `/althing/v1/redis`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Followed by a keyspace's name.
pub const PATH: &str = "/althing/v1/redis/";

/// The name of the condition of a fallback that a restore or a deletion has cut off.
pub const FALLBACK_CUT_OFF: &str = "fallback_cut_off";

/// Lists the conditions of the servers that are cut off from a keyspace, which need not exist.
pub fn cut_off_path(keyspace: &str) -> String {
    format!("{PATH}{keyspace}/cut-off")
}

/// The size of a Redis keyspace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Contents {
    /// The number of its shards.
    pub shards: usize,
    /// Whether it is a Redis Cluster, which has only database 0.
    pub cluster: bool,
    /// The keys in all shards and databases.
    pub keys: usize,
    /// Its function libraries.
    pub libraries: usize,
    /// The cluster's time, in Unix milliseconds.
    pub time_ms: i64,
}
