//! A keyspace's errors, by what a client can do about them.

use etcd_machine::KvError;
use service_kit::{ApiError, StoreError};
use transaction_contract::participant::{BranchError, ErrorKind};

pub(super) fn of_store(error: StoreError) -> BranchError {
    let kind = match &error {
        StoreError::Refused(KvError::Auth(_)) => ErrorKind::Forbidden,
        StoreError::Refused(KvError::Locked) => ErrorKind::Conflict,
        StoreError::Refused(KvError::NoSpace) | StoreError::ShareFull(_) => {
            return BranchError::new(
                ErrorKind::Rejected,
                "the keyspace exceeds its quota, or a member's disk is nearly full",
            );
        }
        StoreError::Refused(KvError::Corrupt) | StoreError::Unavailable(_) | StoreError::Unknown => {
            ErrorKind::Unavailable
        }
        StoreError::PrefixFull(_) => ErrorKind::Rejected,
        StoreError::Refused(_) | StoreError::TooLarge { .. } => ErrorKind::Invalid,
    };
    BranchError::new(kind, error)
}

/// The keyspace could not be opened.
pub(super) fn of_api(error: ApiError) -> BranchError {
    BranchError::new(
        if error.status.is_server_error() { ErrorKind::Unavailable } else { ErrorKind::Invalid },
        error,
    )
}
