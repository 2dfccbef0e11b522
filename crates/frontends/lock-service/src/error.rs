//! Why a request about a lock is refused.

use etcd_machine::KvError;
use http::StatusCode;
use service_kit::{ApiError, StoreError};
use serving::Interruption;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0:?} is held")]
    Busy(String),
    #[error("timed out waiting for {0:?}")]
    TimedOut(String),
    #[error("deadlock: {0}")]
    Deadlock(String),
    /// The request does not fit the lock's current users, or a limit.
    #[error("{0}")]
    Conflict(String),
    #[error("the caller neither holds nor waits for {0:?}: it was released or broken, or its lease expired")]
    Lost(String),
    /// A wait has ended without a grant, and may go on at another member.
    #[error(transparent)]
    Interrupted(#[from] Interruption),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl LockError {
    pub(crate) fn is_permission_denied(&self) -> bool {
        matches!(self, LockError::Store(StoreError::Refused(KvError::Auth(_))))
    }

    /// Whether it says nothing about the lock, so that the same request may succeed later or elsewhere.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(
            self,
            LockError::Interrupted(_) | LockError::Store(StoreError::Unavailable(_) | StoreError::Unknown)
        )
    }

    pub(crate) fn stopping() -> LockError {
        Interruption::Stopping.into()
    }
}

impl From<LockError> for ApiError {
    fn from(error: LockError) -> ApiError {
        match error {
            LockError::Invalid(_) => ApiError::invalid(error),
            LockError::Busy(_) => ApiError::new(StatusCode::CONFLICT, "busy", error),
            LockError::TimedOut(_) => ApiError::new(StatusCode::CONFLICT, "timed_out", error),
            LockError::Deadlock(_) => ApiError::new(StatusCode::CONFLICT, "deadlock", error),
            LockError::Conflict(_) => ApiError::conflict(error),
            LockError::Lost(_) => ApiError::new(StatusCode::GONE, "lost", error),
            LockError::Interrupted(_) => ApiError::unavailable(error),
            LockError::Store(error) => error.into(),
        }
    }
}
