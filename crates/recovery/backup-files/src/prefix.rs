//! What a format offers so that the keys of one prefix can be brought back into a keyspace that is in use.
//!
//! Not here: which differences are undone, and what is printed (`restore`).

use bytes::Bytes;
use client::Client;
use report::failure::Failure;
use tonic::async_trait;

/// A backup whose keys can be compared with a keyspace, and written one by one.
#[async_trait(?Send)]
pub trait ByPrefix {
    /// Compares the keys that begin with `prefix` with those of the client's keyspace. It changes nothing.
    async fn compare(&self, client: &Client, prefix: &[u8]) -> Result<Comparison, Failure>;

    /// Undoes `differences`, which [`compare`](ByPrefix::compare) has found. A missing key that a client has created since stays as it is.
    /// It is not atomic, and may be repeated.
    async fn undo(&self, client: &Client, prefix: &[u8], differences: &[Difference]) -> Result<(), Failure>;

    /// Completes "N keys stay as they are, because …", for [`Comparison::skipped`].
    fn why_skipped(&self) -> &'static str;
}

/// How the keys of a prefix relate to their backup.
#[derive(Debug, Default)]
pub struct Comparison {
    /// What can be undone.
    pub differences: Vec<Difference>,
    /// How many keys are the same on both sides.
    pub same: u64,
    /// How many keys differ, and must not be brought back.
    pub skipped: u64,
}

/// A key that is not as it was saved.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Its database; 0 in a model that has only one.
    pub db: u8,
    /// Its name.
    pub key: Bytes,
    /// What has happened to it.
    pub change: Change,
    /// The revision of its last write; 0 if it is missing, or the model has no revisions.
    pub revision: i64,
}

/// What has happened to a key since the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Only the backup has it.
    Missing,
    /// It has another value, or another expiry time.
    Changed,
    /// Only the keyspace has it.
    Added,
}
