//! A restore's requests about keyspaces.

use std::collections::BTreeMap;

use api_types::backup::manifest::{Entry, Manifest, RESTORE_KEYSPACE_PATH};
use api_types::fork::{RESTORED_PATH, Restored, SOURCE_PARAMETER};
use api_types::keyspace::{CHANGE_TIMEOUT, CreateRequest, KeyspaceInfo, KeyspaceList, PATH, UpdateRequest};
use api_types::placement::{DrainState, Role};
use backup_files::format::{InPlace, Verified};
use client::Client;
use futures_util::future::LocalBoxFuture;
use http::Method;
use keyspaces::{DEFAULT, EVENTUAL, RESTORING_OPTION, SYSTEM};
use recovery_core::restore::Unplaceable;
use report::failure::Failure;
use report::output;
use serde_json::Value;

use crate::Options;

/// The option by which a Redis keyspace demands a login on its ports.
pub(crate) const AUTH_OPTION: &str = "auth";

/// A backup may give it the value `quorum`. A reshard always waits for all replicas.
const RETIRED_OPTION: &str = "reshard-waits-for";

/// A member that has just started creates the keyspaces of its listeners, and may do so first. Returns whether this call has.
pub(crate) async fn create(client: &Client, entry: &Entry, file: &Verified) -> Result<bool, Failure> {
    let Err(refusal) = client.api_send::<Value>(Method::POST, PATH, &create_request(entry)).await else {
        return Ok(true);
    };
    let existing = client.api_get::<KeyspaceList>(PATH).await?.keyspaces;
    match existing.iter().find(|keyspace| keyspace.name == entry.name) {
        Some(found) => check_target(client, entry, file, found).await.map(|()| false),
        None => Err(refusal.into()),
    }
}

/// A ZooKeeper keyspace that `--listen` has created lacks the backup's timeouts and logins. Its own options and quota stay.
pub(crate) async fn add_options(client: &Client, entry: &Entry) -> Result<(), Failure> {
    let path = format!("{PATH}/{}", entry.name);
    let found: KeyspaceInfo = client.api_get(&path).await?;
    let options = options_of(entry);
    let lacking = options
        .iter()
        .filter(|(name, _)| *name != keyspaces::QUOTA_OPTION && !found.options.contains_key(*name));
    let request = UpdateRequest {
        options: lacking.map(|(name, value)| (name.clone(), Some(value.clone()))).collect(),
        ..UpdateRequest::default()
    };
    if !request.options.is_empty() {
        client.api_send::<Value>(Method::PATCH, &path, &request).await?;
    }
    Ok(())
}

/// A keyspace that existed before the restore must demand a login if the backup's did, before it gets the data.
pub(crate) async fn add_auth_option(client: &Client, entry: &Entry) -> Result<(), Failure> {
    let Some(value) = entry.options.get(AUTH_OPTION) else { return Ok(()) };
    add_options(client, &Entry { options: [(AUTH_OPTION.to_owned(), value.clone())].into(), ..entry.clone() })
        .await
}

/// Keeps the services away from `system`, so that they do not act on half of its records.
pub(crate) async fn hide_system(client: &Client) -> Result<(), Failure> {
    let (client, path) = (
        client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT),
        format!("{RESTORE_KEYSPACE_PATH}{SYSTEM}"),
    );
    Ok(client.api_send::<Value>(Method::POST, &path, &()).await.map(drop)?)
}

/// Records the fork at which the cluster goes on from the backup of `manifest`. If `has_system`, the services may use that keyspace again.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub fn record_fork<'a>(
    client: &'a Client,
    manifest: &'a Manifest,
    has_system: bool,
    options: &'a Options,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let client = client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT);
        let restored = Restored {
            history: manifest.history.clone(),
            moment_ms: manifest.moment_ms,
            has_system,
            is_drill: options.is_drill,
            is_resumed: options.resumes_open_work,
        };
        // A manifest is not trusted to hold only what a URL may.
        let source = manifest.cluster_id.as_deref().and_then(|id| u64::from_str_radix(id, 16).ok());
        let query = source.map(|id| format!("?{SOURCE_PARAMETER}={id:x}")).unwrap_or_default();
        client.api_send::<Value>(Method::POST, &format!("{RESTORED_PATH}{query}"), &restored).await?;
        if has_system && !options.resumes_open_work {
            output::warning("work that was open may be in doubt, and wait to be resumed: althing fork list");
        }
        Ok(())
    })
}

/// Refuses the keyspace that was `found` unless it has the backup's model, and no data.
pub(crate) async fn check_target(
    client: &Client,
    entry: &Entry,
    file: &Verified,
    found: &KeyspaceInfo,
) -> Result<(), Failure> {
    if entry.name == SYSTEM {
        let used = Failure::new("clients have used the services of this cluster already")
            .next("restore into a new cluster, or one keyspace at a time with --keyspace NAME --replace");
        return if in_place(file)?.is_unused(&client.in_keyspace(SYSTEM)).await? {
            Ok(())
        } else {
            Err(used)
        };
    }
    if found.model != entry.model {
        return Err(Failure::new(format_args!(
            "it has the model {}, and the backup {}",
            found.model, entry.model
        )));
    }
    file.check_target(&client.in_keyspace(&entry.name)).await
}

/// What the members lack to host a keyspace.
pub(crate) async fn unmet_placement(client: &Client, entry: &Entry) -> Result<Option<Unplaceable>, Failure> {
    if entry.replicas.is_none() && entry.leader_zone.is_none() {
        return Ok(None);
    }
    let mut hosts = client.placement(None).await?.members;
    hosts.retain(|load| load.role != Role::Learner && load.state == DrainState::Active);
    let zones: Vec<_> = hosts.into_iter().map(|load| load.zone).collect();
    Ok(recovery_core::restore::check_placement(entry.replicas, entry.leader_zone.as_deref(), &zones).err())
}

/// Refuses a keyspace that the members cannot host.
pub(crate) async fn check_placement(client: &Client, entry: &Entry) -> Result<(), Failure> {
    let Some(needs) = unmet_placement(client, entry).await? else { return Ok(()) };
    let Entry { name, model, .. } = entry;
    let advice =
        format!("to place it otherwise, create it first: althing keyspace create {name} --model {model} …");
    Err(Failure::new(format_args!("keyspace {name} {needs}; nothing was restored")).next(advice))
}

/// Fails unless the file can be written over a keyspace, as that of `system` must.
pub(crate) fn in_place(file: &Verified) -> Result<Box<dyn InPlace + '_>, Failure> {
    file.in_place()
        .ok_or_else(|| Failure::new(format_args!("a backup of the model {} does not fit here", file.model())))
}

/// The options of a keyspace in a backup, without one that members no longer accept. Its ports open only once it has its data.
fn options_of(entry: &Entry) -> BTreeMap<String, String> {
    let mut options = entry.options.clone();
    options.retain(|name, _| name != RETIRED_OPTION && !keyspaces::ports::is_port_option(name));
    options
}

/// `system` stays hidden from the services until it is whole.
pub(crate) fn create_request(entry: &Entry) -> CreateRequest {
    let mut options = options_of(entry);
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

pub(crate) async fn delete(client: &Client, name: &str) -> Result<(), Failure> {
    // The restore of one keyspace leaves users alone, also where it deletes the keyspace to create it again.
    let path = format!("{PATH}/{name}?keep_users=true");
    Ok(client.api_send::<Value>(Method::DELETE, &path, &()).await.map(drop)?)
}
