//! `althing anomaly list|show`.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use anomaly_core::{EVENTS_MAX, Event, Evidence, Finding};
use anomaly_service::{EventList, PATH, Silence};
use clap::Args;
use http::StatusCode;
use report::escape;

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};
use client::Client;
use client::api::ApiFailure;

/// The characters of an id that the table shows.
const SHORT_ID_CHARS: usize = 8;

/// `althing anomaly list`.
#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Only those that have not ended
    #[arg(long)]
    open: bool,
}

pub async fn list(client: &Client, args: &ListArgs) -> Outcome {
    let mut list = fetch(client).await?;
    list.events.retain(|event| !args.open || event.ended_ms.is_none());
    if client.json {
        return output::json(&serde_json::json!(list));
    }
    if !list.unanswered.is_empty() {
        let members = escape::controls(list.unanswered.join(", "));
        output::warning(format_args!("no answer from {members}: down or paused"));
    }
    for silence in &list.silences {
        output::line(describe(silence))?;
    }
    if list.events.is_empty() {
        return output::line(if args.open { "no ongoing events" } else { "no events" });
    }
    let mut table = Table::new(&["id", "began", "lasted", "cause", "summary"]);
    for event in &list.events {
        let mark = if list.silenced.contains(&event.id) { "(silenced) " } else { "" };
        table.add_row([
            Cell::new(event.id.get(..SHORT_ID_CHARS).unwrap_or(&event.id)),
            Cell::new(time(event.started_ms)),
            Cell::verdict(length(event), event.ended_ms.is_some()),
            Cell::new(event.cause.name()),
            Cell::new(format_args!("{mark}{}", event.summary)),
        ]);
    }
    output::line(table)
}

pub async fn show(client: &Client, id: &str) -> Outcome {
    let list = fetch(client).await?;
    let found: Vec<_> = list.events.iter().filter(|event| event.id.starts_with(id)).collect();
    let [event] = found[..] else {
        let count = if found.is_empty() { "no" } else { "more than one" };
        return Err(Failure::new(format_args!("{count} event has an id that begins with {id:?}"))
            .next("althing anomaly list"));
    };
    if client.json {
        return output::json(&serde_json::json!(event));
    }
    let head = format!(
        "{}\n{} {}: began {}, {}, reported by {}",
        escape::controls(&event.summary),
        event.cause.name(),
        event.id,
        time(event.started_ms),
        length(event),
        escape::controls(&event.reported_by),
    );
    match &event.evidence {
        Some(evidence) => output::line(format_args!("{head}\n{}", evidence_table(evidence))),
        None => output::line(format_args!("{head}\n{}", findings_table(&event.findings))),
    }
}

pub(super) async fn fetch(client: &Client) -> Result<EventList, Failure> {
    client.api_get(&format!("{PATH}?limit={EVENTS_MAX}")).await.map_err(|failure| match failure {
        // A server without this API answers 404 in plain text.
        ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. } => Failure::new(
            "this endpoint lists no anomalies: it is a keyspace's own port, etcd, or an older althing",
        )
        .next("--endpoints with the client port of an upgraded member"),
        other => other.into(),
    })
}

pub(super) fn describe(silence: &Silence) -> String {
    let subject = silence.subject.as_ref().map(|subject| format!(" for {subject}")).unwrap_or_default();
    escape::controls(format_args!(
        "silence {}: {}{subject}, until {}",
        silence.id,
        silence.cause,
        time(silence.until_ms)
    ))
}

fn findings_table(findings: &[Finding]) -> Table {
    let mut table = Table::new(&["member", "metric", "value", "expected", "peers", "since"]);
    for finding in findings {
        let show = |value| finding.unit.show(value);
        let of_route = finding.route.as_ref().map(|route| format!(" of route {route}")).unwrap_or_default();
        table.add_row([
            finding.member.clone(),
            format!("{}{of_route}", finding.label),
            show(finding.value),
            finding
                .expected
                .map_or("-".to_owned(), |band| format!("{} to {}", show(band.low), show(band.high))),
            finding.peers.map_or("-".to_owned(), show),
            time(finding.since_ms).to_string(),
        ]);
    }
    table
}

fn evidence_table(evidence: &Evidence) -> Table {
    let mut table = Table::new(&["evidence", ""]);
    table.add_row(["most in a minute".to_owned(), evidence.count.to_string()]);
    let addresses = evidence.addresses.iter().map(ToString::to_string).collect();
    for (name, values) in [
        ("user", &evidence.users),
        ("address", &addresses),
        ("seen by", &evidence.members),
        ("detail", &evidence.details),
    ] {
        values.iter().for_each(|value| table.add_row([name, value]));
    }
    table
}

fn time(unix_ms: u64) -> impl Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms))
}

fn length(event: &Event) -> String {
    let seconds = |ended_ms: u64| Duration::from_secs(ended_ms.saturating_sub(event.started_ms) / 1000);
    event
        .ended_ms
        .map_or("ongoing".to_owned(), |ended_ms| humantime::format_duration(seconds(ended_ms)).to_string())
}
