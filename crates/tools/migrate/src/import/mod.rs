//! `althing import` and `althing snapshot`: a cluster's contents into a file, and from a file or a running cluster into an
//! empty one.
//!
//! ```text
//!   source.rs ──download.rs──▶ snapshot.rs ──copy.rs────┐
//!       └───────spool.rs─────────────────────follow.rs──┴──batch.rs──▶ target.rs
//! ```
//!
//! Files are in etcd's format, whoever wrote them. Keys keep their revisions and versions, so that watchers and remembered
//! revisions stay valid. Nothing is written before the file has been read whole.

mod backup_file;
mod batch;
pub mod cluster;
mod copy;
mod download;
mod follow;
mod lag;
mod remote;
mod snapshot;
mod source;
mod spool;
mod summary;
mod target;
mod zookeeper;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use encryption::Keyring;

use crate::eventual::Backup;
use crate::{rdb, znode_image};
use client::eventual;
use client::groups::GroupStatus;
use client::metrics_page::Page;
use client::placement::Placement;
use client::{Client, authority};
use report::failure::{Failure, Outcome};
use report::output;
use snapshot::{EMPTY_REVISION, Snapshot, Summary};
use source::Source;
use target::Target;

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
    if client.keyspace().is_some_and(|name| name != keyspaces::DEFAULT) {
        let name = path.display().to_string();
        if let Some(keyspace) = eventual::Target::find(client).await? {
            return Backup::save(&keyspace, path, keys).await?.report(client, &name, None);
        }
        if let Some(keyspace) = rdb::Target::find(client).await? {
            return rdb::save(&keyspace, path, keys).await?.report(client, &name, None);
        }
        if let Some(keyspace) = znode_image::Target::find(client).await? {
            return znode_image::report(
                client,
                &znode_image::save(&keyspace, path, keys).await?,
                &name,
                None,
            );
        }
    }
    let snapshot = download::save(client.live_channel().await?, path, keys).await?;
    if client.keyspace().is_none() && has_other_keyspaces(client).await {
        output::warning("this file holds one keyspace, and the cluster has several: --all saves them all");
    }
    summary::report(client, &path.display().to_string(), &snapshot.summary, None)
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
    let name = path.display().to_string();
    if cluster::is_backup(path) {
        cluster::status(client, path, keys)
    } else if rdb::Dump::is_rdb(path, keys)? {
        rdb::Dump::read(path, keys)?.report(client, &name, None)
    } else if Backup::is_backup(path, keys)? {
        Backup::read(path, keys)?.report(client, &name, None)
    } else if znode_image::is_image(path, keys)? {
        znode_image::report(client, &znode_image::read(path, keys)?, &name, None)
    } else {
        summary::report(client, &name, &Snapshot::read(path, &name, keys)?.summary, None)
    }
}

/// Imports everything, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the cluster is not empty, or it refuses something.
pub async fn run(client: &Client, source: &str, args: &ImportOptions) -> Outcome {
    let keys = args.keys.as_ref();
    if cluster::is_backup(Path::new(source)) && !args.follow {
        return cluster::restore(client, Path::new(source), keys).await;
    }
    if znode_image::is_image(Path::new(source), keys)? && !args.follow {
        return znode_image::restore(client, Path::new(source), keys).await;
    }
    if Backup::is_backup(Path::new(source), keys)? && !args.follow {
        let backup = Backup::read(Path::new(source), keys)?;
        backup.restore(client).await?;
        return backup.report(client, "imported", None);
    }
    let is_zookeeper = args.log_dir.is_some() || zookeeper::is_source(Path::new(source));
    let is_redis = rdb::is_source(source, keys)?;
    if args.follow && (is_zookeeper || is_redis) {
        return Err(Failure::new("--follow works only with etcd").next("stop the writers, and omit --follow"));
    }
    if is_zookeeper {
        return zookeeper::import(client, Path::new(source), args.log_dir.as_deref()).await;
    }
    if is_redis {
        return rdb::import(client, source, keys).await;
    }
    check_etcd_source(source)?;
    let mut target = Target::empty(client).await?;
    let Imported { is_verified, has_auth } =
        import(source, args, keys, &mut target).await.inspect_err(|_| {
            if target.revision() > EMPTY_REVISION {
                eprintln!("warning: the cluster holds an incomplete import; start again with an empty one");
            }
        })?;
    summary::report(client, "imported", &Summary { is_verified, ..target.written() }, None)?;
    match has_auth && target.takes_users() && !client.json {
        true => output::line("authentication is on, as in the source: use --user NAME:PASSWORD from now on"),
        false => Ok(ExitCode::SUCCESS),
    }
}

/// Whatever no other importer recognises is taken for etcd's. A mistyped path is reported as such, before the keyspace
/// `default` is examined, which it may not be meant for.
fn check_etcd_source(source: &str) -> Result<(), Failure> {
    let path = Path::new(source);
    if path.is_dir() {
        let what =
            format!("the directory {source} is neither from `snapshot save --all` nor ZooKeeper's dataDir");
        return Err(
            Failure::new(what).next("of a stopped etcd's data directory, import the file member/snap/db")
        );
    }
    if !path.exists() && authority(source).is_err() {
        let what = format!("{source} does not exist, and is neither HOST:PORT of an etcd nor a redis:// URL");
        return Err(Failure::new(what).next("althing import --help"));
    }
    Ok(())
}

struct Imported {
    is_verified: bool,
    has_auth: bool,
}

async fn import(
    source: &str,
    args: &ImportOptions,
    keys: Option<&Keyring>,
    target: &mut Target,
) -> Result<Imported, Failure> {
    let file = Path::new(source);
    let snapshot = match (file.exists(), args.follow) {
        (true, true) => {
            return Err(Failure::new("--follow needs a running cluster, not a file").next("omit --follow"));
        }
        (true, false) => Snapshot::read(file, source, keys)?,
        (false, true) => {
            let auth = follow::follow(Source::connect(source, keys).await?, target).await?;
            return Ok(Imported { is_verified: true, has_auth: auth.is_enabled });
        }
        (false, false) => {
            let mut source = Source::connect(source, keys).await?;
            // A linearizable read makes the member catch up first. One that has lost its quorum is still worth importing.
            if source.try_revision().await?.is_none() {
                eprintln!("warning: the source has no quorum; its snapshot may lack the latest writes");
            }
            source.snapshot().await?
        }
    };
    copy::copy(&snapshot, target).await?;
    target.finish(&snapshot.leases, &snapshot.auth).await?;
    Ok(Imported { is_verified: snapshot.summary.is_verified, has_auth: snapshot.auth.is_enabled })
}
