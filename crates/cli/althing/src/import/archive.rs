//! `althing snapshot list`, `events` and `verify`. They read a destination, and need no cluster.

use std::path::Path;
use std::sync::Arc;

use client::Client;
use destination::{Destination, Stored};
use encryption::Keyring;
use keyspaces::DEFAULT;
use report::failure::{Failure, Outcome};
use report::output;
use report::table::Table;
use serde_json::json;
use timeline::{Depth, Holding, Kind, Replayer, Survey, When, time};

use super::Location;

/// Lists a destination, or the one timeline or backup that `location` ends with.
pub async fn survey(location: &str, keys: Option<&Keyring>) -> Result<Survey, Failure> {
    if !location.contains("://") && !Path::new(location).is_dir() {
        return Err(Failure::new(format_args!("{location} is not a directory")));
    }
    let (destination, only) = Survey::split(location);
    Survey::of(&Arc::new(Destination::open(destination)?), only, keys).await
}

pub async fn list(client: &Client, Location { location, key_file }: &Location) -> Outcome {
    let survey = survey(location, key_file.keys()?.as_ref()).await?;
    let mut timelines =
        (Table::new(&["timeline", "from", "to", "size", "keys", "cluster", "state"]), Vec::new());
    let mut backups = (Table::new(&["backup", "begun", "size", "keys", "cluster", "state"]), Vec::new());
    let mut gaps = Vec::new();
    for holding @ Holding { location, cluster, keys, .. } in &survey.holdings {
        let (state, shown_keys) = (state_of(holding), keys.map_or("-".to_owned(), |keys| keys.to_string()));
        let shown_cluster = if cluster.is_empty() { "-" } else { cluster };
        let last_cells = [shown_keys, shown_cluster.to_owned(), state.to_owned()];
        match &holding.kind {
            Kind::Backup(_, stored) => {
                let (begun, bytes) =
                    (humantime::format_rfc3339_seconds(stored.begun).to_string(), stored.size_bytes);
                backups.1.push(json!({ "location": location, "begun": begun, "bytes": bytes, "keys": keys, "cluster": cluster, "state": state }));
                backups
                    .0
                    .add_row([location.clone(), begun, output::size(bytes)].into_iter().chain(last_cells));
            }
            Kind::Timeline(_, index) => {
                let status = index.status(location.clone());
                let (from, to) =
                    (status.start_ms.map(time::format), status.start_ms.map(|_| time::format(status.end_ms)));
                timelines.1.push(json!({
                    "location": location, "from": from, "to": to, "proved": status.proved_ms.map(time::format), "gaps": status.gaps,
                    "from_ms": status.start_ms, "to_ms": status.end_ms, "bytes": status.bytes, "keys": keys, "cluster": cluster, "state": state,
                }));
                let [from, to] = [from, to].map(|time| time.unwrap_or_else(|| "-".to_owned()));
                timelines.0.add_row(
                    [location.clone(), from, to, output::size(status.bytes)].into_iter().chain(last_cells),
                );
                gaps.extend(status.gaps.into_iter().map(|gap| {
                    let (what, from) = (
                        gap.keyspace.unwrap_or_else(|| "all keyspaces".to_owned()),
                        time::format(gap.from_ms),
                    );
                    format!(
                        "gap in {what} of cluster {cluster}, from {from} to {}: {}",
                        gap.to_ms.map_or("now".to_owned(), time::format),
                        gap.reason
                    )
                }));
            }
        }
    }
    survey.unreadable.iter().for_each(|(_, failure)| output::warning(failure.what()));
    if client.json {
        return output::json(&json!({ "backups": backups.1, "timelines": timelines.1 }));
    }
    let mut parts = Vec::from_iter((!timelines.1.is_empty()).then(|| timelines.0.to_string()));
    parts.extend(gaps);
    parts.extend((parts.is_empty() || !backups.1.is_empty()).then(|| backups.0.to_string()));
    output::line(parts.join("\n"))
}

