//! The formats of etcd, Redis and ZooKeeper, and imports from those and from Consul.
//!
//! `etcd`, `rdb` and `znode_image` are also the formats in which keyspaces of those models are saved. `zookeeper` reads and writes
//! ZooKeeper's own files.
//!
//! Not here: flags, saving and verifying a backup (`backup-files`), and restoring one (`restore`).

mod consul;
mod endpoint;
mod etcd;
mod planted;
mod rdb;
mod target;
mod znode_image;
mod zookeeper;

pub use self::zookeeper::{ZookeeperConfig, export as export_to_zookeeper, is_source as is_zookeeper_source};
pub use consul::{Consul, ConsulNode, is_url as is_consul_url, read_catalog};
pub use endpoint::Endpoint;
pub use etcd::restore_snapshot;
pub use rdb::{
    Connection as RedisConnection, NO_DATABASE as NO_REDIS_DATABASE,
    PROBED_DATABASES_MAX as REDIS_PROBED_DATABASES_MAX, RedisConfig, RedisPlan, RedisUser,
    Rehearsed as RedisRehearsed, SlotOwner, WayIn as RedisWayIn, await_replica as await_redis_replica,
    endpoint as redis_endpoint, fallback, is_past_last_database as is_past_last_redis_database,
    is_url as is_redis_url, part as redis_info_part, promote,
};
pub use serving::Stream;
pub use znode_image::download as download_znodes;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use backup_files::bundle::Bundle;
use backup_files::format::{Formats, Restore};
use backup_files::{EventualFormat, GenericFormat, directory};
use client::Client;
use destination::Destination;
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use recovery_core::restore::Bumps;
use report::failure::{Failure, Outcome};
use restore::{Chosen, restore_directory};
use secret::SecretUrl;

/// The formats that ship. That of eventual keyspaces comes first, because those answer without a quorum.
/// etcd's files have no magic bytes, so that format comes last and takes whatever is left.
pub const FORMATS: Formats = Formats(&[
    &EventualFormat,
    &rdb::RdbFormat,
    &znode_image::ImageFormat,
    &GenericFormat,
    &etcd::EtcdFormat,
]);

/// How long no client may write to a source that is not fenced, for its writers to count as stopped. It lengthens their
/// pause, so it is just enough for a job that writes once a second.
const QUIET_PERIOD: Duration = Duration::from_millis(1500);

/// How to import.
#[derive(Clone, Default)]
pub struct ImportOptions {
    /// Keep copying the changes of a running etcd or Redis until the process is interrupted. Then cut over, and fence the source.
    pub follow: bool,
    /// Let an etcd's protected data into an open cluster, and leave out those of its users whose names are taken, instead of refusing.
    pub skips_checks: bool,
    /// Overwrite the copy of an earlier run, even if the Redis has lost writes that the copy has. If the Redis shows no ids, this also
    /// covers each reconnection.
    pub replaces_copy: bool,
    /// The RDB files of a cluster's other shards.
    pub more_files: Vec<PathBuf>,
    /// ZooKeeper's `dataLogDir`, if its logs are not in the source.
    pub log_dir: Option<PathBuf>,
    /// Decrypts the source, and encrypts temporary files.
    pub keys: Option<Keyring>,
    /// Added to the revisions and zxids of a backup, so that they exceed all that clients have seen since.
    pub bump_revision: Option<i64>,
    /// Whether a file of etcd's is a backup, whose revisions rise even without `bump_revision`. Those of our own files always do.
    pub is_restore: bool,
    /// As [`restore::Options::resumes_open_work`].
    pub resumes_open_work: bool,
    /// For a running source. Those of the target are never sent there.
    pub source_credentials: Arc<client::Credentials>,
}

impl ImportOptions {
    /// `is_own` says that Althing has written `source`, so that clients may hold later fencing tokens.
    fn bumps(&self, source: &Path, is_own: bool) -> Bumps {
        match (self.is_restore || is_own) && source.is_file() {
            true => restore::bumps_of_backup(source, &self.of_restore()),
            false => Bumps::Given(self.bump_revision.unwrap_or(0)),
        }
    }

    fn of_restore(&self) -> restore::Options {
        let ImportOptions { bump_revision, resumes_open_work, .. } = *self;
        restore::Options {
            bump_revision,
            resumes_open_work,
            ..restore::Options::new(FORMATS, self.keys.clone())
        }
    }
}

