//! The stored record of a global transaction, and the changes that clients may ask for.
//!
//! ```text
//!   prepared ──submit──▶ submitted ──every forward call succeeded──▶ succeed
//!      │ abort, time-out     │ a saga's action failed, time-out, retry limit
//!      └──────────────────▶ aborting ──every undo succeeded──▶ failed
//! ```
//!
//! A prepared message has nothing to undo and goes straight to `failed`.

use std::collections::BTreeMap;

use secret::{Secret, SecretUrl};
use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch.
pub type Millis = u64;

/// Of a stored [`Transaction`].
pub const VERSION: u32 = 1;

/// What clients may make a record grow to. The rest of a request's usual limit is for the results of calls.
pub const RECORD_BYTES_MAX: usize = 512 << 10;

/// Branches of one transaction, after topics are expanded.
pub const BRANCHES_MAX: usize = 256;

/// Why a client's change does not apply to a transaction.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// It does not fit the transaction's type, status or branches.
    #[error("{0}")]
    Refused(String),
    /// See [`BRANCHES_MAX`].
    #[error("a transaction has at most {BRANCHES_MAX} branches")]
    TooManyBranches,
}

/// The kind of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TransType {
    /// Steps with a compensation each.
    Saga,
    /// Try, then confirm or cancel.
    Tcc,
    /// Two-phase commit in the services' databases.
    Xa,
    /// A message that is delivered if its sender's local transaction commits.
    Msg,
}

/// How far a transaction, or one of its calls, has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Created, and not decided yet.
    #[default]
    Prepared,
    /// The forward calls are being made.
    Submitted,
    /// The branches are being undone.
    Aborting,
    /// Every forward call has succeeded.
    Succeed,
    /// Refused, undone or stopped.
    Failed,
}

/// A global transaction, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The user who created it. It comes first, where the shares of `system` look for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// See [`VERSION`].
    pub version: u32,
    /// Its id, which the client chooses.
    pub gid: String,
    /// Its kind.
    pub trans_type: TransType,
    /// How far it has got.
    pub status: Status,
    /// When it was first stored.
    pub created_at: Millis,
    /// When it was last stored.
    pub updated_at: Millis,
    /// Why it is rolled back, if it is.
    pub rollback_reason: Option<String>,
    /// What the client chose.
    pub options: Options,
    /// Asks a prepared message's sender whether its local transaction committed.
    pub check_back: Callback,
    /// Its steps, in order.
    pub branches: Vec<Branch>,
}

/// What the client chose for a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// From creation until a prepared transaction or a running saga times out.
    pub timeout_seconds: Option<u32>,
    /// The first wait before a call is repeated.
    pub retry_interval_seconds: u32,
    /// How long one call may take.
    pub request_timeout_seconds: u32,
    /// Retries of a saga's actions before it is rolled back.
    pub retry_limit: Option<u32>,
    /// From creation until a message is delivered.
    pub delay_seconds: u32,
    /// Whether a saga's steps wait only for those in [`Branch::after`].
    pub is_concurrent: bool,
    /// Sent with every call.
    #[serde(serialize_with = "secret::exposed")]
    pub headers: Secret<BTreeMap<String, String>>,
    /// dtm's `custom_data`, as the client sent it.
    pub custom_data: String,
}

/// One step of a transaction, at one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// dtm's `branch_id`.
    pub id: String,
    /// The body of its calls.
    pub payload: String,
    /// Indexes of the steps that a concurrent saga finishes first.
    pub after: Vec<usize>,
    /// Action, confirm or commit.
    pub forward: Callback,
    /// Compensate, cancel or rollback.
    pub undo: Callback,
    /// Set when the rollback begins, if the branch may have done something.
    pub needs_undo: bool,
}

/// A URL to call until it gives a final answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callback {
    /// An empty one succeeds without a call.
    #[serde(serialize_with = "secret::exposed")]
    pub url: SecretUrl,
    /// `Prepared` until it is `Succeed` or `Failed`.
    pub status: Status,
    /// When it gave its final answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Millis>,
    /// Set once a call has given no final answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Retry>,
    /// Whether it counts as `Succeed` only because an operator has skipped it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
}

