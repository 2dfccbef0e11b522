//! A backup of every keyspace: a directory with one file for each, and a manifest.
//!
//! Each file is consistent in itself. The files are not from one instant.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use encryption::Keyring;
use http::Method;
use keyspaces::{DEFAULT, EVENTUAL, RESTORING_OPTION, SYSTEM};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::file::parent;
use crate::format::{self, Verified};
use client::Client;
use client::keyspace::{CHANGE_TIMEOUT, CreateRequest, KeyspaceInfo, KeyspaceList, PATH};
use client::placement::{DrainState, Placement, Role};
use report::failure::{Failure, Outcome};
use report::output;

const MANIFEST: &str = "manifest.json";
const MANIFEST_BYTES_MAX: u64 = 1 << 20;
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Manifest {
    format: u32,
    keyspaces: Vec<Entry>,
}

/// What it takes to create a keyspace again. Its file is named after it.
#[derive(Serialize, Deserialize)]
struct Entry {
    name: String,
    model: String,
    consensus: String,
    shards: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replicas: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leader_zone: Option<String>,
    options: BTreeMap<String, String>,
}

impl Entry {
    fn path(&self, directory: &Path) -> Result<PathBuf, Failure> {
        // A manifest's name must not lead out of the directory.
        keyspaces::check_name(&self.name)
            .map_err(|rule| Failure::new(format_args!("keyspace {:?}: {rule}", self.name)))?;
        Ok(directory.join(&self.name).with_extension(format::of_model(&self.model).extension()))
    }
}

/// Whether `path` is a directory from [`save`].
pub(super) fn is_backup(path: &Path) -> bool {
    path.join(MANIFEST).exists()
}

/// Saves every keyspace. The directory gets its name only once all of it is verified and durable.
///
/// # Errors
/// The directory exists, a keyspace cannot be read, or a file not written.
pub async fn save(client: &Client, directory: &Path, keys: Option<&Keyring>) -> Outcome {
    let cannot = |error| Failure::new(format_args!("cannot write {}: {error}", directory.display()));
    if directory.exists() {
        return Err(
            Failure::new(format_args!("{} exists already", directory.display())).next("name a new directory")
        );
    }
    let parent = parent(directory);
    let partial = tempfile::tempdir_in(parent).map_err(cannot)?;
    let entry = |KeyspaceInfo { name, model, consensus, replicas, leader_zone, options, groups, .. }| Entry {
        name,
        model,
        consensus,
        shards: groups.len() as u32,
        replicas,
        leader_zone,
        options,
    };
    let ready = list(client).await?.into_iter().filter(|keyspace| keyspace.state == "ready");
    let manifest = Manifest { format: FORMAT, keyspaces: ready.map(entry).collect() };
    let mut files = Vec::new();
    for entry in &manifest.keyspaces {
        let (client, path) = (client.in_keyspace(&entry.name), entry.path(partial.path())?);
        let saved = format::of_model(&entry.model).save_latest(&client, &path, keys).await;
        files.push(saved.map_err(|failure| of_keyspace(entry, &failure))?);
    }
    let mut file = File::create(partial.path().join(MANIFEST)).map_err(cannot)?;
    writeln!(file, "{:#}", json!(manifest)).and_then(|()| file.sync_all()).map_err(cannot)?;
    sync(partial.path())
        .and_then(|()| fs::rename(partial.path(), directory))
        .and_then(|()| sync(parent))
        .map_err(cannot)?;
    report(client, &manifest.keyspaces.into_iter().zip(files).collect::<Vec<_>>())
}

/// Verifies every file of a backup.
///
/// # Errors
/// One is missing or damaged.
pub(super) fn status(client: &Client, directory: &Path, keys: Option<&Keyring>) -> Outcome {
    report(client, &read(directory, keys)?)
}

/// Restores every keyspace into an empty cluster. Nothing is written before all files are verified and all targets found empty.
///
/// # Errors
/// The backup is damaged, the cluster is not empty, or it refuses something.
pub(super) async fn restore(client: &Client, directory: &Path, keys: Option<&Keyring>) -> Outcome {
    let backup = read(directory, keys)?;
    let existing = list(client).await?;
    let find = |entry: &Entry| existing.iter().find(|keyspace| keyspace.name == entry.name);
    for (entry, file) in &backup {
        if let Some(found) = find(entry) {
            check_target(client, entry, file, found).await.map_err(|failure| of_keyspace(entry, &failure))?;
        }
    }
    let missing: Vec<_> =
        backup.iter().map(|(entry, _)| entry).filter(|entry| find(entry).is_none()).collect();
    check_placement(client, &missing).await?;
    write(client, &backup, &missing).await.inspect_err(|_| {
        output::warning("the cluster may hold an incomplete restore; start again with an empty one");
    })?;
    report(client, &backup)
}

