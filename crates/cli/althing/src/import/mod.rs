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
mod cluster;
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

use clap::{Args, Subcommand};
use encryption::Keyring;

use crate::client::groups::GroupStatus;
use crate::client::metrics_page::Page;
use crate::client::placement::Placement;
use crate::client::{Client, authority};
use crate::eventual::{self, backup::Backup};
use crate::failure::{Failure, Outcome};
use crate::key_file::KeyFileArg;
use crate::serve::DIRECTORIES_METRIC;
use crate::{output, rdb, znode_image};
use snapshot::{EMPTY_REVISION, Snapshot, Summary};
use source::Source;
use summary::report;
use target::Target;

/// `althing import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// A snapshot file, a directory from `snapshot save --all`, a copy of etcd's member/snap/db, or HOST:PORT of a running cluster;
    /// for a Redis keyspace, an RDB file or redis://[[USER]:PASSWORD@]HOST[:PORT]; for a ZooKeeper keyspace, ZooKeeper's dataDir
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Keep copying the source's changes; on Ctrl-C, drain to its latest revision and finish
    #[arg(long)]
    follow: bool,
    /// ZooKeeper's dataLogDir, if its transaction logs are not in SOURCE
    #[arg(long, value_name = "DIR", conflicts_with = "follow")]
    log_dir: Option<PathBuf>,
    #[command(flatten)]
    key_file: KeyFileArg,
}

/// `althing snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a snapshot of a member's data to a file, as `etcdctl snapshot save` does; of a Redis keyspace, an RDB file; of a
    /// ZooKeeper keyspace, its nodes and sessions; of an eventual keyspace, the keys of all members
    Save {
        /// The file to write; with --all, a new directory
        file: PathBuf,
        /// Save every keyspace, and how it was created
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        key_file: KeyFileArg,
    },
    /// Verify a snapshot file, and show what it holds
    Status {
        /// The snapshot file, or a directory from `save --all`
        file: PathBuf,
        #[command(flatten)]
        key_file: KeyFileArg,
    },
    /// Restore a snapshot into an empty cluster; the same as `althing import`
    Restore(ImportArgs),
}

/// Does what is asked of a snapshot.
///
/// # Errors
/// The cluster's refusal, no answer, or a file that cannot be written or is not sound.
pub async fn run_snapshot(client: &Client, command: &SnapshotCommand) -> Outcome {
    match command {
        SnapshotCommand::Save { file, all, key_file } => {
            let keys = key_file.keys()?;
            let saved = match all {
                true => cluster::save(client, file, keys.as_ref()).await?,
                false => save(client, file, keys.as_ref()).await?,
            };
            if keys.is_none()
                && Page::fetch(client).await.is_some_and(|page| page.value(DIRECTORIES_METRIC).is_some())
            {
                output::warning(
                    "the member encrypts its data, but this backup is not encrypted: add --encryption-key-file",
                );
            }
            Ok(saved)
        }
        SnapshotCommand::Status { file, key_file } => status(client, file, key_file.keys()?.as_ref()),
        SnapshotCommand::Restore(args) => run(client, args).await,
    }
}

async fn save(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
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
    report(client, &path.display().to_string(), &snapshot.summary, None)
}

/// Needs no quorum.
async fn has_other_keyspaces(client: &Client) -> bool {
    let page = Page::fetch(client).await.unwrap_or_default();
    !GroupStatus::all(&page).is_empty()
        || page.value("althing_eventual_members").is_some()
        || Placement::known(client).await.is_some_and(|placement| !placement.shards.is_empty())
}

fn status(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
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
        report(client, &name, &Snapshot::read(path, &name, keys)?.summary, None)
    }
}

/// Imports everything, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the cluster is not empty, or it refuses something.
pub async fn run(client: &Client, args: &ImportArgs) -> Outcome {
    let keys = args.key_file.keys()?;
    let keys = keys.as_ref();
    if cluster::is_backup(Path::new(&args.source)) && !args.follow {
        return cluster::restore(client, Path::new(&args.source), keys).await;
    }
    if znode_image::is_image(Path::new(&args.source), keys)? && !args.follow {
        return znode_image::restore(client, Path::new(&args.source), keys).await;
    }
    if Backup::is_backup(Path::new(&args.source), keys)? && !args.follow {
        let backup = Backup::read(Path::new(&args.source), keys)?;
        backup.restore(client).await?;
        return backup.report(client, "imported", None);
    }
    let is_zookeeper = args.log_dir.is_some() || zookeeper::is_source(Path::new(&args.source));
    let is_redis = rdb::is_source(&args.source, keys)?;
    if args.follow && (is_zookeeper || is_redis) {
        return Err(Failure::new("--follow works only with etcd").next("stop the writers, and omit --follow"));
    }
    if is_zookeeper {
        return zookeeper::import(client, Path::new(&args.source), args.log_dir.as_deref()).await;
    }
    if is_redis {
        return rdb::import(client, &args.source, keys).await;
    }
    check_etcd_source(&args.source)?;
    let mut target = Target::empty(client).await?;
    let Imported { is_verified, has_auth } = import(args, keys, &mut target).await.inspect_err(|_| {
        if target.revision() > EMPTY_REVISION {
            eprintln!("warning: the cluster holds an incomplete import; start again with an empty one");
        }
    })?;
    report(client, "imported", &Summary { is_verified, ..target.written() }, None)?;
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

async fn import(args: &ImportArgs, keys: Option<&Keyring>, target: &mut Target) -> Result<Imported, Failure> {
    let file = Path::new(&args.source);
    let snapshot = match (file.exists(), args.follow) {
        (true, true) => {
            return Err(Failure::new("--follow needs a running cluster, not a file").next("omit --follow"));
        }
        (true, false) => Snapshot::read(file, &args.source, keys)?,
        (false, true) => {
            let auth = follow::follow(Source::connect(&args.source, keys).await?, target).await?;
            return Ok(Imported { is_verified: true, has_auth: auth.is_enabled });
        }
        (false, false) => {
            let mut source = Source::connect(&args.source, keys).await?;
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
