//! A member's proof that it can take part in a quorum now.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where it is served.
pub const PATH: &str = "/althing/v1/commit-test";

/// What to test.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CommitTestRequest {
    /// The id of a member that is to stop, in hexadecimal. Only `default` and the shards in which it votes are then tested.
    pub stopping: Option<String>,
}

/// What one member has just tried.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CommitTest {
    /// Its replicas that were tested.
    pub replicas: Vec<TestedReplica>,
    /// The ids of the members that did not answer it, in hexadecimal.
    pub unreached_members: Vec<String>,
}

/// A replica that was asked to commit, store and apply an empty entry.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TestedReplica {
    /// Its keyspace.
    pub keyspace: String,
    /// Its shard, from 0.
    pub shard: u64,
    /// Why it failed, if it did.
    pub error: Option<String>,
}
