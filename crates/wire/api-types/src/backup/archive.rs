//! What a cluster says about its continuous archive. An archive's index stores the same types, so fields may be added but not renamed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Gives an [`ArchiveStatus`].
pub const PATH: &str = "/althing/v1/archive";

/// The moments that an archive can restore. All times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveStatus {
    /// What `althing snapshot restore` takes for this archive.
    pub location: String,
    /// The earliest moment; none until the first bases are written.
    pub start_ms: Option<i64>,
    /// The latest moment.
    pub end_ms: i64,
    /// The latest moment that a replay has proved.
    pub proved_ms: Option<i64>,
    /// The keys of all keyspaces, as last counted.
    pub keys: u64,
    /// The size of the archive's files.
    pub bytes: u64,
    /// Oldest first.
    pub gaps: Vec<Gap>,
    /// Oldest first.
    pub events: Vec<Event>,
    /// The cluster's last writers of this archive. They tell its history from that of a copy of its disks.
    #[serde(default)]
    pub writers: Vec<String>,
    /// The id of the destination, from cluster version 4 on.
    #[serde(default)]
    pub destination: Option<String>,
}

/// A time within which the archive has only an earlier state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Gap {
    /// The keyspace that it concerns; none for the whole cluster.
    pub keyspace: Option<String>,
    /// The last moment before it.
    pub from_ms: i64,
    /// The first moment after it; none while it lasts.
    pub to_ms: Option<i64>,
    /// Its cause, for people.
    pub reason: String,
}

/// A flush, a deletion of a range or a keyspace, or another mass change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Event {
    /// What `althing snapshot restore --before` takes.
    pub id: String,
    /// When it happened.
    pub time_ms: i64,
    /// Where it happened.
    pub keyspace: String,
    /// What happened, for people.
    pub action: String,
    /// How many keys it changed.
    pub keys: u64,
    /// Who did it, if that is known.
    pub user: Option<String>,
}
