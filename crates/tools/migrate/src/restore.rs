//! Restores verified files into a new cluster.
//!
//! ```text
//!   check ──▶ record the backup ──▶ require passwords ──▶ create keyspaces ──▶ data ──▶ leases ──▶ services ──▶ users
//! ```
//!
//! Every step after the check can be repeated, so the same command resumes a restore that has stopped.

use api_types::backup::manifest::{Entry, RESTORE_KEYSPACE_PATH};
use api_types::keyspace::{CHANGE_TIMEOUT, CreateRequest, KeyspaceInfo, KeyspaceList, PATH, UpdateRequest};
use api_types::placement::{DrainState, Role};
use client::Client;
use http::Method;
use keyspaces::{DEFAULT, EVENTUAL, RESTORING_OPTION, SYSTEM};
use report::failure::Failure;
use report::output;
use serde_json::Value;
use types::ColdSort;

use crate::bump::Bumps;
use crate::etcd::{self, Auth, Session};
use crate::format::{Restore, Verified};

/// Recorded once a restore has created `system`. Without it, the services have, and the keyspace is overwritten.
const CREATED_SYSTEM: &str = "created system";

/// `fingerprint` tells this backup from others. Nothing is written before all targets are found empty.
///
/// # Errors
/// The cluster is not empty, or it refuses something.
pub async fn run(
    client: &Client,
    backup: &[(Entry, Verified)],
    fingerprint: &str,
    bumps: Bumps<'_>,
) -> Result<(), Failure> {
    let (session, prefix) = (Session::find(client).await?, format!("backup {fingerprint}+"));
    let earlier = session.after(&prefix).and_then(|record| record.parse().ok());
    let bumps = earlier.map_or(bumps, |record| bumps.resumed(record));
    let (resumes, subject) = (session.is_begun(), format!("{prefix}{}", bumps.record()));
    if resumes && !session.has(&subject) {
        return Err(Failure::new(
            "the cluster holds an unfinished restore of another backup, or with another --bump-revision",
        )
        .next("repeat that command, or restore into a new cluster"));
    }
    let auth = backup.iter().find(|(entry, _)| entry.name == DEFAULT).and_then(|(_, file)| file.auth());
    if auth.is_none() && !session.was_locked {
        return Err(Failure::new("the backup lacks the keyspace default, which holds the users")
            .next("turn authentication on first, or restore its files one by one with --keyspace"));
    }
    let existing = match backup {
        [(only, _)] if only.name == DEFAULT => Vec::new(),
        _ => client.api_get::<KeyspaceList>(PATH).await?.keyspaces,
    };
    let mut missing = Vec::new();
    for (entry, file) in backup {
        match existing.iter().find(|keyspace| keyspace.name == entry.name) {
            None if entry.name != DEFAULT => missing.push(entry),
            _ if resumes => {}
            None => file.check_target(client).await?,
            Some(found) => check_target(client, entry, file, found)
                .await
                .map_err(|failure| of_keyspace(entry, &failure))?,
        }
    }
    check_placement(client, &missing).await?;
    session.record(&subject).await?;
    let login = if auth.is_some_and(|auth| auth.is_enabled) { ", with --user root" } else { "" };
    let how = |entry: &Entry| Restore { resumes, bump: bumps.of(&entry.name) };
    write(session, backup, &missing, auth.unwrap_or(&Auth::default()), &how).await.inspect_err(|_| {
        output::warning(format_args!(
            "the restore is not finished; to resume it, run this command again{login}"
        ));
    })
}

