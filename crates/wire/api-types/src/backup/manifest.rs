//! What a backup of a whole cluster lists, and the routes that export keyspaces without a quorum.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::history::History;

/// Gives a [`Manifest`]. Below it, each keyspace's name gives its file.
pub const EXPORT_PATH: &str = "/althing/v1/export";
/// The response header that names one gap of a file, percent-encoded. It is repeated for each.
pub const GAP_HEADER: &str = "althing-gap";
/// Takes the users and roles of a backup.
pub const RESTORE_USERS_PATH: &str = "/althing/v1/restore/users";

/// Followed by a keyspace's name. A `POST` hides `system` from the services while it is restored. A `PUT` with a [`Replacement`] puts
/// another keyspace in the place of this one.
pub const RESTORE_KEYSPACE_PATH: &str = "/althing/v1/restore/keyspaces/";

/// Names the keyspace that takes another's place and name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Replacement {
    /// Its name so far.
    pub with: String,
}

/// The keyspaces of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BackupManifest")]
pub struct Manifest {
    /// 1, or 2 for a partial backup, which older programs must not take for a whole one.
    pub format: u32,
    /// `default` comes first.
    pub keyspaces: Vec<Entry>,
    /// The random ids of the members' disks. They tell the cluster from one that was created with the same flags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<String>,
    /// The cluster's id, in hexadecimal. A cluster with the same first members and token has the same. Releases up to 0.8.0 record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// In a member's answer: whether it encrypts its data. Never stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_encrypted: Option<bool>,
    /// The moment that the backup holds, in milliseconds since 1970. Without it, each keyspace is from a moment of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moment_ms: Option<i64>,
    /// The cluster version that it was taken at, which the rows in `system` follow. Releases up to 0.6.0 record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u8>,
    /// The history that it is from, if the cluster has forked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
    /// In the answer to a `POST`: the value of the parameter `cut` that exports a keyspace as it was at that moment. Never stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<String>,
    /// Only of a scheduled backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Scheduled>,
}

/// Who has taken a scheduled backup, and how long it is meant to last.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Scheduled {
    /// A random id for the process of each member. They tell the cluster from a copy of its disks.
    pub runs: Vec<String>,
    /// No other processes delete it before it is this old.
    pub term_ms: u64,
}

/// What it takes to create a keyspace again. Its file is named after it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Entry {
    /// Its name.
    pub name: String,
    /// Its data model.
    pub model: String,
    /// Its consensus protocol.
    pub consensus: String,
    /// The number of its groups.
    pub shards: u32,
    /// The number of members that host each group, if not all do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// The zone in which its leaders should be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_zone: Option<String>,
    /// Settings that the model defines.
    pub options: BTreeMap<String, String>,
    /// What the backup lacks of it, or may lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
    /// Whether it has no file at all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing: bool,
    /// How many keys it has, if they were counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// Its revision or zxid at the backup's moment, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

impl Manifest {
    /// Its name in a backup's directory. It is written last.
    pub const FILE: &str = "manifest.json";
    /// The format of a complete backup.
    pub const COMPLETE: u32 = 1;
    /// The format of a backup with gaps.
    pub const PARTIAL: u32 = 2;

    /// Every gap, with the name of its keyspace.
    pub fn gaps(&self) -> Vec<String> {
        self.keyspaces.iter().flat_map(Entry::named_gaps).collect()
    }

    /// The keys of all keyspaces; `None` if a keyspace was not counted.
    pub fn keys(&self) -> Option<u64> {
        self.keyspaces.iter().filter(|entry| !entry.missing).map(|entry| entry.keys).sum()
    }

    /// The contents of its file.
    pub fn to_text(&self) -> String {
        let format = if self.gaps().is_empty() { Manifest::COMPLETE } else { Manifest::PARTIAL };
        format!(
            "{:#}\n",
            serde_json::json!(Manifest { format, cut: None, is_encrypted: None, ..self.clone() })
        )
    }
}

impl Entry {
    /// Its gaps, each with its name.
    pub fn named_gaps(&self) -> Vec<String> {
        self.gaps.iter().map(|gap| format!("keyspace {}: {gap}", self.name)).collect()
    }

    /// Records the gaps of its file, or why it has none.
    pub fn record(&mut self, saved: Result<Vec<String>, String>) {
        self.missing = saved.is_err();
        self.gaps.extend(saved.unwrap_or_else(|why| vec![format!("all of it is missing: {why}")]));
    }
}
