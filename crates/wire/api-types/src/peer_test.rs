//! A member's attempt to open a new connection to each other member. It needs no quorum.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where it is served.
pub const PATH: &str = "/althing/v1/peer-test";

/// What one member has just tried. Ids are in hexadecimal.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerTest {
    /// Its id.
    pub member: String,
    /// Its name.
    pub name: String,
    /// The time of a sync, if it is still catching up and its disk is too slow to elect a leader.
    pub slow_sync_seconds: Option<f64>,
    /// It does not vote, because it has started on an old copy of its data directory.
    pub has_old_disk: bool,
    /// The other members.
    pub peers: Vec<TestedPeer>,
}

/// A member whose name was looked up, and that was dialed and greeted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TestedPeer {
    /// Its id.
    pub id: String,
    /// Its name, or its peer URLs if the name is not known.
    pub name: String,
    /// Why the attempt failed, if it did.
    pub error: Option<String>,
}
