//! A fork in the cluster's history, and the work that is in doubt because of it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::history::History;

/// `GET` lists the work in doubt.
pub const PATH: &str = "/althing/v1/fork";
/// `POST` resumes some of it.
pub const RESUME_PATH: &str = "/althing/v1/fork/resume";
/// `POST` takes a [`Restored`], and records its fork.
pub const RESTORED_PATH: &str = "/althing/v1/fork/restored";
/// Its parameter for the id of the cluster that was backed up. Members of release 0.8.0 would refuse that in the body.
pub const SOURCE_PARAMETER: &str = "source_cluster_id";
/// `POST` makes a restored cluster the successor of the one that was backed up.
pub const PROMOTE_PATH: &str = "/althing/v1/fork/promote";
/// The most names in one [`ResumeWork`].
pub const RESUMED_MAX: usize = 100;

/// The key in `system` of the last [`Fork`] that concerns the services. Before cluster version 5, its value is only the fork's id.
pub const KEY: &str = "restored";
/// The cluster record of the last [`Fork`], from cluster version 6.
pub const RECORD: &str = "history";

/// The cluster went on from an earlier state, and may have lost acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fork {
    /// Tells it from every other fork.
    pub id: String,
    /// What the operator did.
    pub cause: ForkCause,
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
    /// Whether the operator let all open work go on at once.
    pub is_resumed: bool,
    /// The history that it began, from cluster version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

/// What a restore has written into the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Restored {
    /// The history of the backup, if that names one.
    pub history: Option<History>,
    /// The moment of the backup, in milliseconds since 1970, if that is known.
    pub moment_ms: Option<i64>,
    /// Whether it has written the keyspace system, which the services may use from now on.
    pub has_system: bool,
    /// Whether it is an exercise beside the cluster that was backed up.
    pub is_drill: bool,
    /// Whether open work goes on at once.
    pub is_resumed: bool,
}

/// An operation that can lose writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum ForkCause {
    /// A restore from a backup or an archive.
    Restore,
    /// The forced promotion of a mirror.
    Promotion,
    /// The repair of a lost quorum.
    Repair,
    /// A start from copied disks, which the cluster has found out by itself.
    Copy,
}

/// The last fork, and one page of the work in doubt.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ForkStatus {
    /// Null if none is recorded.
    pub fork: Option<Fork>,
    /// A later fork that put no work in doubt, such as the repair of one keyspace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_fork: Option<Fork>,
    /// While there are any, more work may turn out to be in doubt.
    #[serde(default)]
    pub pending_scans: Vec<PendingScan>,
    /// In the order of names.
    pub in_doubt: Vec<WorkInDoubt>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// Another system that has not been read since the fork.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PendingScan {
    /// The resource's name.
    pub resource: String,
    /// Why the last attempt has failed. Null while the first is under way.
    pub error: Option<String>,
}

/// Work that was open at the fork, and may have ended in the lost history.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct WorkInDoubt {
    /// `dtm/GID`, `tx/ID` or `topic/NAME`.
    pub name: String,
    /// How far it had come, for people.
    pub state: String,
    /// Whether it may have ended either way, so that `continue` is refused.
    pub needs_decision: bool,
    /// What the other systems hold of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<BranchInDoubt>,
}

/// One branch of work in doubt.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct BranchInDoubt {
    /// Where it is.
    pub target: String,
    /// What was found there, such as `prepared`, `committed` or `unknown`.
    pub state: String,
}

/// Lets work in doubt go on.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeWork {
    /// The id of the fork, which must still be the last.
    pub fork: String,
    /// Up to 100 names.
    pub names: Vec<String>,
    /// How each goes on.
    pub action: ResumeAction,
}

/// How work in doubt goes on. A recorded decision is never reversed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum ResumeAction {
    /// As it was decided before the fork.
    Continue,
    /// Forward, without a time-out.
    Commit,
    /// All of it is undone.
    Rollback,
    /// It ends without a call.
    Forget,
    /// As if there had been no fork, so that a time-out may roll it back.
    IgnoreFork,
}

/// What became of each name.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ResumeReport {
    /// These are durably no longer in doubt. Their calls may not have been made yet.
    pub resumed: Vec<String>,
    /// The others.
    pub failed: Vec<NotResumed>,
}

/// Work that is not known to have been resumed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct NotResumed {
    /// Its name.
    pub name: String,
    /// Why not.
    pub reason: String,
}

impl Fork {
    /// The fork that begins `history`, and leaves open work in doubt.
    pub fn new(cause: ForkCause, history: History, at_ms: i64) -> Fork {
        Fork { id: history.id.to_string(), cause, at_ms, is_resumed: false, history: Some(history) }
    }

    /// The history after the `last` fork. Forks before cluster version 6 began none.
    pub fn history_after(last: Option<Fork>) -> History {
        last.and_then(|fork| fork.history).unwrap_or_default()
    }

    /// The writes from this time until `at_ms` may be lost. `None` if the time is not known.
    pub fn lost_from_ms(&self) -> Option<i64> {
        self.history.as_ref()?.ancestors.first()?.until_ms
    }

    /// Reads the value of [`KEY`] or [`RECORD`]. `None` if it is empty, or from before cluster version 5.
    ///
    /// # Errors
    /// It is damaged.
    pub fn from_value(value: &[u8]) -> serde_json::Result<Option<Fork>> {
        value.starts_with(b"{").then(|| serde_json::from_slice(value)).transpose()
    }

    /// The value of [`KEY`] or [`RECORD`].
    pub fn to_value(&self) -> String {
        serde_json::to_string(self).expect("it has only text keys")
    }
}

impl fmt::Display for ForkCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ForkCause::Restore => "restore",
            ForkCause::Promotion => "forced promotion",
            ForkCause::Repair => "quorum repair",
            ForkCause::Copy => "start from copied disks",
        })
    }
}
