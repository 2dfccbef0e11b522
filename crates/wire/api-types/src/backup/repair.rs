//! The messages that repair the shards of a keyspace.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Followed by a keyspace's name.
pub const PATH: &str = "/althing/v1/repair/";

/// Asks which shards have lost their quorum, or repairs them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct RepairRequest {
    /// Only this shard; by default every shard without a quorum.
    pub shard: Option<usize>,
    /// Without it, nothing is changed.
    #[serde(default)]
    pub accept_data_loss: bool,
}

/// The shards that had no quorum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct RepairReport {
    /// In order.
    pub shards: Vec<ShardReport>,
}

/// A shard that had no quorum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ShardReport {
    /// Its number, from 0.
    pub shard: usize,
    /// The members whose replicas answer.
    pub survivors: Vec<String>,
    /// The members whose replicas do not.
    pub lost: Vec<String>,
    /// The member whose replica goes on, if the shard was repaired.
    pub repaired_from: Option<String>,
    /// Why its repair failed.
    pub error: Option<String>,
}
