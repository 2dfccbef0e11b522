//! The errors of a store, and how the HTTP APIs report them.

use etcd_machine::{AuthError, KvError};
use http::StatusCode;
pub use serving::http::ApiError;

/// Why a store did not do what it was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The state machine or a check before it refused.
    #[error(transparent)]
    Refused(#[from] KvError),
    /// The request is larger than `--max-request-bytes`. It had no effect.
    #[error("the request is larger than {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// A service, or one of its users, has used up its part of `system` or of the member. The request had no effect.
    #[error("{0}")]
    ShareFull(String),
    /// A prefix has no room for the request. It had no effect.
    #[error("the quota of {0:?} is exceeded; delete something there, or raise --prefix-quotas")]
    PrefixFull(String),
    /// This member cannot serve now. The request had no effect.
    #[error("{0}")]
    Unavailable(String),
    /// A write timed out, or the member stopped. It may still take effect.
    #[error("the outcome is unknown: the request timed out or the member is stopping")]
    Unknown,
}

impl From<budget::Shortage> for StoreError {
    fn from(shortage: budget::Shortage) -> StoreError {
        match budget::withdrawal::admit() {
            Ok(()) => StoreError::ShareFull(shortage.cause),
            Err(withdrawn) => StoreError::Unavailable(withdrawn.to_string()),
        }
    }
}

impl From<node::ProposeError> for StoreError {
    fn from(error: node::ProposeError) -> StoreError {
        match error {
            node::ProposeError::NoLeader | node::ProposeError::Busy | node::ProposeError::ReadOnly => {
                StoreError::Unavailable(error.to_string())
            }
            node::ProposeError::Unknown | node::ProposeError::Stopped => StoreError::Unknown,
        }
    }
}

impl From<node::ReadError> for StoreError {
    fn from(error: node::ReadError) -> StoreError {
        StoreError::Unavailable(error.to_string())
    }
}

impl From<etcd_machine::ReadError> for StoreError {
    fn from(error: etcd_machine::ReadError) -> StoreError {
        match error {
            etcd_machine::ReadError::Kv(refusal) => StoreError::Refused(refusal),
            other => StoreError::Unavailable(other.to_string()),
        }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> ApiError {
        match error {
            StoreError::Refused(KvError::Auth(AuthError::UserEmpty | AuthError::OldRevision)) => {
                ApiError::unauthenticated("authentication is on: log in")
            }
            StoreError::Refused(KvError::Auth(_)) => ApiError::denied(error),
            StoreError::Refused(KvError::LeaseNotFound) => ApiError::not_found(error),
            StoreError::Refused(KvError::NoSpace) => ApiError::new(
                StatusCode::INSUFFICIENT_STORAGE,
                "no_space",
                "the keyspace exceeds its quota, or a member's disk is nearly full",
            ),
            StoreError::Refused(KvError::Corrupt | KvError::Locked) | StoreError::Unavailable(_) => {
                ApiError::unavailable(error)
            }
            StoreError::ShareFull(_) => ApiError::new(StatusCode::INSUFFICIENT_STORAGE, "no_space", error),
            StoreError::PrefixFull(_) => ApiError::new(StatusCode::INSUFFICIENT_STORAGE, "no_space", error),
            StoreError::Refused(_) => ApiError::invalid(error),
            StoreError::TooLarge { .. } => ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error),
            StoreError::Unknown => ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error),
        }
    }
}
