//! Backups of keyspaces, and imports from etcd, Redis, ZooKeeper and Consul.
//!
//! `format` has the table of file formats: `etcd`, `rdb`, `znode_image`, `eventual`, and `generic` for every other model.
//! `directory` holds one such file for each keyspace. `zookeeper` reads and writes ZooKeeper's own files.
//! A `source` gives the files, `restore` loads them into a cluster, and `one_keyspace` loads one into a cluster in use.
//!
//! Not here: flags, the members' side of a backup (`backup`), and the client for directories and S3 (`destination`).

mod bump;
mod consul;
mod directory;
mod endpoint;
mod etcd;
mod eventual;
mod file;
mod format;
mod generic;
mod one_keyspace;
mod rdb;
mod restore;
mod source;
mod target;
mod unfilled;
mod znode_image;
mod zookeeper;

pub use self::zookeeper::{ZookeeperConfig, export as export_to_zookeeper};
pub use consul::{Consul, ConsulNode, is_url as is_consul_url, read_catalog};
pub use directory::{Chosen, is_backup, restore_chosen, save as save_all_from};
pub use endpoint::Endpoint;
pub use etcd::RESTORE_USER_PREFIX;
pub use one_keyspace::{Place, restore_keyspace};
pub use rdb::{RedisConfig, endpoint as redis_endpoint, is_url as is_redis_url, promote};
pub use serving::Stream;
pub use znode_image::download as download_znodes;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::{Cause, Client};
use destination::{Destination, KnownRevision, Source};
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use keyspaces::DEFAULT;
use report::failure::{Failure, Outcome};
use report::output;

use source::Cluster;

/// For a question whose answer only adds a warning.
const HINT_TIMEOUT: Duration = Duration::from_secs(3);

/// How to import.
#[derive(Clone, Default)]
pub struct ImportOptions {
    /// Keep copying the changes of a running etcd until the process is interrupted.
    pub follow: bool,
    /// ZooKeeper's `dataLogDir`, if its logs are not in the source.
    pub log_dir: Option<PathBuf>,
    /// Decrypts the source, and encrypts temporary files.
    pub keys: Option<Keyring>,
    /// Added to the revisions and zxids of a backup, so that they exceed all that clients have seen since.
    pub bump_revision: i64,
    /// Whether a restore over a keyspace in use brings back Consul sessions, and keys whose lease is alive. That revives released locks.
    pub recreates_leased_keys: bool,
    /// Whether all members restart after the restore, which empties the memory-only keyspaces.
    pub precedes_restart: bool,
    /// How far the keyspaces of the source's destination have come. A chosen moment is restored above these.
    pub known_revisions: Vec<KnownRevision>,
    /// For a running source. Those of the target are never sent there.
    pub source_credentials: Arc<client::Credentials>,
}

/// Saves every keyspace of a running cluster to a new directory.
///
/// # Errors
/// As for [`save_all_from`], or the cluster refuses or does not answer.
pub fn save_all<'a>(
    client: &'a Client,
    directory: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        directory::check_new(client, directory)?;
        save_all_from(client, &Cluster::open(client).await?.at_one_moment().await?, directory, keys).await
    })
}

/// Saves the client's keyspace from `from`. A partial file does not replace an older one, and gets the suffix `.partial` instead.
///
/// # Errors
/// The keyspace cannot be read, the file cannot be written, or the file that was written is partial.
pub fn save_from<'a>(
    client: &'a Client,
    from: &'a dyn Source,
    path: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let name = client.keyspace().unwrap_or(DEFAULT);
        let entry = from.manifest().keyspaces.into_iter().find(|entry| entry.name == name);
        let mut entry =
            entry.ok_or_else(|| Failure::new(format_args!("keyspace {name:?} does not exist")))?;
        let (export, mut path) = (from.export(&entry).await?, path.to_owned());
        entry.gaps = export.as_ref().map(|export| export.gaps.clone()).unwrap_or_default();
        if !entry.gaps.is_empty() && path.exists() {
            path.as_mut_os_string().push(".partial");
        }
        source::save(client, &entry, export, &path, keys).await?.report(
            client,
            &path.display().to_string(),
            None,
        )?;
        directory::conclude(
            client,
            &format!("{} was saved, but is partial", path.display()),
            &entry.named_gaps(),
        )
    })
}

