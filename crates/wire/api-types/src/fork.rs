//! A fork in the cluster's history, and the work that is in doubt because of it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET` lists the work in doubt.
pub const PATH: &str = "/althing/v1/fork";
/// `POST` resumes some of it.
pub const RESUME_PATH: &str = "/althing/v1/fork/resume";
/// The most names in one [`ResumeWork`].
pub const RESUMED_MAX: usize = 100;

/// The key in `system` of the last [`Fork`]. Before cluster version 5, its value is only the fork's id.
pub const KEY: &str = "restored";

/// The cluster went on from an earlier state, and may have lost acknowledged writes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Fork {
    /// Random.
    pub id: String,
    /// What the operator did.
    pub cause: ForkCause,
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
    /// Whether the operator let all open work go on at once.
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
}

/// The last fork, and one page of the work in doubt.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ForkStatus {
    /// Null if none is recorded.
    pub fork: Option<Fork>,
    /// In the order of names.
    pub in_doubt: Vec<WorkInDoubt>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// Work that was open at the fork, and may have ended in the lost history.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkInDoubt {
    /// `dtm/GID`, `tx/ID` or `topic/NAME`.
    pub name: String,
    /// How far it had come, for people.
    pub state: String,
    /// Whether it may have ended either way, so that `continue` is refused.
    pub needs_decision: bool,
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
    /// The value of [`KEY`].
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
        })
    }
}
