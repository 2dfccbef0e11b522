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
mod claims;
mod compare;
mod copy;
mod download;
mod fence;
mod follow;
mod lag;
mod overwrite;
mod prefix;
mod provenance;
mod snapshot;
mod source;
mod spool;
mod summary;
mod target;
mod users;
mod whole_cluster;

use std::collections::HashSet;
use std::path::Path;

use api_types::backup::manifest::Entry;
use backup_files::file::replace;
use backup_files::format::{Auth, BackupFile, Format, InPlace, Restore, Verified};
use backup_files::prefix::ByPrefix;
use client::{Channel, Client, authority};
use encryption::Keyring;
use etcd_proto::mvccpb::event::EventType;
use recovery_core::restore::{Bump, Bumps};
use report::failure::{Failure, Outcome};
use report::output;
use tonic::async_trait;

use crate::ImportOptions;
use overwrite::Overwrite;
use provenance::Provenance;
use snapshot::{EMPTY_REVISION, Snapshot, Summary};
use source::Source;
use target::Target;
use users::UserImport;
pub use whole_cluster::{restore_snapshot, status};

/// etcd's own file format. The client drives both directions, by etcd's API.
pub struct EtcdFormat;

#[async_trait(?Send)]
impl Format for EtcdFormat {
    fn model(&self) -> Option<&'static str> {
        Some(keyspaces::ETCD)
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
        Ok(Box::new(read_file(path, keys)?.0))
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
}

#[async_trait(?Send)]
impl BackupFile for Snapshot {
    fn model(&self) -> &str {
        keyspaces::ETCD
    }

    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        summary::report(client, what, &self.summary, keyspace)
    }

    fn report_data(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        summary::report_data(client, what, &self.summary, keyspace)
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        Target::empty(client).await.map(drop)
    }

    async fn restore(&self, client: &Client, how: Restore) -> Result<(), Failure> {
        let mut target = if how.resumes { Target::of(client).await? } else { Target::empty(client).await? };
        copy::resume(self, &mut target).await
    }

    async fn finish(&self, client: &Client, how: Restore) -> Result<(), Failure> {
        finish(self, &mut Target::of(client).await?, how.bump, &Auth::default()).await
    }

    fn require_checksum(&self, name: &str) -> Result<(), Failure> {
        match self.summary.is_verified {
            true => Ok(()),
            false => Err(Failure::new(format_args!("{name} has no digest: it is truncated"))),
        }
    }

    fn keep_forever(&mut self) {
        self.leases.iter_mut().for_each(|lease| lease.ttl = etcd_machine::LEASE_TTL_MAX_SECONDS);
    }

    fn in_place(&self) -> Option<Box<dyn InPlace + '_>> {
        Some(Box::new(Overwrite(self)))
    }

    fn by_prefix(&self) -> Option<&dyn ByPrefix> {
        Some(self)
    }

    fn auth(&self) -> Option<&Auth> {
        Some(&self.auth)
    }
}

fn read_file(path: &Path, keys: Option<&Keyring>) -> Result<(Snapshot, Provenance), Failure> {
    let name = path.display().to_string();
    let (snapshot, provenance) = (Snapshot::read(path, &name, keys)?, Provenance::of(path, keys)?);
    // Only etcd's member/snap/db lacks a digest. A backup of ours that is cut off behind `default` would look like one.
    if provenance.is_own {
        snapshot.require_checksum(&name)?;
    }
    Ok((snapshot, provenance))
}

async fn finish(snapshot: &Snapshot, target: &mut Target, bump: Bump, auth: &Auth) -> Result<(), Failure> {
    if bump.by > 0 {
        target.skip_to(bump.raise(snapshot.revision())).await?;
    }
    target.finish(&snapshot.leases, auth).await
}

async fn save(channel: Channel, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
    Ok(Box::new(replace(path, async |file| download::download(channel, file, keys).await).await?))
}

