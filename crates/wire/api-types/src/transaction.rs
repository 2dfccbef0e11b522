//! Distributed transactions and their resources, as the coordinator shows them.
//!
//! The coordinator adds what only the libraries read, such as the statements of an enlisted branch, to these fields.

use std::collections::BTreeSet;
use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// One transaction.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TransactionView {
    /// The id that its client chose, or else an assigned one.
    pub id: String,
    /// Present if `id` alone does not name it, as when another user had the same one. It names the transaction for `root`, in branches, and in calls to services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global_id: Option<String>,
    /// How far it has got.
    pub state: TransactionState,
    /// Whether it is decided and every branch has ended.
    pub finished: bool,
    /// Whether a branch ended against the decision, or may have.
    pub heuristic: bool,
    /// Present while it is paused until an operator resumes or resolves it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub in_doubt: bool,
    /// `2pc` or `3pc`.
    #[schemars(extend("enum" = ["2pc", "3pc"]))]
    pub protocol: String,
    /// Null once only its id and its outcome are kept. It then has no branches and no timeline.
    pub began_at_ms: Option<u64>,
    /// Who began it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// One or more for each participant.
    pub branches: Vec<BranchView>,
    /// Present if it had a `result` or `results`, which are no longer kept.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub result_lost: bool,
    /// Only when it is shown or resolved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Vec<TimelineEvent>>,
}

/// How far a transaction has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum TransactionState {
    /// It takes operations. Nothing is stored yet.
    Active,
    /// The commit has begun, and its outcome is not known yet.
    Preparing,
    /// 3PC only: all have voted yes.
    PreCommitted,
    /// All of it takes effect.
    Committed,
    /// None of it does.
    Aborted,
}

/// A transaction's work in one participant.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TransactionBranch")]
pub struct BranchView {
    /// The participant, if it is a database or a service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The participant, if it is a keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The branch's name.
    pub xid: String,
    /// How far it has got.
    pub state: BranchViewState,
    /// Whether it ended against the decision, or may have.
    pub heuristic: bool,
    /// Why the last try to finish it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// How far a branch has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum BranchViewState {
    /// Not known to be prepared.
    Active,
    /// It holds its locks until it is finished.
    Prepared,
    /// All of it took effect.
    Committed,
    /// None of it did.
    RolledBack,
    /// It was rolled back, but some writes remain.
    Mixed,
    /// It is gone, and the participant cannot tell how.
    Unknown,
    /// An operator said not to wait for it.
    Abandoned,
}

/// One line of a transaction's timeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TimelineEvent {
    /// Since 1970.
    pub at_ms: u64,
    /// What happened, for people.
    pub event: String,
}

/// Those that need attention, oldest first; then those that have just finished, newest first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TransactionList<T = TransactionView> {
    /// Without results and timelines.
    pub transactions: Vec<T>,
    /// Present if transactions may be missing from the list, because their records are unreadable.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub incomplete: bool,
}

/// The results in an answer to a one-shot transaction or to a step. A repetition may lack them.
#[derive(Debug, Deserialize)]
pub struct OperationResults {
    /// One for each operation.
    #[serde(default)]
    pub results: Vec<OperationResult>,
}

/// The result of one operation.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct OperationResult {
    /// Rows that a statement matched or returned.
    pub count: Option<u64>,
    /// The names of the columns that it returned.
    pub columns: Vec<String>,
    /// Cells stay JSON text, so that numbers keep their digits.
    pub rows: Vec<Vec<Box<RawValue>>>,
    /// What `get` read.
    pub value: Option<String>,
    /// Why a statement with `allow_failure` failed.
    pub error: Option<OperationError>,
    /// The id of the message that `publish` added.
    pub message_id: Option<String>,
}

/// Why an operation failed.
#[derive(Debug, Deserialize)]
pub struct OperationError {
    /// For people.
    pub message: String,
}

/// A registered database or service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResourceView {
    /// What operations call it.
    pub name: String,
    /// What it is.
    pub kind: ResourceKind,
    /// Without the password.
    pub url: String,
    /// Who may use it, besides `root`.
    pub roles: BTreeSet<String>,
    /// This cluster's prepared branches at the last scan.
    pub prepared: usize,
    /// Why the last scan failed.
    pub scan_error: Option<String>,
    /// Only in the answer to adding it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
}

/// What a resource is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum ResourceKind {
    Postgresql,
    Mariadb,
    Mysql,
    Http,
}

/// The resources that the caller may use.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ResourceList<T = ResourceView> {
    /// In the order of their names.
    pub resources: Vec<T>,
}