fn state_of(holding: &Holding) -> &'static str {
    match &holding.kind {
        _ if holding.is_empty_successor => "empty",
        Kind::Timeline(_, index) if index.start_ms.is_none() => "unfinished",
        Kind::Timeline(_, index) if index.gaps.is_empty() => "continuous",
        Kind::Timeline(..) => "gaps",
        Kind::Backup(_, stored) => match **stored {
            Stored { is_unfinished: true, .. } => "unfinished",
            Stored { manifest: None, .. } => "damaged",
            _ if stored.is_complete() => "complete",
            _ => "partial",
        },
    }
}

pub async fn events(
    client: &Client,
    Location { location, key_file }: &Location,
    key: Option<&str>,
    since_ms: Option<i64>,
) -> Outcome {
    let mut survey = survey(location, key_file.keys()?.as_ref()).await?;
    survey.holdings.retain(|holding| holding.index().is_some());
    let Kind::Timeline(timeline, index) = &survey.choose(&When::Newest)?.kind else {
        unreachable!("only timelines are left")
    };
    let user = |user: &Option<String>| user.clone().unwrap_or_else(|| "-".to_owned());
    if let Some(key) = key {
        let scratch = destination::private_directory(&std::env::temp_dir())?;
        let replayer = Replayer::new(
            timeline.clone(),
            (**index).clone(),
            &built_in::models(),
            scratch.path().to_owned(),
        );
        let changes = replayer
            .showing_progress()
            .changes_of(client.keyspace().unwrap_or(DEFAULT), key.as_bytes(), since_ms)
            .await?;
        let (mut table, mut rows) = (Table::new(&["time", "user", "change"]), Vec::new());
        for change in changes {
            rows.push(json!({ "time_ms": change.time.0, "user": change.user, "action": change.action }));
            table.add_row([time::format(change.time.0), user(&change.user), change.action]);
        }
        return if client.json { output::json(&json!({ "changes": rows })) } else { output::line(table) };
    }
    let mut events = index.status(timeline.location()).events;
    events.retain(|event| {
        Some(event.time_ms) >= since_ms && client.keyspace().is_none_or(|name| name == event.keyspace)
    });
    if client.json {
        return output::json(&json!({ "events": events }));
    }
    let mut table = Table::new(&["event", "time", "keyspace", "keys", "user", "change"]);
    for event in events {
        table.add_row([
            event.id,
            time::format(event.time_ms),
            event.keyspace,
            event.keys.to_string(),
            user(&event.user),
            event.action,
        ]);
    }
    output::line(table)
}

pub async fn verify(
    client: &Client,
    Location { location, key_file }: &Location,
    is_newest_only: bool,
) -> Outcome {
    let keys = key_file.keys()?;
    let (survey, scratch) =
        (survey(location, keys.as_ref()).await?, destination::private_directory(&std::env::temp_dir())?);
    let holding = survey.choose(&When::Newest)?;
    let Kind::Timeline(timeline, index) = &holding.kind else {
        let fetched = timeline::fetch(holding, (&When::Newest, None), &[], scratch.path()).await?;
        return migrate::status(client, &fetched.directory, keys.as_ref());
    };
    let replayer =
        Replayer::new(timeline.clone(), (**index).clone(), &built_in::models(), scratch.path().to_owned());
    let proof = replayer
        .showing_progress()
        .verify(if is_newest_only { Depth::Newest } else { Depth::Window })
        .await?;
    let (location, proved) = (&holding.location, proof.proved_ms.map(time::format));
    if !index.gaps.is_empty() {
        output::warning("the window has gaps, which `althing snapshot list` shows");
    }
    if client.json {
        let timeline::Proof { bases, entries, digests, .. } = proof;
        return output::json(
            &json!({ "location": location, "proved": proved, "bases": bases, "entries": entries, "digests": digests }),
        );
    }
    output::line(format_args!(
        "{location} is sound: {} bases, {} entries replayed, {} digests equal to the cluster's; {}",
        proof.bases,
        proof.entries,
        proof.digests,
        proved.map_or("a shard has no digest yet".to_owned(), |time| format!("proved up to {time}"))
    ))
}
