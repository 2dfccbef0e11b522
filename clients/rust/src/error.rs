//! The crate's errors.

use serde::Deserialize;
use serde_json::Value;

/// A result with this crate's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why a call failed.
///
/// Any call can fail with [`Tls`](Self::Tls), or with [`Invalid`](Self::Invalid) if its input exceeds 1 MiB.
/// A [`Transaction`](crate::Transaction) that fails has no effect, unless the error is [`OutcomeUnknown`](Self::OutcomeUnknown) or
/// [`HeuristicDamage`](Self::HeuristicDamage).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument cannot be used.
    #[error("invalid {what}")]
    #[non_exhaustive]
    Invalid {
        /// The setting or argument.
        what: String,
        /// What is wrong with it.
        source: Cause,
    },
    /// No member served the request in time.
    #[error(
        "{}; the last member tried was {endpoint}",
        if *is_unconfirmed { "the request may or may not have taken effect" } else { "no member served the request" }
    )]
    #[non_exhaustive]
    Unavailable {
        /// The member that was tried last.
        endpoint: String,
        /// Whether a [`request`](crate::Client::request) may have arrived, so that making it again may apply it twice.
        is_unconfirmed: bool,
        /// How that try failed.
        source: Cause,
    },
    /// The client and a member do not accept each other's certificates, or only one of them uses TLS.
    #[error("TLS with {endpoint} failed: {reason}")]
    #[non_exhaustive]
    Tls {
        /// The member that was tried last.
        endpoint: String,
        /// What was not accepted.
        reason: Cause,
    },
    /// The cluster refused the request.
    #[error("{message} (status {status})")]
    #[non_exhaustive]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The API's name for the error, such as `permission_denied`. The registry's errors have none, and an election's may repeat the message.
        code: String,
        /// The cluster's explanation.
        message: String,
    },
    /// A request for a lock or for leadership has ended without it.
    #[error("the lock {name} was not granted")]
    #[non_exhaustive]
    LockNotGranted {
        /// The lock.
        name: String,
        /// The class of the reason.
        reason: NotGranted,
        /// The details.
        source: Cause,
    },
    /// Another process may hold the lock now.
    #[error("the lock {name} was broken, or could not be renewed")]
    #[non_exhaustive]
    LockLost {
        /// The lock.
        name: String,
    },
    /// Nothing of the transaction takes effect.
    #[error("transaction {id} aborted")]
    #[non_exhaustive]
    Aborted {
        /// The transaction.
        id: String,
        /// The class of the reason.
        kind: AbortKind,
        /// The cluster's or the database driver's error.
        source: Cause,
    },
    /// The cluster has not told whether the work commits. Do not repeat the work before [`Client::resolve`](crate::Client::resolve) has told how it ended.
    #[error("transaction {id} may or may not have committed")]
    #[non_exhaustive]
    OutcomeUnknown {
        /// The transaction.
        id: String,
        /// Why there is no answer.
        source: Cause,
    },
    /// The transaction is so old that the cluster no longer knows how it ended. It may have committed, and asking again does not help.
    #[error("the outcome of transaction {id} is forgotten")]
    #[non_exhaustive]
    OutcomeForgotten {
        /// The transaction.
        id: String,
    },
    /// A transaction with this [id](crate::Begin::id) has committed before. Nothing of the new one takes effect.
    #[error("{id} has committed already")]
    #[non_exhaustive]
    AlreadyCommitted {
        /// The caller's id.
        id: String,
        /// What [`once`](crate::Begin::once) has stored, if the cluster has it.
        result: Option<Box<Value>>,
    },
    /// A database did not follow the decision. An operator has to repair the data; see `althing tx show`.
    #[error("a participant of transaction {id} did not follow the decision")]
    #[non_exhaustive]
    HeuristicDamage {
        /// The transaction.
        id: String,
    },
}

impl Error {
    /// Whether a lock request or a transaction failed for a temporary reason, so that starting it again is safe and may succeed.
    pub fn is_retryable(&self) -> bool {
        use AbortKind::{Conflict, Timeout, Unavailable};
        matches!(
            self,
            Error::Unavailable { is_unconfirmed: false, .. }
                | Error::Refused { status: 429, .. }
                | Error::Aborted { kind: Conflict | Timeout | Unavailable, .. }
        )
    }

    pub(crate) fn invalid(what: impl Into<String>, source: impl Into<Cause>) -> Error {
        Error::Invalid { what: what.into(), source: source.into() }
    }

    pub(crate) fn aborted(id: &str, kind: AbortKind, source: impl Into<Cause>) -> Error {
        Error::Aborted { id: id.to_owned(), kind, source: source.into() }
    }

    pub(crate) fn unknown(id: &str, source: impl Into<Cause>) -> Error {
        Error::OutcomeUnknown { id: id.to_owned(), source: source.into() }
    }
}

/// Why a lock was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotGranted {
    /// Another holds the token.
    Busy,
    /// The wait's time-out has passed.
    TimedOut,
    /// The request does not fit the queue: the semaphore has another number of permits, or the queue is full.
    Conflict,
    /// Somebody removed the request from the queue.
    Removed,
    /// The client was [closed](crate::Client::close).
    Closed,
}

/// Why a transaction aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum AbortKind {
    /// It lost against another writer, or its guard's lock was lost before the commit.
    Conflict,
    /// Its time ran out.
    Timeout,
    /// A participant or the coordinator failed.
    Unavailable,
    /// The user lacks a permission.
    Forbidden,
    /// One of its operations can never work.
    Invalid,
    /// A statement failed, a step was cancelled, or somebody asked for the abort.
    #[serde(other)]
    Rejected,
}
