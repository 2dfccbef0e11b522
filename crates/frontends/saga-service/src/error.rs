//! Why a request fails.

use saga_core::{BRANCHES_MAX, ChangeError, Overloaded};
use service_kit::{ApiError, StoreError};

use crate::retention::Outcome;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DtmError {
    #[error("{0}")]
    Invalid(String),
    /// Refused for good: dtm's `FAILURE`.
    #[error("{0}")]
    Refused(String),
    /// Accepted, and not finished yet: dtm's `ONGOING`.
    #[error("the transaction is still running")]
    Ongoing,
    /// Its outcome is unknown, so this is no `FAILURE`.
    #[error("the transaction is in doubt since the cluster went back in time; see `althing fork list`")]
    InDoubt,
    #[error("no transaction has this gid")]
    UnknownGid,
    /// No `FAILURE` either.
    #[error(
        "the outcome is unknown: no transaction has this gid, but it may have run before the cluster went back in time; see `althing fork list`"
    )]
    MayBeLost,
    /// Nor is this.
    #[error(
        "the outcome is forgotten: this gid was assigned longer ago than --id-retention, and may have run"
    )]
    Forgotten,
    /// Its record is gone. Like a finished record, it refuses every change.
    #[error("the gid belongs to a transaction of type {} that has finished with status '{}'", .0.trans_type.name(), .0.status.name())]
    Finished(Outcome),
    /// No `FAILURE`, since the same request may be accepted later.
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
    #[error("a transaction has at most {0} branches")]
    TooManyBranches(usize),
    #[error("the transaction would take more than {0} bytes")]
    TooLarge(usize),
    #[error(transparent)]
    Api(#[from] ApiError),
}

impl From<ChangeError> for DtmError {
    fn from(error: ChangeError) -> DtmError {
        match error {
            ChangeError::Refused(reason) => DtmError::Refused(reason),
            ChangeError::TooManyBranches => DtmError::TooManyBranches(BRANCHES_MAX),
        }
    }
}

impl From<StoreError> for DtmError {
    fn from(error: StoreError) -> DtmError {
        DtmError::Api(error.into())
    }
}
