//! One keyspace's file in a backup, in the format of its model.

use std::path::Path;

use encryption::Keyring;
use keyspaces::{ETCD, EVENTUAL};
use redis_store::MODEL as REDIS;
use znode_store::MODEL as ZOOKEEPER;
use znodes::Image;

use super::snapshot::{Auth, Snapshot};
use super::target::Target;
use super::{copy, download, summary};
use crate::eventual::Backup;
use crate::rdb::{self, Dump};
use crate::znode_image;
use client::Client;
use client::eventual;
use report::failure::{Failure, Outcome};

/// A file that has been verified.
pub(super) enum BackupFile {
    /// An etcd snapshot.
    Etcd(Snapshot),
    /// An RDB file.
    Redis(Dump),
    /// The nodes and sessions of a ZooKeeper keyspace.
    Zookeeper(Image),
    /// The keys and versions of an eventual keyspace.
    Eventual(Backup),
}

impl BackupFile {
    /// The extension of a model's files.
    pub(super) fn extension(model: &str) -> Result<&'static str, Failure> {
        match model {
            ETCD => Ok("db"),
            REDIS => Ok("rdb"),
            ZOOKEEPER => Ok("znodes"),
            EVENTUAL => Ok("eventual"),
            other => Err(unknown(other)),
        }
    }

    /// Saves the client's keyspace, with everything that was acknowledged before this call.
    pub(super) async fn save(
        client: &Client,
        model: &str,
        path: &Path,
        keys: Option<&Keyring>,
    ) -> Result<BackupFile, Failure> {
        match model {
            ETCD => {
                let channel = client.live_channel().await?;
                download::catch_up(channel.clone()).await?;
                download::save(channel, path, keys).await.map(BackupFile::Etcd)
            }
            EVENTUAL => Backup::save(&eventual::Target::open(client).await?, path, keys)
                .await
                .map(BackupFile::Eventual),
            REDIS => rdb::save(&rdb::Target::open(client).await?, path, keys).await.map(BackupFile::Redis),
            ZOOKEEPER => znode_image::save(&znode_image::Target::open(client).await?, path, keys)
                .await
                .map(BackupFile::Zookeeper),
            other => Err(unknown(other)),
        }
    }

    /// Reads and verifies a file.
    pub(super) fn read(model: &str, path: &Path, keys: Option<&Keyring>) -> Result<BackupFile, Failure> {
        let name = path.display().to_string();
        match model {
            ETCD => match Snapshot::read(path, &name, keys)? {
                snapshot if snapshot.summary.is_verified => Ok(BackupFile::Etcd(snapshot)),
                _ => Err(Failure::new(format_args!("{name} has no digest: it is truncated"))),
            },
            REDIS => match Dump::read(path, keys)? {
                dump if dump.is_verified() => Ok(BackupFile::Redis(dump)),
                _ => Err(Failure::new(format_args!("{name} has no checksum: it is damaged"))),
            },
            EVENTUAL => Backup::read(path, keys).map(BackupFile::Eventual),
            ZOOKEEPER => znode_image::read(path, keys).map(BackupFile::Zookeeper),
            other => Err(unknown(other)),
        }
    }

    /// Says what it holds.
    pub(super) fn report(&self, client: &Client, keyspace: &str) -> Outcome {
        match self {
            BackupFile::Etcd(snapshot) => {
                summary::report(client, keyspace, &snapshot.summary, Some(keyspace))
            }
            BackupFile::Redis(dump) => dump.report(client, keyspace, Some(keyspace)),
            BackupFile::Eventual(backup) => backup.report(client, keyspace, Some(keyspace)),
            BackupFile::Zookeeper(image) => znode_image::report(client, image, keyspace, Some(keyspace)),
        }
    }

    /// Refuses the client's keyspace unless it is empty.
    pub(super) async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        match self {
            BackupFile::Etcd(_) => Target::empty(client).await.map(drop),
            BackupFile::Redis(_) => rdb::Target::empty(client).await.map(drop),
            BackupFile::Eventual(_) => Backup::empty_target(client).await.map(drop),
            BackupFile::Zookeeper(_) => znode_image::Target::empty(client).await.map(drop),
        }
    }

    /// Writes all but users and roles into the client's keyspace.
    pub(super) async fn restore_data(&self, client: &Client) -> Result<(), Failure> {
        match self {
            BackupFile::Etcd(snapshot) => {
                let mut target = Target::empty(client).await?;
                copy::copy(snapshot, &mut target).await?;
                target.finish(&snapshot.leases, &Auth::default()).await
            }
            BackupFile::Redis(dump) => rdb::upload(&rdb::Target::empty(client).await?, dump).await,
            BackupFile::Eventual(backup) => backup.restore(client).await,
            BackupFile::Zookeeper(image) => {
                znode_image::upload(&znode_image::Target::empty(client).await?, image).await
            }
        }
    }

    /// The users and roles that it holds.
    pub(super) fn auth(&self) -> Option<&Auth> {
        match self {
            BackupFile::Etcd(snapshot) => Some(&snapshot.auth),
            BackupFile::Redis(_) | BackupFile::Zookeeper(_) | BackupFile::Eventual(_) => None,
        }
    }
}

fn unknown(model: &str) -> Failure {
    Failure::new(format_args!("this program cannot back up or restore the model {model:?}"))
}