/// The calls that gave no final answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// How many there were.
    pub attempts: u32,
    /// How often the interval has doubled.
    pub doublings: u32,
    /// When to call again.
    pub due_at: Millis,
    /// What the last one came to.
    pub last_error: String,
}

impl TransType {
    /// Every kind.
    pub const ALL: [TransType; 4] = [TransType::Saga, TransType::Tcc, TransType::Xa, TransType::Msg];

    /// Its name in dtm's API.
    pub fn name(self) -> &'static str {
        match self {
            TransType::Saga => "saga",
            TransType::Tcc => "tcc",
            TransType::Xa => "xa",
            TransType::Msg => "msg",
        }
    }

    /// dtm's `op` of a branch's forward call.
    pub fn forward_op(self) -> &'static str {
        match self {
            TransType::Saga | TransType::Msg => "action",
            TransType::Tcc => "confirm",
            TransType::Xa => "commit",
        }
    }

    /// dtm's `op` of the call that undoes a branch.
    pub fn undo_op(self) -> Option<&'static str> {
        match self {
            TransType::Saga => Some("compensate"),
            TransType::Tcc => Some("cancel"),
            TransType::Xa => Some("rollback"),
            TransType::Msg => None,
        }
    }
}

impl Status {
    /// Its name in dtm's API.
    pub fn name(self) -> &'static str {
        match self {
            Status::Prepared => "prepared",
            Status::Submitted => "submitted",
            Status::Aborting => "aborting",
            Status::Succeed => "succeed",
            Status::Failed => "failed",
        }
    }

    /// Whether it can no longer change.
    pub fn is_final(self) -> bool {
        matches!(self, Status::Succeed | Status::Failed)
    }
}

impl Callback {
    /// A callback that has not been called.
    pub fn to(url: SecretUrl) -> Callback {
        Callback { url, ..Callback::default() }
    }
}

impl Branch {
    /// A branch that has not been called.
    pub fn new(id: String, payload: String, forward: SecretUrl, undo: SecretUrl) -> Branch {
        let (forward, undo) = (Callback::to(forward), Callback::to(undo));
        Branch { id, payload, after: Vec::new(), forward, undo, needs_undo: false }
    }
}

impl Transaction {
    /// Handles a `prepare` of a transaction that exists.
    pub fn prepare_again(&self, trans_type: TransType) -> Result<(), ChangeError> {
        self.require(trans_type, &[Status::Prepared], "prepare")
    }

    /// Handles a `submit` of a transaction that exists. Clients send a message's delay only with the submit.
    ///
    /// A client repeats a submit whose answer was lost, so a transaction that has succeeded accepts it. A refusal would read as a rollback.
    pub fn submit(&mut self, trans_type: TransType, delay_seconds: u32) -> Result<(), ChangeError> {
        self.require(trans_type, &[Status::Prepared, Status::Submitted, Status::Succeed], "submit")?;
        if self.status == Status::Prepared {
            self.status = Status::Submitted;
            self.options.delay_seconds = self.options.delay_seconds.max(delay_seconds);
        }
        Ok(())
    }

    /// Handles an `abort`.
    pub fn abort(&mut self, trans_type: TransType, reason: Option<String>) -> Result<(), ChangeError> {
        let allowed: &[Status] = match trans_type {
            TransType::Tcc | TransType::Xa => &[Status::Prepared, Status::Aborting],
            TransType::Msg => &[Status::Prepared],
            TransType::Saga => &[],
        };
        self.require(trans_type, allowed, "abort")?;
        if self.status == Status::Prepared {
            self.begin_rollback(reason.unwrap_or_else(|| "aborted by the client".to_owned()));
        }
        Ok(())
    }