async fn write(client: &Client, backup: &[(Entry, Verified)], missing: &[&Entry]) -> Result<(), Failure> {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    for entry in missing {
        let created = patient.api_send::<Value>(Method::POST, PATH, &create_request(entry)).await;
        created.map_err(|failure| of_keyspace(entry, &failure.into()))?;
    }
    for (entry, file) in backup {
        file.restore(&client.in_keyspace(&entry.name))
            .await
            .map_err(|failure| of_keyspace(entry, &failure))?;
    }
    if missing.iter().any(|entry| entry.name == SYSTEM) {
        patient.api_send::<Value>(Method::POST, &format!("{PATH}/{SYSTEM}/restored"), &()).await?;
    }
    // Last, because it may turn authentication on.
    match backup.iter().find(|(entry, _)| entry.name == DEFAULT) {
        Some((_, file)) => file.restore_users(client).await,
        None => Ok(()),
    }
}

async fn check_target(
    client: &Client,
    entry: &Entry,
    file: &Verified,
    found: &KeyspaceInfo,
) -> Result<(), Failure> {
    if entry.name == SYSTEM {
        return Err(Failure::new("it exists already, and the services would act on half of its records")
            .next(
                "restore into a new cluster whose members were started by althing serve without --listen",
            ));
    }
    if found.model != entry.model {
        return Err(Failure::new(format_args!(
            "it has the model {}, and the backup {}",
            found.model, entry.model
        )));
    }
    file.check_target(&client.in_keyspace(&entry.name)).await
}

/// Refuses keyspaces whose replicas or leader zone this cluster cannot provide, before any is created.
async fn check_placement(client: &Client, missing: &[&Entry]) -> Result<(), Failure> {
    for entry in missing.iter().filter(|entry| entry.replicas.is_some() || entry.leader_zone.is_some()) {
        let mut hosts = Placement::current(client, None).await?.members;
        hosts.retain(|load| load.role != Role::Learner && load.state == DrainState::Active);
        let need = match (entry.replicas, &entry.leader_zone) {
            (Some(replicas), _) if replicas as usize > hosts.len() => format!("{replicas} members"),
            (_, Some(zone)) if hosts.iter().all(|load| load.zone.as_ref() != Some(zone)) => {
                format!("a member in zone {zone}")
            }
            _ => continue,
        };
        let Entry { name, model, .. } = entry;
        return Err(Failure::new(format_args!("keyspace {name} needs {need}; nothing was restored")).next(
            format_args!(
                "to place it otherwise, create it first: althing keyspace create {name} --model {model} …"
            ),
        ));
    }
    Ok(())
}

/// `system` stays hidden from the services until it is whole.
fn create_request(entry: &Entry) -> CreateRequest {
    let mut options = entry.options.clone();
    if entry.name == SYSTEM {
        options.insert(RESTORING_OPTION.to_owned(), true.to_string());
    }
    let has_groups = entry.model != EVENTUAL;
    CreateRequest {
        name: entry.name.clone(),
        model: Some(entry.model.clone()),
        consensus: has_groups.then(|| entry.consensus.clone()),
        shards: has_groups.then_some(entry.shards),
        replicas: entry.replicas,
        leader_zone: entry.leader_zone.clone(),
        options,
    }
}

fn read(directory: &Path, keys: Option<&Keyring>) -> Result<Vec<(Entry, Verified)>, Failure> {
    let path = directory.join(MANIFEST);
    let refuse =
        |why: &dyn std::fmt::Display| Failure::new(format_args!("cannot read {}: {why}", path.display()));
    let text = report::input::read_text_file(&path, MANIFEST_BYTES_MAX).map_err(|error| refuse(&error))?;
    let manifest: Manifest = serde_json::from_str(&text).map_err(|error| refuse(&error))?;
    if manifest.format != FORMAT {
        return Err(refuse(&format_args!(
            "it has format {}, and this program reads {FORMAT}",
            manifest.format
        )));
    }
    let verified = |entry: Entry| {
        let path = entry.path(directory)?;
        let (file, name) = (format::of_model(&entry.model).read(&path, keys)?, path.display().to_string());
        file.require_checksum(&name)?;
        if file.model() != entry.model {
            let (found, listed) = (file.model(), &entry.model);
            return Err(Failure::new(format_args!(
                "{name} has the model {found}, and the manifest says {listed}"
            )));
        }
        Ok((entry, file))
    };
    manifest.keyspaces.into_iter().map(verified).collect()
}

fn report(client: &Client, backup: &[(Entry, Verified)]) -> Outcome {
    backup
        .iter()
        .try_for_each(|(entry, file)| file.report(client, &entry.name, Some(&entry.name)).map(drop))?;
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &Client) -> Result<Vec<KeyspaceInfo>, Failure> {
    if client.keyspace().is_some() {
        return Err(Failure::new("a backup directory holds all keyspaces").next("omit --keyspace"));
    }
    Ok(client.api_get::<KeyspaceList>(PATH).await?.keyspaces)
}

fn of_keyspace(entry: &Entry, failure: &Failure) -> Failure {
    let named = Failure::new(format_args!("keyspace {}: {}", entry.name, failure.what()));
    failure.advice().into_iter().fold(named, Failure::next)
}

fn sync(directory: &Path) -> std::io::Result<()> {
    File::open(directory)?.sync_all()
}
