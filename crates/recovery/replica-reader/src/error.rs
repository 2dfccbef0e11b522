//! Why a member, a group or the whole cluster has not given what was asked for.

use std::fmt;

use keyspaces::{GroupId, KeyspaceError};

/// Why one member has not answered.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The call has failed, or was declined.
    #[error("member {member}: {cause}")]
    Rpc {
        /// The member's name.
        member: String,
        /// What went wrong.
        cause: rpc::CallError,
    },
    /// Its replica could not do the work.
    #[error("member {member}: {reason}")]
    Replica {
        /// The member's name.
        member: String,
        /// As that member gave it.
        reason: String,
    },
}

/// No replica of a group has answered.
#[derive(Clone, Debug, thiserror::Error)]
pub struct NoAnswer {
    /// The group.
    pub group: GroupId,
    /// One for each host that was asked, in that order.
    pub causes: Vec<CallError>,
}

/// Why entries cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The log has another entry than the reader, so it will never continue the reader's.
    #[error("a repair has replaced entries that were archived")]
    Replaced,
    /// Not even the leader has them any more.
    #[error("the log was compacted before it was archived")]
    Compacted,
    /// Another attempt may get them.
    #[error(transparent)]
    Unavailable(#[from] NoAnswer),
}

/// Why there is no cut.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    /// The groups cannot be listed.
    #[error("cannot read the catalog: {0}")]
    Catalog(#[from] KeyspaceError),
    /// There is no cut without group 0.
    #[error("group 0 has no leader that a quorum confirms")]
    NoLeader,
    /// Each attempt was disturbed.
    #[error("a leader, a log or the catalog has changed during each attempt")]
    Unsettled,
}

/// Why this member's replica cannot serve a reader.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    #[error("it has no running replica")]
    Absent,
    #[error("its replica has applied slot {applied}, and slot {wanted} is needed")]
    Behind { applied: u64, wanted: u64 },
    #[error("its replica has stopped, or cannot be read")]
    Stopped,
    #[error("its replica has no quorum: {0}")]
    NoQuorum(#[source] node::ReadError),
    #[error("its replica has followed its source past that slot")]
    Moved,
    #[error("it does not have the state of that cut")]
    NoCapture,
    #[error("its replica cannot be read: {0}")]
    Unreadable(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl CallError {
    /// Whether the member runs, and does not serve the method: its service is off, starting or stopping.
    pub fn lacks_method(&self) -> bool {
        matches!(self, CallError::Rpc { cause: rpc::CallError::NotSent(rpc::Cause::Declined), .. })
    }
}

impl ReplicaError {
    pub(crate) fn unreadable(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ReplicaError {
        ReplicaError::Unreadable(error.into())
    }

    /// Logs it, and makes it the reason of a refusal.
    pub(crate) fn decline(self, group: GroupId) -> rpc::Declined {
        self.log(group);
        rpc::Declined::because(self)
    }

    /// Logs it, for a call whose answer has no room for a cause.
    pub(crate) fn log(&self, group: GroupId) {
        match self {
            ReplicaError::Unreadable(_) => tracing::warn!(%group, "this member has declined a read: {self}"),
            _ => tracing::debug!(%group, "this member has declined a read: {self}"),
        }
    }
}

impl fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no replica of group {} answers", self.group)?;
        self.causes.iter().try_for_each(|cause| write!(f, "; {cause}"))
    }
}
