//! Backups of ZooKeeper keyspaces, and loading an image into one: `althing snapshot` and `althing import`.
//!
//! ```text
//!   a file ◀── download ◀── the keyspace's API ◀── upload ◀── Image (verified whole) ◀── a file
//! ```

mod file;
mod target;
mod transfer;

pub use file::{is_image, read, report};
pub use target::Target;
pub use transfer::{save, upload};

use std::path::Path;

use encryption::Keyring;

use client::Client;
use report::failure::Outcome;

/// Restores a backup into the client's keyspace, or into `zookeeper`.
///
/// # Errors
/// The file cannot be read or is damaged, the keyspace is not empty, or it refuses the file.
pub async fn restore(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
    let image = read(path, keys)?;
    upload(&Target::empty(client).await?, &image).await?;
    report(client, &image, "imported", None)
}
