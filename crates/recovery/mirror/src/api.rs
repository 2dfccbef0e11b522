//! The routes and messages that operators use. The doc comments are the descriptions in `docs/openapi.json`.

pub use recovery_core::mirror::Phase;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET` gives a [`MirrorStatus`], and `PUT` takes a [`StartMirror`].
pub const PATH: &str = "/althing/v1/mirror";
/// `POST` takes a [`PromoteMirror`].
pub const PROMOTE_PATH: &str = "/althing/v1/mirror/promote";
/// `POST` begins a comparison of digests.
pub const COMPARE_PATH: &str = "/althing/v1/mirror/compare";
/// `DELETE`, with a [`Follower::id`] after it, makes a source forget that mirror.
pub const FOLLOWERS_PATH: &str = "/althing/v1/mirror/followers/";

/// The error code of a start that would delete data which may be nowhere else.
pub const UNSAVED: &str = "unsaved";

/// Makes a cluster the mirror of another. A cluster that is a mirror already keeps each setting that is left out.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StartMirror {
    /// The URLs of the source's members, or one destination of its continuous archive.
    pub from: Vec<String>,
    /// A user of the source with the role althing:mirror. Without one, the members show their outbound certificate.
    pub user: Option<String>,
    /// That user's password.
    pub password: Option<String>,
    /// Whether a mirror deletes the user and password that it has stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clears_login: Option<bool>,
    /// How far the mirror stays behind. 0 ends a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Whether the data that this cluster holds has been saved, and may be deleted.
    pub is_saved: bool,
}

/// Makes a mirror the primary.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PromoteMirror {
    /// Go on without the source, and lose the writes after the last consistent cut.
    pub force: bool,
    /// With force: apply no cut after this time, in milliseconds since 1970.
    pub until_ms: Option<i64>,
}

/// A cluster's role, as one member knows it. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MirrorStatus {
    /// Its role.
    pub role: Phase,
    /// How often the role has changed. It is 0 for a cluster that has never had a mirror, nor been one.
    pub generation: u64,
    /// The other cluster: its source, successor or predecessor.
    pub peer: Vec<String>,
    /// How far a mirror stays behind on purpose.
    pub delay_ms: u64,
    /// A mirror, or a cluster that was promoted by force, has every write up to this time. A superseded cluster alone has the writes
    /// after it. None until the first copy is complete.
    pub complete_ms: Option<i64>,
    /// The last time up to which a mirror has received all writes.
    pub received_ms: Option<i64>,
    /// The age of what a mirror serves, with its delay.
    pub lag_ms: Option<u64>,
    /// What a mirror has received and not yet applied.
    pub lag_bytes: u64,
    /// All that a mirror has received.
    pub received_bytes: u64,
    /// Whether it was promoted by force.
    pub is_forced: bool,
    /// After a forced promotion: whether the old source may still take writes.
    pub is_predecessor_unfenced: bool,
    /// Why the last promotion was given up.
    pub abort_reason: Option<String>,
    /// Whether a mirror has stopped following, because it may have writes that its source lacks.
    #[serde(default)]
    pub is_diverged: bool,
    /// What keeps it from going on now.
    pub error: Option<String>,
    /// The last comparison with the source.
    pub digests: Option<Comparison>,
    /// The mirrors that follow this cluster.
    pub mirrors: Vec<Follower>,
}

/// A comparison of each shard's digest with the source's, at the same entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Comparison {
    /// When it began.
    pub time_ms: i64,
    /// How many shards were equal.
    pub equal: u64,
    /// The shards that differed, as KEYSPACE/SHARD. The mirror has stopped following then.
    pub differing: Vec<String>,
}

/// A mirror, as its source sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Follower {
    /// Its id.
    pub id: String,
    /// The age of the last cut that it has received whole, or a lower bound if it has not called since this member started. None during its first copy.
    pub lag_ms: Option<u64>,
    /// What this member's replicas have logged since it last called.
    pub lag_bytes: u64,
}
