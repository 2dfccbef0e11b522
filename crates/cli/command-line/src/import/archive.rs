//! `althing snapshot list`, `events` and `verify`. They read a destination, and ask a cluster only which of several histories is its own.

use std::path::Path;

use client::Client;
use destination::Stored;
use keyspaces::DEFAULT;
use recovery_core::archive::{Choice, Holding, Preference, When};
use report::failure::{Failure, Outcome};
use report::output;
use report::table::Table;
use restore::source::Source;
use restore::target::{Scope, preference_of};
use serde_json::json;
use timeline::{Depth, Replayer, Survey, status_of, time};
use types::with_sources;

use super::Location;

async fn survey(Location { location, key_file }: &Location) -> Result<Survey, Failure> {
    Source { location, keys: key_file.keys()?.as_ref(), tls: None }.survey().await
}

/// The current history. The cluster is asked only if there are several. A warning names the timeline that it has continued.
async fn current<'a>(client: &Client, survey: &'a Survey) -> Result<Choice<'a>, Failure> {
    let choice = match survey.choose(&When::Newest, &Preference::Unique) {
        Err(ambiguous @ timeline::Error::Ambiguous(_)) => {
            match preference_of(client, survey, Scope::Part).await {
                Ok(preference) => survey.choose(&When::Newest, &preference)?,
                Err(unasked) => {
                    output::warning(unasked.what());
                    return Err(ambiguous.into());
                }
            }
        }
        chosen => chosen?,
    };
    let parent = choice.holding.index().and_then(|index| index.origin.as_ref()?.parent.as_ref());
    if let Some(parent) =
        survey.holdings.all().iter().find(|it| parent.is_some_and(|parent| parent.name == it.name))
    {
        let earlier = survey.location_of(parent);
        output::warning(format_args!(
            "this covers only the current timeline; for earlier moments, name {earlier}"
        ));
    }
    Ok(choice)
}

pub async fn list(client: &Client, location: &Location) -> Outcome {
    let survey = survey(location).await?;
    let mut timelines =
        (Table::new(&["timeline", "from", "to", "size", "keys", "cluster", "state"]), Vec::new());
    let mut backups = (Table::new(&["backup", "begun", "size", "keys", "cluster", "state"]), Vec::new());
    let mut remarks = Vec::new();
    for holding @ Holding { cluster, .. } in survey.holdings.all() {
        let (location, keys, state) =
            (survey.location_of(holding), holding.keys(), state_of(&survey, holding));
        let shown_keys = keys.map_or("-".to_owned(), |keys| keys.to_string());
        let shown_cluster = if cluster.is_empty() { "-" } else { cluster };
        let last_cells = [shown_keys, shown_cluster.to_owned(), state.to_owned()];
        match (survey.backup(holding), holding.index()) {
            (None, None) => {}
            (Some(stored), _) => {
                let (begun, bytes) =
                    (humantime::format_rfc3339_seconds(stored.begun).to_string(), stored.size_bytes);
                backups.1.push(json!({ "location": location, "begun": begun, "bytes": bytes, "keys": keys, "cluster": cluster, "state": state }));
                backups
                    .0
                    .add_row([location.clone(), begun, output::size(bytes)].into_iter().chain(last_cells));
            }
            (None, Some(index)) => {
                let status = status_of(index, location.clone());
                let origin = index.origin.as_ref();
                let parent = origin.and_then(|origin| origin.parent.as_ref()).map(|parent| &parent.name);
                let (from, to) =
                    (status.start_ms.map(time::format), status.start_ms.map(|_| time::format(status.end_ms)));
                timelines.1.push(json!({
                    "location": location, "from": from, "to": to, "proved": status.proved_ms.map(time::format), "gaps": status.gaps,
                    "from_ms": status.start_ms, "to_ms": status.end_ms, "bytes": status.bytes, "keys": keys, "cluster": cluster, "state": state,
                    "parent": parent, "cause": origin.map(|origin| origin.cause),
                }));
                let [from, to] = [from, to].map(|time| time.unwrap_or_else(|| "-".to_owned()));
                timelines.0.add_row(
                    [location.clone(), from, to, output::size(status.bytes)].into_iter().chain(last_cells),
                );
                remarks.extend(parent.map(|parent| format!("{} forked from {parent}", holding.address())));
                remarks.extend(status.gaps.into_iter().map(|gap| {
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
    survey.unreadable.iter().for_each(|(_, error)| output::warning(with_sources(error)));
    if client.json {
        return output::json(&json!({ "backups": backups.1, "timelines": timelines.1 }));
    }
    let mut parts = Vec::from_iter((!timelines.1.is_empty()).then(|| timelines.0.to_string()));
    parts.extend(remarks);
    parts.extend((parts.is_empty() || !backups.1.is_empty()).then(|| backups.0.to_string()));
    output::line(parts.join("\n"))
}

fn state_of(survey: &Survey, holding: &Holding) -> &'static str {
    match (holding.index(), survey.backup(holding)) {
        _ if holding.is_empty_successor => "empty",
        (Some(index), _) if index.start_ms.is_none() => "unfinished",
        (Some(index), _) if index.gaps.is_empty() => "continuous",
        (Some(_), _) => "gaps",
        (None, Some(Stored { is_unfinished: true, .. })) => "unfinished",
        (None, None | Some(Stored { manifest: None, .. })) => "damaged",
        (None, Some(stored)) if stored.is_complete() => "complete",
        (None, Some(_)) => "partial",
    }
}

pub async fn events(
    client: &Client,
    location: &Location,
    key: Option<&str>,
    since_ms: Option<i64>,
) -> Outcome {
    let mut survey = survey(location).await?;
    survey.retain(|holding| holding.head().is_some());
    let holding = current(client, &survey).await?.holding;
    let index = holding.head().map(|head| head.index.clone()).unwrap_or_default();
    let user = |user: &Option<String>| user.clone().unwrap_or_else(|| "-".to_owned());
    if let Some(key) = key {
        let scratch = destination::private_directory(&std::env::temp_dir())?;
        let replayer =
            Replayer::new(survey.timeline(holding), index, &built_in::models(), scratch.path().to_owned());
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
    let mut events = status_of(&index, String::new()).events;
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

pub async fn verify(client: &Client, location: &Location, is_newest_only: bool) -> Outcome {
    let keys = location.key_file.keys()?;
    let path = Path::new(&location.location);
    if path.is_file() || backup_files::directory::is_backup(path) {
        return migrate::status(client, path, keys.as_ref());
    }
    let survey = survey(location).await?;
    let scratch = destination::private_directory(&std::env::temp_dir())?;
    let choice @ Choice { holding, .. } = current(client, &survey).await?;
    let location = survey.location_of(holding);
    let Some(head) = holding.head() else {
        let fetched = timeline::fetch(&survey, choice, (&When::Newest, None), &[], scratch.path()).await?;
        return migrate::status(client, &fetched.directory, keys.as_ref());
    };
    if head.is_rebuilt {
        return Err(Failure::new(format_args!("{location} is damaged: it has no index that can be read"))
            .next(
                "a restore rebuilds the index from the newest segment, and a running cluster writes it again",
            ));
    }
    let index = &head.index;
    let replayer = Replayer::new(
        survey.timeline(holding),
        index.clone(),
        &built_in::models(),
        scratch.path().to_owned(),
    );
    let proof = replayer
        .showing_progress()
        .verify(if is_newest_only { Depth::Newest } else { Depth::Window })
        .await?;
    let proved = proof.proved_ms.map(|time_ms| time::format(index.wall_ms(time_ms)));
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