/// Saves the client's keyspace from a running cluster.
///
/// # Errors
/// As for [`save_from`], or the cluster refuses or does not answer.
pub fn save<'a>(
    client: &'a Client,
    path: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        if let Some(cluster) = exporting_cluster(client).await? {
            return save_from(client, &cluster, path, keys).await;
        }
        let file = format::of_keyspace(client).await?.save(client, path, keys).await?;
        if client.keyspace().is_none() {
            warn_of_omissions(client).await;
        }
        file.report(client, &path.display().to_string(), None)
    })
}

/// `None` if the keyspace is saved by its model's own API. For `default` that is etcd's, as with `etcdctl`, unless the login needs a
/// quorum that is gone.
async fn exporting_cluster(client: &Client) -> Result<Option<Cluster>, Failure> {
    if client.keyspace().is_some_and(|name| name != DEFAULT) {
        return Cluster::find(client).await;
    }
    match client.live_channel().await {
        Ok(_) => Ok(None),
        Err(error) if error.cause == Cause::Unavailable => {
            Cluster::find(client).await?.map(Some).ok_or_else(|| error.into())
        }
        Err(error) => Err(error.into()),
    }
}

/// For a file of `default` that etcd's API has given.
async fn warn_of_omissions(client: &Client) {
    let Ok(Ok(cluster)) = tokio::time::timeout(HINT_TIMEOUT, Cluster::open(client)).await else { return };
    let manifest = cluster.manifest();
    if !manifest.gaps().is_empty() {
        output::warning("this file may lack writes: the member has no quorum, or a restore is unfinished");
    }
    if manifest.keyspaces.len() > 1 {
        output::warning("this file holds one keyspace, and the cluster has several: --all saves them all");
    }
}

/// Verifies a file or a directory, and says what it holds.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn status(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
    if directory::is_backup(path) {
        return directory::status(client, path, keys);
    }
    if zookeeper::is_source(path) {
        return zookeeper::status(client, path);
    }
    format::of_file(path, keys)?.read(path, keys)?.report(client, &path.display().to_string(), None)
}

/// Imports a file, a directory or a running server, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the target is not empty, or it refuses something.
pub fn import<'a>(
    client: &'a Client,
    source: &'a str,
    options: &'a ImportOptions,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let (path, keys) = (Path::new(source), options.keys.as_ref());
        if consul::is_url(source) {
            return consul::import(client, source, options).await;
        }
        if destination::is_remote(source) && !options.follow {
            return directory::restore(client, Destination::download(source).await?.path(), options).await;
        }
        if directory::is_backup(path) && !options.follow {
            return directory::restore(client, path, options).await;
        }
        let format = format::of_file(path, keys)?;
        let is_zookeeper = options.log_dir.is_some() || zookeeper::is_source(path);
        if options.follow && rdb::is_url(source) {
            rdb::follow(client, source, &options.source_credentials).await
        } else if options.follow {
            if is_zookeeper || format.model() == Some(redis_store::MODEL) {
                return Err(Failure::new("--follow works only with a running etcd or Redis")
                    .next("stop the writers, and omit --follow"));
            }
            etcd::import(client, source, options).await
        } else if is_zookeeper && matches!(format.model(), Some(keyspaces::ETCD | redis_store::MODEL)) {
            // Our own formats are known by their magic bytes, and ignore `log_dir`.
            zookeeper::import(client, path, options.log_dir.as_deref(), options.bump_revision).await
        } else if rdb::is_url(source) {
            rdb::import_url(client, source, &options.source_credentials).await
        } else {
            format.import(client, path, options).await
        }
    })
}
