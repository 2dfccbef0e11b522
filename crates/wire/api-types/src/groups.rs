//! One member's replicas of the keyspaces other than `default`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How one replica is doing.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupStatus {
    /// Its keyspace.
    pub keyspace: String,
    /// Its shard, from 0.
    pub shard: u64,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it has started and does not serve yet.
    pub is_catching_up: bool,
    /// Whether it has found damage in its log or state, or a replica that differs.
    pub is_damaged: bool,
    /// Whether it has not applied what another replica applied a while ago.
    pub is_stalled: bool,
    /// Whether it may not vote, because its disk has lost something.
    pub is_recovering: bool,
    /// The ids of the members that vote, in hexadecimal; empty if it does not say.
    pub voters: Vec<String>,
    /// How many of them make a quorum.
    pub quorum: usize,
    /// Its term.
    pub term: u64,
    /// The last committed log index.
    pub index: u64,
    /// The last applied log index.
    pub applied: u64,
    /// As its quota counts it, or else its size on disk.
    pub size_bytes: u64,
    /// 0 if there is none.
    pub quota_bytes: u64,
}

impl GroupStatus {
    /// Its keyspace, with the shard unless that is the first.
    pub fn name(&self) -> String {
        match self.shard {
            0 => self.keyspace.clone(),
            shard => format!("{}/{shard}", self.keyspace),
        }
    }

    /// Whether it serves clients.
    pub fn is_serving(&self) -> bool {
        self.has_leader && !self.is_catching_up && !self.is_stalled
    }

    /// Its role, for people.
    pub fn role(&self) -> &'static str {
        match self {
            GroupStatus { has_leader: false, .. } => "no leader",
            GroupStatus { is_catching_up: true, .. } => "catching up",
            GroupStatus { is_stalled: true, .. } => "stalled",
            GroupStatus { is_recovering: true, .. } => "no vote",
            GroupStatus { is_leader: true, .. } => "leader",
            GroupStatus { .. } => "follower",
        }
    }
}
