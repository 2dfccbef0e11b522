//! What a data model does for backups. The member adds the model's name and a checksum, and the client writes the file.

use std::sync::Arc;

use serving::http::{ApiError, Body};
use serving::routes::Pending;

/// How the keyspaces of a model are backed up.
#[derive(Clone)]
pub enum BackupMethod {
    /// The member exports and imports byte streams, so a client need not know the model.
    Streams(Arc<dyn Backup>),
    /// A client drives both directions by the model's own API.
    ByClient,
}

/// Exports and imports a model's keyspaces. It is called on a member that hosts the first shard, for a caller with role `root`.
pub trait Backup: Send + Sync + 'static {
    /// Whether a backup may be imported into the keyspace.
    fn is_empty<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<bool, ApiError>>;

    /// The keyspace, with every write that was acknowledged before this call. A stream that cannot be completed must yield an error.
    fn export<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<Body, ApiError>>;

    /// Loads an export into an empty keyspace. It must read `data` to the end, where a damaged or truncated backup yields an error.
    fn import<'a>(&'a self, keyspace: &'a str, data: Body) -> Pending<'a, Result<(), ApiError>>;
}
