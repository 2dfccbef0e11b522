//! The JSON bodies of `/althing/v1/keyspaces`.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::placement::MemberName;

/// The collection of keyspaces. A keyspace is at `PATH/NAME`.
pub const PATH: &str = "/althing/v1/keyspaces";
/// A change waits for every member, and for an election in each new group.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);

/// Asks for a new keyspace.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "KeyspaceCreate")]
pub struct CreateRequest {
    /// Its name.
    #[schemars(pattern("^[a-z][a-z0-9_-]{0,62}$"))]
    pub name: String,
    /// Its data model; by default etcd.
    pub model: Option<String>,
    /// Its consensus protocol; by default the cluster's.
    #[schemars(extend("enum" = ["raft", "zab", "vsr", "multipaxos", null]))]
    pub consensus: Option<String>,
    /// The number of its groups; by default 1.
    #[schemars(range(min = 1), extend("default" = 1))]
    pub shards: Option<u32>,
    /// The number of members that host each group; by default all.
    #[schemars(range(min = 1))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// The zone in which its leaders should be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_zone: Option<String>,
    /// Settings that the model defines, such as `quota-bytes`, and those for its ports, such as `port`.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// Changes a keyspace. What is left out stays as it is.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "KeyspaceUpdate")]
pub struct UpdateRequest {
    /// The number of members that host each group.
    #[schemars(range(min = 1))]
    pub replicas: Option<u32>,
    /// The zone in which its leaders should be; empty for any.
    pub leader_zone: Option<String>,
    /// Settings that the model defines. Null resets one to its default.
    #[serde(default)]
    pub options: BTreeMap<String, Option<String>>,
}

/// All keyspaces.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct KeyspaceList {
    /// `default` comes first.
    pub keyspaces: Vec<KeyspaceInfo>,
}

/// One keyspace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Keyspace")]
pub struct KeyspaceInfo {
    /// Its name.
    #[schemars(pattern("^[a-z][a-z0-9_-]{0,62}$"))]
    pub name: String,
    /// Its data model.
    pub model: String,
    /// Its consensus protocol, or `none`.
    pub consensus: String,
    /// `creating` or `ready`.
    #[schemars(extend("enum" = ["creating", "ready"]))]
    pub state: String,
    /// Null if it is on every member.
    pub replicas: Option<u32>,
    /// The zone in which its leaders should be.
    pub leader_zone: Option<String>,
    /// Settings that the model defines, such as `quota-bytes`.
    pub options: BTreeMap<String, String>,
    /// Each option that an update can set, with a description of its values.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// One for each shard, in order.
    pub groups: Vec<GroupInfo>,
    /// The ports that members advertise for it.
    pub addresses: Vec<AddressInfo>,
    /// The ports that are only its Sentinels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sentinel_addresses: Vec<AddressInfo>,
    /// Where a port of its options is not open as they say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unopened_ports: Vec<UnopenedPort>,
}

/// A port that a keyspace's options ask for, and that one member has not opened.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyspaceUnopenedPort")]
pub struct UnopenedPort {
    /// The member.
    pub member: MemberName,
    /// Whether it is Sentinel's port.
    pub sentinel: bool,
    /// `unbound`: the member cannot listen, and goes on trying. `pending`: it has not tried yet. `overridden`: its `--listen` has that port.
    #[schemars(extend("enum" = ["unbound", "pending", "overridden"]))]
    pub state: String,
    /// The same in words, with the reason.
    pub cause: String,
}

impl UnopenedPort {
    /// The state of a port that the member cannot listen on.
    pub const UNBOUND: &str = "unbound";
    /// The state of a port that the member has not tried to open.
    pub const PENDING: &str = "pending";
    /// The state of a port that the member serves by its `--listen`.
    pub const OVERRIDDEN: &str = "overridden";
}

/// A group, as the member that answers knows it: from its own replica, or else from the catalog.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyspaceGroup")]
pub struct GroupInfo {
    /// Its number in the cluster.
    pub id: u64,
    /// Null if none is known.
    pub leader: Option<MemberName>,
    /// The members whose replicas vote.
    pub voters: Vec<MemberName>,
    /// The members whose replicas do not.
    pub learners: Vec<MemberName>,
}

/// A port that serves a keyspace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyspaceAddress")]
pub struct AddressInfo {
    /// The member that listens.
    pub member: MemberName,
    /// `HOST:PORT`.
    pub address: String,
    /// Whether it expects TLS.
    pub tls: bool,
}
