//! `althing operations`: lists the cluster's recent requests by total time.

use std::time::Duration;

use api_types::operations::{
    Grouping, LISTED_MAX, OperationFigures, OperationListing, OperationRow, PATH, RequestExample,
    SECONDS_MAX, UnreachableMember,
};
use clap::Args;
use client::Client;
use report::escape;
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};

/// The member that is asked waits some seconds for the others.
const TIMEOUT: Duration = Duration::from_secs(15);

/// `althing trace` takes the first digits of an id.
const TRACE_DIGITS: usize = 16;

/// `althing operations`.
#[derive(Debug, Args)]
pub struct OperationsArgs {
    /// What one row stands for
    #[arg(long, value_name = "WHAT", default_value = "operation", value_parser = Grouping::ALL.map(Grouping::word))]
    by: String,
    /// Only this protocol or service, such as redis, etcd, locks or gateway
    #[arg(long, value_name = "NAME")]
    protocol: Option<String>,
    /// Only this operation, as the list names it
    #[arg(long, value_name = "NAME")]
    operation: Option<String>,
    /// Only this user, client name or IP address
    #[arg(long, value_name = "CLIENT")]
    client: Option<String>,
    /// How far to look back, from 1s to 5m
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = whole_seconds)]
    since: u64,
    /// Maximum number of rows, up to 200
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=LISTED_MAX as i64))]
    limit: u16,
}

/// Prints the listing.
///
/// # Errors
/// The cluster refuses or does not answer, or the figures lack a member.
pub async fn run(client: &Client, args: &OperationsArgs) -> Outcome {
    let mut listing = read(client, args).await?;
    listing.more |= listing.rows.len() > args.limit.into();
    listing.rows.truncate(args.limit.into());
    if client.json {
        output::json(&json!(listing))?;
    } else {
        output::line(describe(&listing))?;
    }
    for UnreachableMember { member, error } in &listing.unreachable {
        output::warning(escape::controls(format_args!("the requests of {member} are unknown: {error}")));
    }
    match listing.unreachable.is_empty() {
        true => Ok(()),
        false => Err(Failure::new("the figures are incomplete").next("althing doctor")),
    }
}

async fn read(client: &Client, args: &OperationsArgs) -> Result<OperationListing, Failure> {
    let seconds = args.since.to_string();
    let pairs = [
        ("by", Some(args.by.as_str())),
        ("seconds", Some(&seconds)),
        ("protocol", args.protocol.as_deref()),
        ("keyspace", client.keyspace()),
        ("operation", args.operation.as_deref()),
        ("client", args.client.as_deref()),
    ];
    let given = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    Ok(client.with_timeout(TIMEOUT).api_get(&format!("{PATH}?{query}")).await?)
}

fn whole_seconds(text: &str) -> Result<u64, String> {
    let seconds = crate::duration::parse(text)?.as_secs();
    (1..=SECONDS_MAX).contains(&seconds).then_some(seconds).ok_or_else(|| "use 1s to 5m".to_owned())
}

fn describe(OperationListing { seconds, total, rows, more, .. }: &OperationListing) -> String {
    if rows.is_empty() {
        return format!("no such request has ended in the last {seconds:.0} s");
    }
    let OperationFigures { count, per_second, errors, .. } = total;
    let mut parts =
        vec![format!("last {seconds:.0} s: {count} requests, {per_second:.1} per second, {errors} errors")];
    let (blocking, prompt): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.blocking);
    if !prompt.is_empty() {
        parts.push(times(&prompt).to_string());
    }
    if !blocking.is_empty() {
        parts.push(format!("These wait on purpose, so their times are no latency:\n{}", times(&blocking)));
    }
    if rows.iter().any(|row| !row.reasons.is_empty()) {
        parts.push(reasons(rows).to_string());
    }
    if *more {
        parts.push(
            "Rows are left out: raise --limit, or filter with --protocol, --keyspace or --client.".to_owned(),
        );
    }
    if rows.iter().any(|row| row.slowest.trace_id.is_some()) {
        parts.push("`althing trace TRACE` shows where a request spent its time.".to_owned());
    }
    parts.join("\n\n")
}

fn times(rows: &[&OperationRow]) -> Table {
    let mut table = Table::new(&[
        "requests",
        "count",
        "per second",
        "errors",
        "total",
        "p50",
        "p99",
        "slowest",
        "sent by",
        "trace",
    ]);
    for row in rows {
        let OperationFigures { count, per_second, errors, total_ms, p50_ms, p99_ms, max_ms, .. } =
            row.figures;
        let time = |ms: f64| Cell::new(crate::trace::duration((ms * 1e3).round() as u64));
        table.add_row([
            Cell::new(name(row)),
            Cell::new(count),
            Cell::new(format_args!("{per_second:.1}")),
            if errors == 0 { Cell::new(0) } else { Cell::verdict(errors, false) },
            time(total_ms),
            time(p50_ms),
            time(p99_ms),
            time(max_ms),
            Cell::new(&row.slowest.client),
            trace(Some(&row.slowest)),
        ]);
    }
    table
}

fn reasons(rows: &[OperationRow]) -> Table {
    let mut table = Table::new(&["requests", "errors", "trace", "error"]);
    for row in rows {
        for reason in &row.reasons {
            let example = row.last_error.as_ref().filter(|it| it.error.as_ref() == Some(&reason.error));
            table.add_row([
                Cell::new(name(row)),
                Cell::new(reason.count),
                trace(example),
                Cell::new(&reason.error),
            ]);
        }
    }
    table
}

fn name(OperationRow { protocol, keyspace, operation, client, .. }: &OperationRow) -> String {
    let words: Vec<_> = [protocol, operation, client].into_iter().flatten().map(String::as_str).collect();
    match (words.join(" "), keyspace) {
        (words, None) if words.is_empty() => "(no keyspace)".to_owned(),
        (words, Some(keyspace)) if words.is_empty() => keyspace.clone(),
        (words, Some(keyspace)) => format!("{words} in {keyspace}"),
        (words, None) => words,
    }
}

fn trace(example: Option<&RequestExample>) -> Cell {
    let id = example.and_then(|example| example.trace_id.as_deref());
    id.map_or_else(|| Cell::faint("-"), |id| Cell::new(id.get(..TRACE_DIGITS).unwrap_or(id)))
}
