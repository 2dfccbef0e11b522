//! Why a step of a member's work for the archive has failed.

use std::io;

use destination::DestinationError;
use keyspaces::KeyspaceError;
use replica_reader::NoAnswer;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Timeline(#[from] timeline::Error),
    #[error(transparent)]
    Replicas(#[from] NoAnswer),
    #[error("{location} is not the destination that holds {timeline}; is its file system mounted?")]
    WrongDestination {
        location: String,
        timeline: String,
        /// What its marker should hold.
        id: String,
    },
    #[error("the cluster's record of its timeline is not available")]
    Record(#[from] KeyspaceError),
    #[error("the cluster's record of its timeline cannot be decoded")]
    Undecodable(#[from] serde_json::Error),
    #[error("no quorum confirms that this member leads")]
    NoQuorum(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot record that this cluster runs on copied disks: {0}")]
    Twin(service_kit::ApiError),
    #[error("another member leads")]
    Deposed,
    #[error("keyspace {keyspace} cannot be exported")]
    Export { keyspace: String, source: io::Error },
    #[error(
        "this member has no room to replay a shard of {keyspace}; run `althing snapshot verify` on another machine"
    )]
    NoRoom { keyspace: String },
}

impl From<DestinationError> for Error {
    fn from(error: DestinationError) -> Error {
        Error::Timeline(error.into())
    }
}
