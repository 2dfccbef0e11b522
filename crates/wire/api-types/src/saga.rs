//! Sagas, TCC and XA transactions and messages, as dtm's API shows them.
//!
//! dtm specifies most of these fields, so they are not in the OpenAPI document. Times are in the form of RFC 3339, and URLs lack their secrets.

use std::ops::Not;

use serde::{Deserialize, Serialize};

/// The routes of dtm's API are below it.
pub const PREFIX: &str = "/api/dtmsvr/";

/// The answer of `query`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SagaDetails {
    /// Null if nothing is stored for the gid.
    pub transaction: Option<SagaView>,
    /// One for each operation of each branch, the undoing one first.
    pub branches: Vec<CallView>,
    /// Nothing is stored, but the gid may have run in a history that the cluster has lost.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub may_be_lost: bool,
    /// Nothing is stored, but the gid is so old that it may have run and been removed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub forgotten: bool,
}

/// The answer of `all`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SagaPage {
    /// In the order of their gids.
    pub transactions: Vec<SagaView>,
    /// The `position` of the next page. It is empty after the last.
    pub next_position: String,
}

/// One transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SagaView {
    /// Its id.
    pub gid: String,
    /// `saga`, `tcc`, `xa` or `msg`.
    pub trans_type: String,
    /// How far it has got.
    pub status: SagaStatus,
    /// Missing once only its gid and its outcome are kept.
    #[serde(flatten)]
    pub record: Option<SagaRecord>,
}

/// What is known of a transaction until its record is removed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SagaRecord {
    /// Rises with each new transaction.
    pub id: i64,
    /// It was open at a fork, and waits for an operator.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub in_doubt: bool,
    /// Always `http`.
    pub protocol: String,
    /// When it was first stored.
    pub create_time: String,
    /// When it was last stored.
    pub update_time: String,
    /// When it succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finish_time: Option<String>,
    /// When it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_time: Option<String>,
    /// Why it is rolled back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_reason: Option<String>,
    /// When its next call or its time-out is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cron_time: Option<String>,
    /// Where a message's sender is asked.
    pub query_prepared: String,
    /// Who created it, if authentication was on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// As the client sent it.
    pub custom_data: String,
    /// In seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_to_fail: Option<u32>,
    /// In seconds.
    pub retry_interval: u32,
    /// Of the call to `query_prepared`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// One operation of one branch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallView {
    /// Of its transaction.
    pub gid: String,
    /// Its branch.
    pub branch_id: String,
    /// Such as `action` or `compensate`.
    pub op: String,
    /// What is called.
    pub url: String,
    /// The payload, in base64.
    pub bin_data: String,
    /// `prepared` until it has a final answer.
    pub status: SagaStatus,
    /// It has the status `succeed` only because an operator has skipped it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub skipped: bool,
    /// Of its transaction.
    pub create_time: String,
    /// The later of `create_time` and `finish_time`.
    pub update_time: String,
    /// When it got its final answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finish_time: Option<String>,
    /// The calls that gave no final answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_attempts: Option<u32>,
    /// What the last of those came to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// How far a transaction, or one of its calls, has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SagaStatus {
    /// Not decided yet.
    Prepared,
    /// Going forward.
    Submitted,
    /// Being undone.
    Aborting,
    /// Done.
    Succeed,
    /// Refused, undone or stopped.
    Failed,
}

/// The body of `skipCall`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SkipCall {
    /// The transaction.
    pub gid: String,
    /// As in its [`CallView`].
    pub branch_id: String,
    /// As in its [`CallView`].
    pub op: String,
}

impl SagaStatus {
    /// Those that can still change, the most urgent first.
    pub const UNFINISHED: [SagaStatus; 3] =
        [SagaStatus::Aborting, SagaStatus::Submitted, SagaStatus::Prepared];

    /// As JSON spells it.
    pub fn word(self) -> &'static str {
        match self {
            SagaStatus::Prepared => "prepared",
            SagaStatus::Submitted => "submitted",
            SagaStatus::Aborting => "aborting",
            SagaStatus::Succeed => "succeed",
            SagaStatus::Failed => "failed",
        }
    }
}
