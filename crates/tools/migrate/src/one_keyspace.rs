//! Restores one keyspace of a backup into a cluster that is in use.
//!
//! **Invariant:** nothing is replaced before the keyspace's present state is in a verified file.

use std::path::PathBuf;

use api_types::backup::manifest::{Entry, RESTORE_KEYSPACE_PATH, Replacement};
use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, KeyspaceList, PATH};
use client::Client;
use futures_util::future::LocalBoxFuture;
use http::Method;
use keyspaces::{DEFAULT, SYSTEM};
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::Value;

use crate::ImportOptions;
use crate::bump::Bump;
use crate::directory::{self, Chosen};
use crate::format::{self, Restore, Verified};
use crate::restore;

/// Where a keyspace is restored to.
pub enum Place {
    /// Under its own name, which is free or belongs to an empty keyspace.
    Own,
    /// Into a new keyspace of this name, in which nothing expires.
    Copy(String),
    /// Over what it holds now. That is first saved to this path, with the file's name appended.
    Over(PathBuf),
}

/// Restores the keyspace `name`.
///
/// # Errors
/// The backup lacks it or is damaged, the place is taken, or the cluster refuses something; or what was restored is partial.
pub fn restore_keyspace<'a>(
    client: &'a Client,
    chosen: &'a Chosen<'_>,
    (name, place): (&'a str, &'a Place),
    options: &'a ImportOptions,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let cluster = client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT);
        let existing = cluster.api_get::<KeyspaceList>(PATH).await?.keyspaces;
        let find = |name: &str| existing.iter().find(|keyspace| keyspace.name == name);
        let ((mut entry, mut file), bump) =
            (read(chosen, name, find(name), options)?, chosen.bumps(options).of(name));
        match (place, find(name)) {
            (Place::Copy(other), _) if find(other).is_some() || other == SYSTEM => {
                return Err(
                    Failure::new(format_args!("the name {other:?} is taken")).next("give --as a new name")
                );
            }
            (Place::Copy(other), _) => {
                entry.name.clone_from(other);
                file.keep_forever();
                create_and_fill(&cluster, &entry, &file, Bump::given(options.bump_revision)).await?;
            }
            (Place::Own, Some(_)) => {
                let advice = "--as OTHER restores a copy beside it, and --replace over it";
                file.check_target(&cluster.in_keyspace(name))
                    .await
                    .map_err(|failure| Failure::new(failure.what()).next(advice))?;
                fill(&cluster, &entry, &file, bump).await?;
            }
            (Place::Over(prefix), Some(found)) => {
                if found.model != entry.model {
                    return Err(Failure::new(format_args!(
                        "{name} has the model {} now, and had {}",
                        found.model, entry.model
                    ))
                    .next("restore it under another name, with --as"));
                }
                let mut saved = prefix.clone();
                saved.as_mut_os_string().push(destination::file_name(&entry)?);
                crate::save(&client.in_keyspace(name), &saved, options.keys.as_ref())
                    .await
                    .map_err(unsaved)?;
                replace(&cluster, &entry, found, &mut file, options).await.inspect_err(|_| {
                    output::warning(format_args!(
                        "the restore is not finished: run it again. {} has the earlier state",
                        saved.display()
                    ));
                })?;
            }
            (_, None) => create_and_fill(&cluster, &entry, &file, bump).await?,
        }
        file.report(client, &format!("restored {}", entry.name), Some(&entry.name))?;
        directory::conclude(client, "the keyspace was restored, but is partial", &entry.named_gaps())
    })
}

/// A partial file ends with the exit code of a partial restore, and here nothing was restored.
fn unsaved(failure: Failure) -> Failure {
    Failure::new(format_args!(
        "nothing was replaced, because the present state cannot be saved whole: {}",
        failure.what()
    ))
    .next(failure.advice().unwrap_or("restore it under another name, with --as"))
}

