//! Why a request about keyspaces fails, and why the groups of a process stop.

use keyspace_catalog::{CatalogError, VoterChangeError};

/// Why a request about keyspaces failed. Nothing has changed, except where a variant says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyspaceError {
    /// The catalog refuses.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The voters cannot be changed now.
    #[error(transparent)]
    Voters(#[from] VoterChangeError),
    /// The model, protocol, shards or options cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// The keyspace does not exist.
    #[error("keyspace {0:?} does not exist; create it with `althing keyspace create {0}`")]
    NotFound(String),
    /// The keyspace has another data model than the request needs.
    #[error("keyspace {name:?} has the model {found}, not {wanted}")]
    OtherModel {
        /// The keyspace.
        name: String,
        /// Its model.
        found: String,
        /// The one that is needed.
        wanted: String,
    },
    /// The cluster runs PBFT.
    #[error("a cluster that runs pbft has only the keyspace \"default\"")]
    Byzantine,
    /// Some members run a program that lacks the version which is needed.
    #[error(
        "the cluster is not fully upgraded: an older version of althing runs on {0}; upgrade every member first"
    )]
    NotUpgraded(String),
    /// A member that has to take part does not answer.
    #[error("cannot reach {0}; start it, or remove it from the cluster")]
    Unreachable(String),
    /// A group has no leader, or this member has not caught up.
    #[error("{0}")]
    Unavailable(String),
    /// The time ran out after the change was proposed. It may still take effect.
    #[error("{0}")]
    Unfinished(String),
}

/// Why the process has to end.
#[derive(Debug, thiserror::Error)]
pub enum GroupFailure {
    /// The replicas in the data directory cannot be listed.
    #[error("cannot read groups/ in the data directory")]
    Directory(#[source] std::io::Error),
    /// A replica has failed, and its files are still in use. A new process can start it.
    #[error("keyspace {:?}: {}", .0.keyspace, .0.cause)]
    NeedsRestart(crate::FailedReplica),
    /// A model's [`Supervisor`](crate::Supervisor) cannot go on.
    #[error(transparent)]
    Supervisor(Box<dyn std::error::Error + Send + Sync>),
    /// The task that runs the groups panicked.
    #[error("the task that runs the keyspaces panicked")]
    Panic,
}
