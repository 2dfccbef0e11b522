//! A snapshot file that stands for a whole cluster: its verification, and its restore.

use std::path::Path;

use api_types::backup::manifest::{Entry, Manifest};
use backup_files::directory::conclude;
use backup_files::format::{BackupFile, Verified};
use client::Client;
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use report::failure::Outcome;
use report::output;

use super::{read_file, summary};

/// Without a keyspace, the client means the whole cluster.
pub fn status(client: &Client, path: &Path, keys: Option<&Keyring>) -> Outcome {
    let (snapshot, provenance) = read_file(path, keys)?;
    snapshot.report(client, &path.display().to_string(), None)?;
    let gaps = if client.keyspace().is_none() { provenance.gaps() } else { Vec::new() };
    conclude(client, "the file is intact, but partial; `althing snapshot save` saves all keyspaces", &gaps)
}

/// Restores a snapshot of etcd's format into an empty cluster, as a backup that has only `default`.
///
/// # Errors
/// The file is damaged, the cluster is not empty or refuses something; or the file's cluster had other keyspaces too.
pub fn restore_snapshot<'a>(
    client: &'a Client,
    path: &'a Path,
    options: &'a restore::Options,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let (snapshot, provenance) = read_file(path, options.keys.as_ref())?;
        let (summary, has_auth) = (snapshot.summary, snapshot.auth.is_enabled);
        let entry = Entry {
            name: keyspaces::DEFAULT.to_owned(),
            model: keyspaces::ETCD.to_owned(),
            ..Entry::default()
        };
        let files: [(Entry, Verified); 1] = [(entry, Box::new(snapshot))];
        // With a manifest it records a fork. A cluster that comes from etcd has no history of ours to fork from.
        let manifest = (provenance.is_own || options.is_drill).then(Manifest::default);
        let (fingerprint, bumps) =
            (format!("{}-{}", summary.revision, summary.changes), restore::bumps_of_backup(path, options));
        restore::restore_files(client, (manifest.as_ref(), &files), &fingerprint, bumps, options).await?;
        summary::report(client, "imported", &summary, None)?;
        if has_auth && !client.json {
            output::line("authentication is on, as in the source: use --user NAME:PASSWORD from now on")?;
        }
        conclude(client, "the file was restored, but is partial", &provenance.gaps())
    })
}