/// Verifies a file or a directory, and says what it holds.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn status(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
    if directory::is_backup(path) {
        return directory::status(FORMATS, client, path, keys);
    }
    if zookeeper::is_source(path) {
        return zookeeper::status(client, path);
    }
    if let Some(bundle) = Bundle::open(path, keys)? {
        return directory::status(FORMATS, client, bundle.unpack(None)?.path(), keys);
    }
    let format = FORMATS.of_file(path, keys)?;
    if format.model() == Some(keyspaces::ETCD) {
        return etcd::status(client, path, keys);
    }
    format.read(path, keys)?.report(client, &path.display().to_string(), None)
}

/// Messages about files quote their paths, so a URL with a password must never be taken for one.
fn check_no_login_in_paths(source: &str, options: &ImportOptions) -> Result<(), Failure> {
    let is_server = rdb::is_url(source) || consul::is_url(source);
    let mut others = options.more_files.iter().chain(&options.log_dir);
    if others.any(|path| is_server || path.to_string_lossy().contains("://")) {
        return Err(
            Failure::new("a running server cannot be imported together with files").next("name one SOURCE")
        );
    }
    let has_login = source.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'));
    if has_login && !is_server && !destination::is_remote(source) && !Path::new(source).exists() {
        let what = format!(
            "{} is no file, and only the URL of a Redis or a Consul takes a login",
            SecretUrl::new(source)
        );
        return Err(Failure::new(what).next("for an etcd, set ALTHING_SOURCE_USER=NAME:PASSWORD"));
    }
    Ok(())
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
        check_no_login_in_paths(source, options)?;
        if rdb::is_url(source) {
            return match options.follow {
                true => rdb::follow(client, source, options).await,
                false => rdb::import_url(client, source, &options.source_credentials).await,
            };
        }
        if !options.more_files.is_empty() {
            let paths =
                Vec::from_iter([path].into_iter().chain(options.more_files.iter().map(PathBuf::as_path)));
            return rdb::import_files(client, &paths, keys).await;
        }
        if consul::is_url(source) {
            return consul::import(client, source, options).await;
        }
        if destination::is_remote(source) && !options.follow {
            let copy = Destination::download(source).await?;
            return restore_directory(client, &Chosen::copy_of(source, copy.path()), &options.of_restore())
                .await;
        }
        if directory::is_backup(path) && !options.follow {
            return restore_directory(client, &Chosen::named(source), &options.of_restore()).await;
        }
        // A bundle with only `default` is a snapshot like any other, which may go into a keyspace of any name.
        let is_whole = |bundle: &Bundle<'_>| client.keyspace().is_none() || !bundle.has_only_default();
        if let Some(bundle) = Bundle::open(path, keys)?.filter(|bundle| is_whole(bundle) && !options.follow) {
            directory::check_all_keyspaces(client)?;
            let copy = bundle.unpack(None)?;
            return restore_directory(client, &Chosen::copy_of(source, copy.path()), &options.of_restore())
                .await;
        }
        let format = FORMATS.of_file(path, keys)?;
        let is_zookeeper = options.log_dir.is_some() || zookeeper::is_source(path);
        if options.follow {
            if is_zookeeper || format.model() == Some(redis_store::MODEL) {
                return Err(Failure::new("--follow works only with a running etcd or Redis")
                    .next("stop the writers, and omit --follow"));
            }
            etcd::import(client, source, options).await
        } else if is_zookeeper && matches!(format.model(), Some(keyspaces::ETCD | redis_store::MODEL)) {
            // Our own formats are known by their magic bytes, and ignore `log_dir`.
            zookeeper::import(client, path, options.log_dir.as_deref(), options.bump_revision.unwrap_or(0))
                .await
        } else if format.model() == Some(keyspaces::ETCD) {
            etcd::import(client, source, options).await
        } else if format.model() == Some(redis_store::MODEL) {
            rdb::import_files(client, &[path], keys).await
        } else {
            let file = format.read(path, keys)?;
            let bump = restore::bump_of(options.bumps(path, true));
            file.restore(client, Restore { resumes: false, bump }).await?;
            file.report(client, "imported", None)
        }
    })
}