/// Imports a file or a running cluster, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the keyspace is not empty, or it refuses something.
pub async fn import(client: &Client, source: &str, options: &ImportOptions) -> Outcome {
    check_etcd_source(source)?;
    let is_file = Path::new(source).exists();
    if is_file && options.follow {
        return Err(Failure::new("--follow needs a running cluster, not a file").next("omit --follow"));
    }
    // A download may take long, so its target is checked first.
    let mut target = if is_file { Target::of(client).await? } else { Target::empty(client).await? };
    let (summary, has_auth) = match options.follow {
        true => {
            let users = UserImport::new(client, options, false);
            let followed = follow::follow(Source::connect(source, options).await?, &mut target, &users).await;
            let auth = followed.inspect_err(|_| warn_if_written(&target))?;
            (Summary { is_verified: true, ..target.written() }, auth.is_enabled)
        }
        false => {
            let (mut snapshot, is_own) = if is_file {
                let (snapshot, provenance) = read_file(Path::new(source), options.keys.as_ref())?;
                (snapshot, provenance.is_own)
            } else {
                (fetch(source, options).await?, false)
            };
            let has_auth = snapshot.auth.is_enabled;
            let users = UserImport::new(client, options, is_own);
            users.check(client, &snapshot.auth).await?;
            snapshot.auth = users.plan(client, &snapshot.auth).await?;
            snapshot.summary.roles = snapshot.auth.roles.len();
            snapshot.summary.users = snapshot.auth.users.len();
            let bumps = options.bumps(Path::new(source), is_own);
            (
                import_snapshot(client, snapshot, target.takes_users(), bumps, &options.of_restore()).await?,
                has_auth,
            )
        }
    };
    if client.keyspace() == Some(keyspaces::SYSTEM) {
        restore::record_fork(client, &Default::default(), true, &options.of_restore()).await?;
    }
    if !is_file && !options.follow {
        eprintln!("the source still takes writes, and they are not copied; --follow ends with a cut-over");
    }
    summary::report(client, "imported", &summary, None)?;
    match has_auth && target.takes_users() && !client.json {
        true => output::line("authentication is on, as in the source: use --user NAME:PASSWORD from now on"),
        false => Ok(()),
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

async fn fetch(source: &str, options: &ImportOptions) -> Result<Snapshot, Failure> {
    let mut source = Source::connect(source, options).await?;
    // A linearizable read makes the member catch up first. One that has lost its quorum is still worth importing.
    if source.try_revision().await?.is_none() {
        output::warning("the source has no quorum; its snapshot may lack the latest writes");
        return source.snapshot().await;
    }
    let snapshot = source.snapshot().await?;
    check_count(&source, &snapshot).await.map(|()| snapshot)
}

/// Fails unless the history that was read from the snapshot leads to as many keys as the source counts at that revision.
async fn check_count(source: &Source, snapshot: &Snapshot) -> Result<(), Failure> {
    let revision = snapshot.revision();
    let Some(expected) = source.count(revision).await? else {
        output::warning(format_args!(
            "the number of keys was not checked: the source has compacted revision {revision}"
        ));
        return Ok(());
    };
    let mut keys = HashSet::new();
    for next in snapshot.revisions()? {
        for event in next?.events {
            // A copy of the name does not keep the value's buffer alive.
            let key = event.kv.as_ref().map(|kv| kv.key.to_vec());
            if event.r#type() == EventType::Put {
                keys.insert(key)
            } else {
                keys.remove(&key)
            };
        }
    }
    match keys.len() as i64 {
        found if found == expected => Ok(()),
        found => Err(Failure::new(format_args!(
            "at revision {revision} the source has {expected} keys, but its snapshot has {found}; nothing was imported"
        ))
        .next("name another member as the source, and not a proxy")),
    }
}

async fn import_snapshot(
    client: &Client,
    snapshot: Snapshot,
    takes_users: bool,
    bumps: Bumps,
    options: &restore::Options,
) -> Result<Summary, Failure> {
    let summary = snapshot.summary;
    // A waiting cluster learns from the record of a whole restore when that has ended.
    if takes_users && (snapshot.auth.is_enabled || client.is_operator()) {
        let entry = Entry {
            name: keyspaces::DEFAULT.to_owned(),
            model: keyspaces::ETCD.to_owned(),
            ..Entry::default()
        };
        let fingerprint = format!("{}-{}", summary.revision, summary.changes);
        let files: [(Entry, Verified); 1] = [(entry, Box::new(snapshot))];
        restore::restore_files(client, (None, &files), &fingerprint, bumps, options).await?;
        return Ok(summary);
    }
    let mut target = Target::empty(client).await?;
    copy::copy(&snapshot, &mut target).await.inspect_err(|_| warn_if_written(&target))?;
    // The summary describes what was restored, so it leaves a rise with the clock out.
    let revision = target.revision() + options.bump_revision.unwrap_or(0);
    finish(&snapshot, &mut target, restore::bump_of(bumps), &snapshot.auth)
        .await
        .inspect_err(|_| warn_if_written(&target))?;
    Ok(Summary { is_verified: summary.is_verified, revision, ..target.written() })
}

fn warn_if_written(target: &Target) {
    if target.revision() > EMPTY_REVISION {
        output::warning("the cluster holds an incomplete import; start again with an empty one");
    }
}