/// A file by itself does not say how its keyspace was created, so that is taken from the `present` one.
fn read(
    chosen: &Chosen<'_>,
    name: &str,
    present: Option<&KeyspaceInfo>,
    options: &ImportOptions,
) -> Result<(Entry, Verified), Failure> {
    let (path, keys) = (chosen.directory, options.keys.as_ref());
    if !path.is_file() {
        let found = directory::read(path, keys, Some(name))?.1.pop();
        return found.ok_or_else(|| Failure::new(format_args!("{} has no keyspace {name:?}", chosen.origin)));
    }
    let file = format::of_file(path, keys)?.read(path, keys)?;
    let Some(KeyspaceInfo { consensus, groups, replicas, leader_zone, options, .. }) =
        present.filter(|it| it.model == file.model())
    else {
        return Err(Failure::new(format_args!(
            "there is no keyspace {name:?} with the model {}",
            file.model()
        )));
    };
    let entry = Entry {
        name: name.to_owned(),
        model: file.model().to_owned(),
        consensus: consensus.clone(),
        shards: groups.len() as u32,
        replicas: *replicas,
        leader_zone: leader_zone.clone(),
        options: options.clone(),
        ..Entry::default()
    };
    Ok((entry, file))
}

/// The keyspace itself says how far it has come, so nothing is estimated: only `--bump-revision` is added.
async fn replace(
    cluster: &Client,
    entry: &Entry,
    found: &KeyspaceInfo,
    file: &mut Verified,
    options: &ImportOptions,
) -> Result<(), Failure> {
    let (name, client) = (&entry.name, cluster.in_keyspace(&entry.name));
    let bump = options.bump_revision;
    if let Some(overwrite) = file.in_place() {
        if bump > 0 {
            output::warning("--bump-revision has no effect here: the keyspace's own revisions go on");
        }
        if name != SYSTEM {
            return overwrite.replace(&client, options.recreates_leased_keys).await;
        }
        restore::hide_system(cluster).await?;
        overwrite.replace(&client, options.recreates_leased_keys).await?;
        return restore::release_system(cluster).await;
    }
    // The data goes back in time. Where it is placed does not.
    let entry = Entry { replicas: found.replicas, leader_zone: found.leader_zone.clone(), ..entry.clone() };
    // Neither an eventual keyspace nor a memory-only one can take another name.
    if found.groups.is_empty() || keyspaces::is_memory_only(&entry.options) {
        delete(cluster, name).await?;
        return create_and_fill(cluster, &entry, file, Bump::given(bump)).await;
    }
    let staged = Entry {
        name: format!("restoring-{:08x}", rand::random::<u32>()),
        shards: found.groups.len() as u32,
        ..entry
    };
    let bump = Bump::given(bump.saturating_add(file.succeed(&client).await?));
    create_and_fill(cluster, &staged, file, bump).await?;
    let (path, replacement) =
        (format!("{RESTORE_KEYSPACE_PATH}{name}"), Replacement { with: staged.name.clone() });
    let exchanged = cluster.api_send::<Value>(Method::PUT, &path, &replacement).await;
    if exchanged.is_err() {
        delete(cluster, &staged.name).await.ok(); // the first error says more
    }
    Ok(exchanged.map(drop)?)
}

/// A keyspace that this has created and cannot fill is deleted again.
async fn create_and_fill(
    cluster: &Client,
    entry: &Entry,
    file: &Verified,
    bump: Bump,
) -> Result<(), Failure> {
    restore::check_placement(cluster, &[entry]).await?;
    let is_new = restore::create(cluster, entry, file).await?;
    let filled = fill(cluster, entry, file, bump).await;
    if filled.is_err() && is_new && delete(cluster, &entry.name).await.is_err() {
        output::warning(format_args!("the keyspace {} holds only a part of its data", entry.name));
    }
    filled
}

async fn fill(cluster: &Client, entry: &Entry, file: &Verified, bump: Bump) -> Result<(), Failure> {
    let (client, how) = (cluster.in_keyspace(&entry.name), Restore { resumes: false, bump });
    file.restore(&client, how).await?;
    file.finish(&client, how).await?;
    if entry.name == SYSTEM { restore::release_system(cluster).await } else { Ok(()) }
}

async fn delete(cluster: &Client, name: &str) -> Result<(), Failure> {
    Ok(cluster.api_send::<Value>(Method::DELETE, &format!("{PATH}/{name}"), &()).await.map(drop)?)
}
