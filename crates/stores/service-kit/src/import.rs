//! How a member loads a backup into a keyspace of any model. The model's `Exporter` is the other direction.

use serving::http::{ApiError, Body};
use serving::routes::Pending;

/// Imports a model's keyspaces. It is called on a member that hosts the first shard, for a caller with role `root`.
pub trait Importer: Send + Sync + 'static {
    /// Whether a backup may be imported into the keyspace.
    fn is_empty<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<bool, ApiError>>;

    /// Loads an export into an empty keyspace. It must read `data` to the end, where a damaged or truncated backup yields an error.
    fn import<'a>(&'a self, keyspace: &'a str, data: Body) -> Pending<'a, Result<(), ApiError>>;
}
