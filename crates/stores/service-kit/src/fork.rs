//! What a service does after a restore, a forced promotion or a repair (decision 45).
//!
//! The fork is one row of `system`. Open work whose row is older may have ended in the lost history, and other systems remember how.
//!
//! **Invariant** `SilentInDoubt`: such work calls nobody, and no time-out decides it, until an operator resumes it. Resuming writes its
//! row again, and nothing else may.

pub use api_types::fork::{Fork, KEY, ResumeAction, WorkInDoubt};
use etcd_machine::{KeyValue, Revision};
use futures_util::future::BoxFuture;

use crate::error::{ApiError, StoreError};
use crate::store::Store;

/// A service's work that calls other systems. It is asked on the leader of `system`, and fails while it cannot tell.
pub trait OpenWork: Send + Sync {
    /// The names of all that is in doubt. They begin with a prefix that no other service uses. May block.
    fn in_doubt(&self) -> Result<Vec<String>, ApiError>;

    /// `None` unless this service has work of this name in doubt.
    fn describe(&self, name: &str) -> Result<Option<WorkInDoubt>, ApiError>;

    /// Durably ends the doubt about work that [`describe`](OpenWork::describe) has found, or refuses `action`.
    fn resume<'a>(&'a self, name: &'a str, action: ResumeAction) -> BoxFuture<'a, Result<(), ApiError>>;
}

impl Store {
    /// The last fork of `system`, as this member has applied it.
    pub fn fork(&self) -> Result<Option<Fork>, StoreError> {
        self.get_local(KEY)?.as_ref().map_or(Ok(None), decode)
    }

    /// Open work is in doubt if its row in `system` was last written below this revision. It is 0 if nothing can be.
    pub fn in_doubt_below(&self) -> Result<Revision, StoreError> {
        let holds_work = |row: &KeyValue| match decode(row) {
            Ok(fork) => fork.is_some_and(|fork| !fork.is_resumed),
            // Nobody is known to have resumed the work.
            Err(_) => true,
        };
        Ok(self.get_local(KEY)?.filter(holds_work).map_or(0, |row| row.mod_revision))
    }
}

/// `None` for a fork from before cluster version 5, after which all work went on.
fn decode(row: &KeyValue) -> Result<Option<Fork>, StoreError> {
    if !row.value.starts_with(b"{") {
        return Ok(None);
    }
    serde_json::from_slice(&row.value).map(Some).map_err(|error| {
        StoreError::Unavailable(format!(
            "the row {KEY} in system, which records the last fork, is unreadable: {error}"
        ))
    })
}
