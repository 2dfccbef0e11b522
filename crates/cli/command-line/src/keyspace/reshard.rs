//! `althing keyspace reshard`. The cluster does the work; this only asks for it and watches.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Args;
use http::Method;
use indicatif::ProgressBar;
use redis_store::RedisModel;

use super::command::parse_name;
use crate::failure::{Failure, Outcome};
use crate::output;
use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, PATH, UpdateRequest};
use api_types::reshard::{Phase, Progress, ReshardRequest, path_of};
use client::Client;
use client::api::ApiFailure;
use client::placement::failure;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long the cluster may give no answer before the command stops watching.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// `althing keyspace reshard`.
#[derive(Debug, Args)]
pub struct ReshardArgs {
    /// The Redis keyspace
    #[arg(value_parser = parse_name)]
    name: String,
    /// The new number of shards, or `auto` to follow the load; without it, watch the reshard that is running
    #[arg(long, value_name = "N", value_parser = parse_shards)]
    shards: Option<Shards>,
    /// Stop the reshard that is running; the slots that have moved stay where they are
    #[arg(long, conflicts_with = "shards")]
    cancel: bool,
}

/// The value of `--shards`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shards {
    Fixed(u32),
    Auto,
}

pub(super) fn parse_shards(text: &str) -> Result<Shards, &'static str> {
    if text == "auto" {
        Ok(Shards::Auto)
    } else {
        text.parse().map(Shards::Fixed).map_err(|_| "use a number, or auto")
    }
}

/// Shows each change of the progress: as JSON, on a bar, or as a line of a log.
struct Display {
    is_json: bool,
    bar: Option<ProgressBar>,
}

pub(super) async fn run(client: &Client, ReshardArgs { name, shards, cancel }: &ReshardArgs) -> Outcome {
    let path = path_of(name);
    let first = match *shards {
        Some(Shards::Auto) => return make_elastic(client, name).await,
        Some(Shards::Fixed(shards)) => {
            client
                .with_timeout(CHANGE_TIMEOUT)
                .api_send(Method::POST, &path, &ReshardRequest { shards: shards as usize })
                .await
        }
        None if *cancel => client.with_timeout(CHANGE_TIMEOUT).api_send(Method::DELETE, &path, &()).await,
        None => client.api_get(&path).await,
    };
    let mut progress: Progress = first.map_err(|error| explain(error, name))?;
    if progress.shards_before == 1 && progress.shards > 1 && !cancel {
        output::warning(format_args!(
            "with several shards, keyspace {name} is a Redis Cluster and needs cluster clients"
        ));
    }
    let has_bar = !client.json && progress.state != Phase::Done && io::stderr().is_terminal();
    let display = Display {
        is_json: client.json,
        bar: has_bar.then(|| output::progress_bar(progress.slots_total as u64, "slots")),
    };
    while progress.state != Phase::Done {
        display.show(&progress)?;
        progress = next_change(client, &progress).await?;
    }
    let outcome = display.finish(&progress);
    match progress.cancelled && shards.is_some() {
        true => Err(Failure::new(format_args!("the reshard of keyspace {name} was cancelled"))),
        false => outcome,
    }
}

async fn make_elastic(client: &Client, name: &str) -> Outcome {
    let options = [(RedisModel::SHARDS_OPTION.to_owned(), Some("auto".to_owned()))].into();
    let (request, patient) =
        (UpdateRequest { options, ..UpdateRequest::default() }, client.with_timeout(CHANGE_TIMEOUT));
    let updated: KeyspaceInfo =
        patient.api_send(Method::PATCH, &format!("{PATH}/{name}"), &request).await.map_err(failure)?;
    match client.json {
        true => output::json(&serde_json::json!(updated)),
        false => {
            output::line(format_args!("keyspace {name} splits and merges its shards by itself from now on"))
        }
    }
}

async fn next_change(client: &Client, last: &Progress) -> Result<Progress, Failure> {
    let (path, mut answered) = (path_of(&last.keyspace), Instant::now());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.api_get::<Progress>(&path).await {
            Ok(now) if has_ended(last, &now) => return Ok(ended(last, &now)),
            Ok(now) if now != *last => return Ok(now),
            Ok(_) => answered = Instant::now(),
            Err(error @ ApiFailure::Refused { status, .. }) if status.is_client_error() => {
                return Err(failure(error));
            }
            Err(error) if answered.elapsed() > SILENCE_MAX => {
                return Err(failure(error).next(watch_hint(&last.keyspace)));
            }
            Err(_) => {}
        }
    }
}

/// The cluster forgets a reshard that is done, and may have begun the next.
fn has_ended(last: &Progress, now: &Progress) -> bool {
    // A cancellation may change the target of the same reshard, and is never taken back.
    let is_another = !now.cancelled && (last.cancelled || now.shards != last.shards);
    now.state == Phase::Done || now.shards_before != last.shards_before || is_another
}

/// How the reshard has ended. If it has left another number of shards than it was to, it was cancelled between two looks.
fn ended(last: &Progress, now: &Progress) -> Progress {
    let cancelled = last.cancelled || now.shards_before != last.shards;
    let slots_moved = if cancelled { last.slots_moved } else { last.slots_total };
    Progress {
        state: Phase::Done,
        shards: now.shards_before,
        slots_moved,
        cancelled,
        waiting_for: None,
        ..last.clone()
    }
}

fn explain(error: ApiFailure, name: &str) -> Failure {
    let may_be_running = match &error {
        ApiFailure::Refused { code, .. } => code == "reshard_running" || code == "unknown_outcome",
        ApiFailure::Lost(_) => true,
        ApiFailure::Unserved(_) => false,
    };
    if may_be_running { failure(error).next(watch_hint(name)) } else { failure(error) }
}

fn watch_hint(name: &str) -> String {
    format!("`althing keyspace reshard {name}` shows how far it is")
}

impl Display {
    fn show(&self, progress: &Progress) -> Result<(), Failure> {
        let Progress { state, slots_moved, slots_total, waiting_for, .. } = progress;
        let waiting = waiting_for.as_ref().map(|reason| format!("(waiting: {reason})")).unwrap_or_default();
        if self.is_json {
            output::json(&serde_json::json!(progress))?;
        } else if let Some(bar) = &self.bar {
            bar.set_message(waiting);
            bar.set_length(*slots_total as u64);
            bar.set_position(*slots_moved as u64);
        } else if *state == Phase::Preparing {
            eprintln!("{}", format!("preparing the shards {waiting}").trim_end());
        } else {
            eprintln!("{}", format!("moved {slots_moved} of {slots_total} slots {waiting}").trim_end());
        }
        Ok(())
    }

    fn finish(&self, progress: &Progress) -> Outcome {
        let Progress { keyspace, shards_before, shards, slots_total, .. } = progress;
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
        let count = if *shards == 1 { "1 shard".to_owned() } else { format!("{shards} shards") };
        if self.is_json {
            output::json(&serde_json::json!(progress))
        } else if progress.cancelled {
            output::line(format_args!(
                "cancelled the reshard: keyspace {keyspace} has {count}; `--shards N` spreads its slots evenly again"
            ))
        } else if *slots_total == 0 {
            output::line(format_args!("keyspace {keyspace} has {count}, and no reshard is running"))
        } else {
            output::line(format_args!(
                "resharded keyspace {keyspace} from {shards_before} to {count}; {slots_total} slots moved"
            ))
        }
    }
}
