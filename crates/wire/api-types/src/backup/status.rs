//! What a member knows of the cluster's backups, for `doctor`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// With a `POST`, `althing snapshot save` says that it has just stored and verified a complete backup of all keyspaces.
pub const SAVED_PATH: &str = "/althing/v1/backups/saved";
/// The `--initial-cluster-token` of the clusters that `althing dev` runs.
pub const DEVELOPMENT_TOKEN: &str = "althing-dev";

/// The newest complete backup of each kind that a member knows of.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupStatus {
    /// Whether the member has `--backup-to`.
    pub has_destination: bool,
    /// Whether it belongs to `althing dev`, whose data needs no backup.
    pub is_development: bool,
    /// How long ago the scheduled backup was begun.
    pub scheduled_age_seconds: Option<u64>,
    /// How long ago `althing snapshot save` told it of a backup.
    pub saved_age_seconds: Option<u64>,
    /// The continuous archive, once a moment can be restored from it.
    pub archive: Option<ArchiveWindow>,
}

/// The moments that the continuous archive can restore.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ArchiveWindow {
    /// From the earliest to the latest.
    pub window_seconds: u64,
    /// How long ago the latest was.
    pub age_seconds: u64,
}
