//! Saves one keyspace or all.

use std::path::Path;
use std::time::Duration;

use client::{Cause, Client};
use destination::Source;
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use keyspaces::DEFAULT;
use report::failure::{Failure, Outcome};
use report::output;

use crate::directory;
use crate::format::Formats;
use crate::source::{self, Cluster};

/// For a question whose answer only adds a warning.
const HINT_TIMEOUT: Duration = Duration::from_secs(3);

/// Saves every keyspace of a running cluster to a new directory.
///
/// # Errors
/// As for [`directory::save`], or the cluster refuses or does not answer.
pub fn save_all<'a>(
    formats: Formats,
    client: &'a Client,
    directory: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        directory::check_new(client, directory)?;
        directory::save(
            formats,
            client,
            &Cluster::open(client).await?.at_one_moment().await?,
            directory,
            keys,
        )
        .await
    })
}

/// Saves the client's keyspace from `from`. A partial file does not replace an older one, and gets the suffix `.partial` instead.
///
/// # Errors
/// The keyspace cannot be read, the file cannot be written, or the file that was written is partial.
pub fn save_from<'a>(
    formats: Formats,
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
        source::save(formats, client, &entry, export, &path, keys).await?.report(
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
    formats: Formats,
    client: &'a Client,
    path: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move { save_keyspace(formats, client, path, keys, Purpose::Backup).await })
}

/// Saves the client's keyspace for the system that its `model` is named after, which reads neither encrypted files nor other keyspaces.
///
/// # Errors
/// As for [`save`], or the keyspace has another model.
pub fn export<'a>(
    formats: Formats,
    client: &'a Client,
    path: &'a Path,
    model: &'a str,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        if formats.of_keyspace(client).await?.model() != Some(model) {
            let name = client.keyspace().unwrap_or(DEFAULT);
            return Err(Failure::new(format_args!("keyspace {name} does not have the model {model}"))
                .next("name another with --keyspace; `althing keyspace list` shows their models"));
        }
        save_keyspace(formats, client, path, None, Purpose::Export).await
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Backup,
    Export,
}

async fn save_keyspace(
    formats: Formats,
    client: &Client,
    path: &Path,
    keys: Option<&Keyring>,
    purpose: Purpose,
) -> Outcome {
    if let Some(cluster) = exporting_cluster(client).await? {
        return save_from(formats, client, &cluster, path, keys).await;
    }
    let file = formats.of_keyspace(client).await?.save(client, path, keys).await?;
    if client.keyspace().is_none() {
        warn_of_omissions(client, purpose).await;
    }
    file.report(client, &path.display().to_string(), None)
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
async fn warn_of_omissions(client: &Client, purpose: Purpose) {
    let cluster = match tokio::time::timeout(HINT_TIMEOUT, Cluster::open(client)).await {
        Ok(Ok(cluster)) => cluster,
        // etcd lists no keyspaces.
        Ok(Err(_)) => return,
        Err(_) => {
            return output::warning("the member has not said whether it has a quorum, or other keyspaces");
        }
    };
    let manifest = cluster.manifest();
    if !manifest.gaps().is_empty() {
        output::warning("this file may lack writes: the member has no quorum, or a restore is unfinished");
    }
    if purpose == Purpose::Backup && manifest.keyspaces.len() > 1 {
        output::warning("this file holds one keyspace, and the cluster has several: --all saves them all");
    }
}
