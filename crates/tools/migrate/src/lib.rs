//! Backups of keyspaces, and imports from etcd, Redis and ZooKeeper.
//!
//! `format` has the table of file formats: `etcd`, `rdb`, `znode_image`, `eventual`, and `generic` for every other model.
//! `directory` holds one such file for each keyspace. `zookeeper` reads ZooKeeper's own data directory.
//!
//! Not here: flags, and the members' side of a backup (`admin`).

mod directory;
mod etcd;
mod eventual;
mod file;
mod format;
mod generic;
mod rdb;
mod target;
mod znode_image;
mod zookeeper;

pub use directory::save as save_all;

use std::path::{Path, PathBuf};

use client::Client;
use client::groups::GroupStatus;
use client::metrics_page::Page;
use client::placement::Placement;
use encryption::Keyring;
use report::failure::{Failure, Outcome};
use report::output;

/// How to import.
#[derive(Clone, Default)]
pub struct ImportOptions {
    /// Keep copying the changes of a running etcd until the process is interrupted.
    pub follow: bool,
    /// ZooKeeper's `dataLogDir`, if its logs are not in the source.
    pub log_dir: Option<PathBuf>,
    /// Decrypts the source, and encrypts temporary files.
    pub keys: Option<Keyring>,
}

/// Saves the client's keyspace to a file.
///
/// # Errors
/// The cluster's refusal, no answer, or the file cannot be written.
pub async fn save(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
    let file = format::of_keyspace(client).await?.save(client, path, keys).await?;
    if client.keyspace().is_none() && has_other_keyspaces(client).await {
        output::warning("this file holds one keyspace, and the cluster has several: --all saves them all");
    }
    file.report(client, &path.display().to_string(), None)
}

/// Needs no quorum.
async fn has_other_keyspaces(client: &Client) -> bool {
    let page = Page::fetch(client).await.unwrap_or_default();
    !GroupStatus::all(&page).is_empty()
        || page.value("althing_eventual_members").is_some()
        || Placement::known(client).await.is_some_and(|placement| !placement.shards.is_empty())
}

/// Verifies a file or a directory, and says what it holds.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn status(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
    if directory::is_backup(path) {
        return directory::status(client, path, keys);
    }
    format::of_file(path, keys)?.read(path, keys)?.report(client, &path.display().to_string(), None)
}

/// Imports a file, a directory or a running server, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the target is not empty, or it refuses something.
pub async fn import(client: &Client, source: &str, options: &ImportOptions) -> Outcome {
    let (path, keys) = (Path::new(source), options.keys.as_ref());
    if directory::is_backup(path) && !options.follow {
        return directory::restore(client, path, keys).await;
    }
    let format = format::of_file(path, keys)?;
    let is_zookeeper = options.log_dir.is_some() || zookeeper::is_source(path);
    if options.follow {
        if is_zookeeper || rdb::is_url(source) || format.model() == Some(redis_store::MODEL) {
            return Err(
                Failure::new("--follow works only with etcd").next("stop the writers, and omit --follow")
            );
        }
        etcd::import(client, source, true, keys).await
    } else if is_zookeeper && matches!(format.model(), Some(keyspaces::ETCD | redis_store::MODEL)) {
        // Our own formats are known by their magic bytes, and ignore `log_dir`.
        zookeeper::import(client, path, options.log_dir.as_deref()).await
    } else if rdb::is_url(source) {
        rdb::import_url(client, source).await
    } else {
        format.import(client, path, keys).await
    }
}
