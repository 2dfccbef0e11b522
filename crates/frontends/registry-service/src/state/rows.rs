//! The storage format of Consul's KV store and sessions. Values are JSON: add fields with defaults, and rename none.
//!
//! ```text
//!   registry/catalog/v1/…         see `service_catalog`
//!   registry/catalog/version      empty; rewritten with every change of the catalog
//!   registry/catalog/version/N    empty; rewritten when a name with the hash N is claimed
//!   registry/kv/v1/entry/KEY      an Entry
//!   registry/kv/v1/session/ID     a Session
//!   registry/kv/v1/delay/KEY      a LockDelay
//!   registry/kv/version           empty; rewritten with every change of the three above
//! ```
//!
//! The two version keys tell a reader which revision its copy must reach to be current, although it watches only a prefix.

use serde::{Deserialize, Serialize};

pub(crate) const ROWS: &str = "registry/";
pub(crate) const CATALOG_ROWS: &str = "registry/catalog/";
pub(crate) const CATALOG_VERSION: &str = "registry/catalog/version";
pub(crate) const KV_VERSION: &str = "registry/kv/version";
pub(crate) const ENTRIES: &str = "registry/kv/v1/entry/";
pub(crate) const SESSIONS: &str = "registry/kv/v1/session/";
pub(super) const LOCK_DELAYS: &str = "registry/kv/v1/delay/";

/// The content of a key of Consul's KV store. The lock's fields come first, so that a comparison can test them alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// How many times the lock has been acquired.
    pub lock_index: u64,
    /// The session that holds the lock.
    pub session: Option<String>,
    pub flags: u64,
    /// In base64, as the API returns it.
    pub value: String,
}

/// Follows the lock's fields in the JSON of an [`Entry`].
pub(super) const AFTER_LOCK: &str = ",\"flags\":";

/// The owner of locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub id: String,
    pub name: String,
    pub node: String,
    /// The session ends when one of these checks of its node is critical or deregistered.
    pub checks: Vec<String>,
    pub ttl_ms: Option<u64>,
    pub lock_delay_ms: u64,
    pub behavior: Behavior,
    /// The member whose failure ends the session, in place of the shared node's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<u64>,
    /// Sessions of earlier releases may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_written: Option<AsWritten>,
}

/// What Consul returns of a session in the words of its creator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AsWritten {
    pub ttl: Option<String>,
    pub node_checks: Vec<String>,
    /// Those of the older field `Checks`.
    pub checks: Vec<String>,
    pub service_checks: Vec<String>,
}

/// What happens to a session's locked keys when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Behavior {
    Release,
    Delete,
}

/// While this row exists, its key cannot be locked. The leader deletes it after the delay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockDelay {
    pub delay_ms: u64,
}
