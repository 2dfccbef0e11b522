//! One member's view of the eventual keyspaces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An eventual keyspace, as one member sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RingStatus {
    /// Its name.
    pub keyspace: String,
    /// The replicas that each key should have.
    pub replicas: u64,
    /// The members of its ring.
    pub members: u64,
    /// Their ids in hexadecimal; empty if it does not say.
    pub member_ids: Vec<String>,
    /// The larger of the read and the write quorum.
    pub quorum: u64,
    /// Whether other members stand in for replicas that are down.
    pub is_sloppy: bool,
    /// Whether this member's replica is still being filled, and counts for no quorum.
    pub is_joining: bool,
    /// Those that this member cannot reach.
    pub members_down: u64,
    /// Their names.
    pub names_down: Vec<String>,
    /// The partitions for which this member reaches too few replicas.
    pub partitions_unavailable: u64,
    /// Writes that wait here for another replica.
    pub hints: u64,
    /// What this member holds, as the quota counts it.
    pub size_bytes: u64,
    /// 0 if there is none.
    pub quota_bytes: u64,
    /// Deleted and expired keys, which the quota does not count. They stay while any member is down.
    pub hidden_bytes: u64,
    /// Keys here with at least 25 siblings.
    pub keys_with_many_siblings: u64,
    /// Keys here with at least 2 MiB.
    pub large_keys: u64,
    /// This member has all that the other replicas held so long ago.
    pub repair_lag_seconds: u64,
}

impl RingStatus {
    /// Whether this member reaches enough replicas of every key.
    pub fn is_serving(&self) -> bool {
        self.partitions_unavailable == 0
    }
}