async fn write(
    mut session: Session,
    backup: &[(Entry, Verified)],
    missing: &[&Entry],
    auth: &Auth,
    how: &dyn Fn(&Entry) -> Restore,
) -> Result<(), Failure> {
    session.lock(auth).await?;
    let client = session.client.with_timeout(CHANGE_TIMEOUT);
    let client_of =
        |entry: &Entry| if entry.name == DEFAULT { client.clone() } else { client.in_keyspace(&entry.name) };
    let mut adopts_system = !session.has(CREATED_SYSTEM);
    for (entry, file) in backup {
        if missing.iter().any(|wanted| wanted.name == entry.name) {
            let is_new =
                create(&client, entry, file).await.map_err(|failure| of_keyspace(entry, &failure))?;
            if is_new && entry.name == SYSTEM {
                session.record(CREATED_SYSTEM).await?;
                adopts_system = false;
            }
        }
        if adopts_system && entry.name == SYSTEM {
            hide_system(&client).await?;
        }
        if entry.model == zookeeper_store::MODEL {
            add_options(&client, entry).await.map_err(|failure| of_keyspace(entry, &failure))?;
        }
    }
    // ZooKeeper's sessions start to expire when their image is loaded.
    let (adopted, mut ordered): (Vec<_>, Vec<_>) =
        backup.iter().partition(|(entry, _)| adopts_system && entry.name == SYSTEM);
    ordered.cold_sort_by_key(|(entry, _)| entry.model == zookeeper_store::MODEL);
    for (entry, file) in &ordered {
        let done = format!("done {}", entry.name);
        // A restart between two attempts empties a memory-only keyspace.
        let is_lost = how(entry).resumes
            && keyspaces::is_memory_only(&entry.options)
            && file.check_target(&client_of(entry)).await.is_ok();
        if !session.has(&done) || is_lost || missing.iter().any(|created| created.name == entry.name) {
            file.restore(&client_of(entry), how(entry))
                .await
                .map_err(|failure| of_keyspace(entry, &failure))?;
            session.record(&done).await?;
        }
    }
    for (entry, overwrite) in adopted.iter().filter_map(|(entry, file)| Some((entry, file.in_place()?))) {
        overwrite.adopt(&client.in_keyspace(SYSTEM), how(entry).bump).await?;
    }
    for (entry, file) in &ordered {
        file.finish(&client_of(entry), how(entry)).await.map_err(|failure| of_keyspace(entry, &failure))?;
    }
    if backup.iter().any(|(entry, _)| entry.name == SYSTEM) {
        release_system(&client).await?;
    }
    session.finish(auth).await
}

/// A member that has just started creates the keyspaces of its listeners, and may do so first. Returns whether this call has.
pub async fn create(client: &Client, entry: &Entry, file: &Verified) -> Result<bool, Failure> {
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
async fn add_options(client: &Client, entry: &Entry) -> Result<(), Failure> {
    let path = format!("{PATH}/{}", entry.name);
    let found: KeyspaceInfo = client.api_get(&path).await?;
    let lacking = entry
        .options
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

/// Keeps the services away from `system`, so that they do not act on half of its records.
pub async fn hide_system(client: &Client) -> Result<(), Failure> {
    let (client, path) = (
        client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT),
        format!("{RESTORE_KEYSPACE_PATH}{SYSTEM}"),
    );
    Ok(client.api_send::<Value>(Method::POST, &path, &()).await.map(drop)?)
}

/// Tells the services that `system` has been restored.
pub async fn release_system(client: &Client) -> Result<(), Failure> {
    let client = client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT);
    Ok(client.api_send::<Value>(Method::POST, &format!("{PATH}/{SYSTEM}/restored"), &()).await.map(drop)?)
}

async fn check_target(
    client: &Client,
    entry: &Entry,
    file: &Verified,
    found: &KeyspaceInfo,
) -> Result<(), Failure> {
    if entry.name == SYSTEM {
        let used = Failure::new("clients have used the services of this cluster already")
            .next("restore into a new cluster, or one keyspace at a time with --keyspace NAME --replace");
        return if etcd::is_unused(&client.in_keyspace(SYSTEM)).await? { Ok(()) } else { Err(used) };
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
pub async fn check_placement(client: &Client, missing: &[&Entry]) -> Result<(), Failure> {
    for entry in missing.iter().filter(|entry| entry.replicas.is_some() || entry.leader_zone.is_some()) {
        let mut hosts = client.placement(None).await?.members;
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

fn of_keyspace(entry: &Entry, failure: &Failure) -> Failure {
    let named = Failure::new(format_args!("keyspace {}: {}", entry.name, failure.what()));
    failure.advice().into_iter().fold(named, Failure::next)
}
