//! RDB files into and out of Redis keyspaces: `althing import`, `althing snapshot`, and the API that they call.
//!
//! ```text
//!   a file, or source.rs: redis:// ──▶ Dump (verified whole) ──▶ upload.rs ──▶ a member  ──▶ the shards' logs
//!   a file ◀── download.rs ◀── a member  ◀── the shards' states
//! ```

mod download;
mod dump;
mod source;
mod target;
mod upload;

pub use download::{save, save_body};
pub use dump::Dump;
pub use target::Target;
pub use upload::upload;

use encryption::Keyring;

use client::Client;
use report::failure::{Failure, Outcome};

/// Whether `althing import` was given an RDB file or the URL of a Redis server.
///
/// # Errors
/// The file cannot be read or decrypted.
pub fn is_source(source: &str, keys: Option<&Keyring>) -> Result<bool, Failure> {
    Ok(source::is_url(source) || Dump::is_rdb(source.as_ref(), keys)?)
}

/// Imports into the client's keyspace, or into `redis`.
///
/// # Errors
/// The source cannot be read or is damaged, the keyspace is not empty, or it refuses something.
pub async fn import(client: &Client, source: &str, keys: Option<&Keyring>) -> Outcome {
    let target = Target::empty(client).await?;
    let dump = if source::is_url(source) {
        source::fetch(source).await?
    } else {
        Dump::read(source.as_ref(), keys)?
    };
    upload(&target, &dump).await?;
    dump.report(client, "imported", None)
}
