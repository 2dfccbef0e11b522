//! The messages of `/althing/v1/keyspaces/NAME/reshard`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::keyspace::PATH;

/// Begins a reshard.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct ReshardRequest {
    /// How many shards there are to be.
    #[schemars(range(min = 1))]
    pub shards: usize,
}

/// How far a reshard has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReshardProgress")]
pub struct Progress {
    /// The keyspace's name.
    pub keyspace: String,
    /// Its phase.
    pub state: Phase,
    /// The shards when it began.
    pub shards_before: usize,
    /// The shards when it is done.
    pub shards: usize,
    /// Slots that have reached their new shard.
    pub slots_moved: usize,
    /// Slots that have to move.
    pub slots_total: usize,
    /// Whether it was cancelled. The numbers are then those that it will end with, at most.
    #[serde(default)]
    pub cancelled: bool,
    /// What holds it up.
    pub waiting_for: Option<String>,
}

/// The phases of a reshard, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Phase {
    /// The shards are being made ready.
    Preparing,
    /// Slots are moving.
    Moving,
    /// No reshard is running.
    Done,
}

/// The route of a keyspace's reshard.
pub fn path_of(keyspace: &str) -> String {
    format!("{PATH}/{keyspace}/reshard")
}
