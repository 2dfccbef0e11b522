//! Saves one keyspace or all.

use std::path::{Path, PathBuf};

use client::{Cause, Client};
use destination::{Source, file_name};
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use keyspaces::DEFAULT;
use report::failure::{Failure, Outcome};

use crate::file::{parent, replace, unwritable};
use crate::format::Formats;
use crate::source::{self, Cluster};
use crate::{bundle, directory};

/// Saves every keyspace of a running cluster to one file.
///
/// # Errors
/// As for [`save_bundle_from`], or the cluster refuses or does not answer.
pub fn save_bundle<'a>(
    formats: Formats,
    client: &'a Client,
    path: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        match Cluster::find(client).await {
            Ok(Some(cluster)) => {
                let cluster = cluster.at_one_moment().await?;
                save_bundle_from(formats, client, &cluster, path, keys).await?;
                cluster.report_saved().await;
                Ok(())
            }
            Err(failure) if !is_etcd(client).await => Err(failure),
            // etcd has one keyspace, and a port of `--listen` names one.
            Ok(None) | Err(_) => save(formats, client, path, keys).await,
        }
    })
}

/// Saves every keyspace of `from` that can be read to one file. A partial file does not replace an older one, and gets the suffix
/// `.partial` instead.
///
/// # Errors
/// No keyspace can be read, the file cannot be written, or the file that was written is partial.
pub fn save_bundle_from<'a>(
    formats: Formats,
    client: &'a Client,
    from: &'a dyn Source,
    path: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let scratch = destination::private_directory(parent(path))?;
        let (manifest, files) = directory::save_files(formats, client, from, scratch.path(), keys).await?;
        let names = files.iter().map(|(entry, _)| file_name(entry)).collect::<Result<Vec<_>, _>>()?;
        let (path, text) = (sparing_older(path, &manifest.gaps()), destination::sealed_text(&manifest, keys));
        replace(&path, async |file| {
            bundle::pack(scratch.path(), &names, &text, file.as_file_mut(), keys)
                .map_err(|error| unwritable(&path, &error))
        })
        .await?;
        directory::report(client, &manifest, &files, &format!("{} was saved, but is partial", path.display()))
    })
}

/// Whether the member that would give a backup encrypts its data. That needs no quorum.
///
/// # Errors
/// The cluster refuses or does not answer.
pub fn is_encrypted(client: &Client) -> LocalBoxFuture<'_, Result<bool, Failure>> {
    Box::pin(async move {
        let stated = match Cluster::find(client).await {
            Ok(cluster) => cluster.and_then(|cluster| cluster.manifest().is_encrypted),
            Err(failure) if !is_etcd(client).await => return Err(failure),
            Err(_) => return Ok(false),
        };
        if let Some(is_encrypted) = stated {
            return Ok(is_encrypted);
        }
        // Members of release 0.8.0 say it only in their status.
        let status = client.in_keyspace(DEFAULT).try_member_status().await?;
        Ok(status.is_some_and(|status| status.is_encrypted))
    })
}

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
        let cluster = Cluster::open(client).await?.at_one_moment().await?;
        directory::save(formats, client, &cluster, directory, keys).await?;
        cluster.report_saved().await;
        Ok(())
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
        let export = from.export(&entry).await?;
        entry.gaps.extend(export.iter().flat_map(|export| export.gaps.clone()));
        let path = sparing_older(path, &entry.gaps);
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
    Box::pin(async move {
        if let Some(cluster) = exporting_cluster(client).await? {
            return save_from(formats, client, &cluster, path, keys).await;
        }
        let file = formats.of_keyspace(client).await?.save(client, path, keys).await?;
        file.report(client, &path.display().to_string(), None)
    })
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
        save(formats, client, path, None).await
    })
}

/// etcd has no keyspaces and no keys for its data, and names no consensus protocol.
async fn is_etcd(client: &Client) -> bool {
    client.status().await.is_ok_and(|server| server.consensus.is_empty())
}

/// The name of a file with these `gaps`.
fn sparing_older(path: &Path, gaps: &[String]) -> PathBuf {
    let mut path = path.to_owned();
    if !gaps.is_empty() && path.exists() {
        path.as_mut_os_string().push(".partial");
    }
    path
}

/// `None` if the keyspace is saved by its model's own API. For `default` that is etcd's, as with `etcdctl`, unless a quorum is gone:
/// etcd's API would then give an old state without saying so, and its login may need the quorum.
async fn exporting_cluster(client: &Client) -> Result<Option<Cluster>, Failure> {
    if client.keyspace().is_some_and(|name| name != DEFAULT) {
        return Cluster::find(client).await;
    }
    match client.live_channel().await {
        Ok(_) => match Cluster::find(client).await {
            Ok(found) => Ok(found.filter(|cluster| cluster.has_seen_gaps)),
            // etcd, and a port or a proxy that serves only gRPC, list no keyspaces.
            Err(_) => Ok(None),
        },
        Err(error) if error.cause == Cause::Unavailable => {
            Cluster::find(client).await?.map(Some).ok_or_else(|| error.into())
        }
        Err(error) => Err(error.into()),
    }
}