    /// Adds a branch of a TCC or XA transaction. A repeat changes nothing.
    pub fn register(&mut self, trans_type: TransType, branch: &Branch) -> Result<(), ChangeError> {
        self.require(trans_type, &[Status::Prepared], "register a branch of")?;
        match self.branches.iter().find(|known| known.id == branch.id) {
            Some(known) if known == branch => {}
            Some(_) => {
                return Err(ChangeError::Refused(format!(
                    "branch {} is registered with other URLs or data",
                    branch.id
                )));
            }
            None if self.branches.len() == BRANCHES_MAX => {
                return Err(ChangeError::TooManyBranches);
            }
            None => self.branches.push(branch.clone()),
        }
        Ok(())
    }

    /// Gives up without undoing anything.
    pub fn force_stop(&mut self) -> Result<(), ChangeError> {
        self.require(self.trans_type, &[Status::Prepared, Status::Submitted, Status::Aborting], "stop")?;
        self.status = Status::Failed;
        self.rollback_reason = Some("stopped by forceStop".to_owned());
        Ok(())
    }

    /// Makes the retries that are due after `after` due now.
    ///
    /// A finished record must not change: each write of one schedules a removal, and the second could hit a new transaction
    /// with the same gid.
    pub fn retry_now(&mut self, now: Millis, after: Millis) {
        if self.status.is_final() {
            return;
        }
        let branches = self.branches.iter_mut().flat_map(|branch| [&mut branch.forward, &mut branch.undo]);
        let retries = branches.chain([&mut self.check_back]).filter_map(|callback| callback.retry.as_mut());
        for retry in retries.filter(|retry| retry.due_at > after) {
            (retry.due_at, retry.doublings) = (now, 0);
        }
    }

    /// Marks what has to be undone. A saga's action may have been sent, by this leader or an earlier one, as soon as its
    /// predecessors were recorded as done. So call this before recording further successes.
    pub(crate) fn begin_rollback(&mut self, reason: String) {
        self.rollback_reason = Some(reason);
        self.status = if self.trans_type == TransType::Msg { Status::Failed } else { Status::Aborting };
        for index in 0..self.branches.len() {
            self.branches[index].needs_undo = match self.trans_type {
                TransType::Saga => self.may_go_forward(index),
                TransType::Tcc | TransType::Xa => true,
                TransType::Msg => false,
            };
        }
    }

    /// Whether the forward calls that come before this branch's have succeeded.
    pub(crate) fn may_go_forward(&self, index: usize) -> bool {
        let is_done = |branch: &Branch| branch.forward.status == Status::Succeed;
        match self.trans_type {
            // A branch that is down must not keep the others' rows locked.
            TransType::Xa => true,
            TransType::Tcc => self.branches[index + 1..].iter().all(is_done),
            _ if self.options.is_concurrent => {
                self.branches[index].after.iter().all(|step| is_done(&self.branches[*step]))
            }
            _ => self.branches[..index].iter().all(is_done),
        }
    }

    /// Whether the branches that build on this one have been undone.
    pub(crate) fn may_undo(&self, index: usize) -> bool {
        let is_undone = |branch: &Branch| !branch.needs_undo || branch.undo.status == Status::Succeed;
        match self.trans_type {
            TransType::Xa => true,
            TransType::Saga if self.options.is_concurrent => {
                self.branches.iter().filter(|branch| branch.after.contains(&index)).all(is_undone)
            }
            _ => self.branches[index + 1..].iter().all(is_undone),
        }
    }

    fn require(&self, trans_type: TransType, allowed: &[Status], verb: &str) -> Result<(), ChangeError> {
        let (own_type, status) = (self.trans_type.name(), self.status.name());
        if trans_type != self.trans_type {
            return Err(ChangeError::Refused(format!("the gid belongs to a transaction of type {own_type}")));
        }
        if !allowed.contains(&self.status) {
            return Err(ChangeError::Refused(format!(
                "cannot {verb} a transaction of type {own_type} with status '{status}'"
            )));
        }
        Ok(())
    }
}
