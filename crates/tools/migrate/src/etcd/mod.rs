//! etcd's snapshots: a keyspace's contents into a file, and from a file or a running cluster into an empty keyspace.
//!
//! ```text
//!   source.rs ──download.rs──▶ snapshot.rs ──copy.rs────┐
//!       └───────spool.rs─────────────────────follow.rs──┴──batch.rs──▶ target.rs
//! ```
//!
//! Files from either system are in etcd's format. Keys keep their revisions and versions, so that watchers and remembered
//! revisions stay valid. Nothing is written before the file has been read whole.

mod batch;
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

use std::path::Path;
use std::process::ExitCode;

use client::{Channel, Client, authority};
use encryption::Keyring;
use report::failure::{Failure, Outcome};
use report::output;
use tonic::async_trait;

use crate::file::replace;
use crate::format::{BackupFile, Format, Verified};
use snapshot::{Auth, EMPTY_REVISION, Snapshot, Summary};
use source::Source;
use target::Target;

/// etcd's own file format. The client drives both directions, by etcd's API.
pub struct EtcdFormat;

#[async_trait(?Send)]
impl Format for EtcdFormat {
    fn model(&self) -> Option<&'static str> {
        Some(keyspaces::ETCD)
    }

    fn extension(&self) -> &'static str {
        "db"
    }

    fn matches_file(&self, _: &Path, _: Option<&Keyring>) -> Result<bool, Failure> {
        Ok(true)
    }

    async fn matches_keyspace(&self, _: &Client) -> Result<bool, Failure> {
        Ok(true)
    }

    async fn save(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        save(client.live_channel().await?, path, keys).await
    }

    fn read(&self, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        Ok(Box::new(Snapshot::read(path, &path.display().to_string(), keys)?))
    }

    async fn save_latest(
        &self,
        client: &Client,
        path: &Path,
        keys: Option<&Keyring>,
    ) -> Result<Verified, Failure> {
        let channel = client.live_channel().await?;
        download::catch_up(channel.clone()).await?;
        save(channel, path, keys).await
    }

    async fn import(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
        import(client, &path.to_string_lossy(), false, keys).await
    }
}

#[async_trait(?Send)]
impl BackupFile for Snapshot {
    fn model(&self) -> &str {
        keyspaces::ETCD
    }

    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        summary::report(client, what, &self.summary, keyspace)
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        Target::empty(client).await.map(drop)
    }

    async fn restore(&self, client: &Client) -> Result<(), Failure> {
        let mut target = Target::empty(client).await?;
        copy::copy(self, &mut target).await?;
        target.finish(&self.leases, &Auth::default()).await
    }

    fn require_checksum(&self, name: &str) -> Result<(), Failure> {
        match self.summary.is_verified {
            true => Ok(()),
            false => Err(Failure::new(format_args!("{name} has no digest: it is truncated"))),
        }
    }

    async fn restore_users(&self, client: &Client) -> Result<(), Failure> {
        Target::of(client).finish(&[], &self.auth).await
    }
}

async fn save(channel: Channel, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
    Ok(Box::new(replace(path, async |file| download::download(channel, file, keys).await).await?))
}

/// Imports a file or a running cluster, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the keyspace is not empty, or it refuses something.
pub async fn import(client: &Client, source: &str, follows: bool, keys: Option<&Keyring>) -> Outcome {
    check_etcd_source(source)?;
    let mut target = Target::empty(client).await?;
    let Imported { is_verified, has_auth } =
        transfer(source, follows, keys, &mut target).await.inspect_err(|_| {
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

async fn transfer(
    source: &str,
    follows: bool,
    keys: Option<&Keyring>,
    target: &mut Target,
) -> Result<Imported, Failure> {
    let file = Path::new(source);
    let snapshot = match (file.exists(), follows) {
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
