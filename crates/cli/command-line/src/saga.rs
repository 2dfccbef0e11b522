//! `althing saga`: list, show, retry and stop the transactions of dtm's API.

use clap::Subcommand;
use client::Client;
use http::Method;
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};

const PATH: &str = "/api/dtmsvr";
const STATUSES: [&str; 5] = ["aborting", "submitted", "prepared", "failed", "succeed"];
const UNFINISHED: &[&str] = STATUSES.split_at(3).0;

/// The heading and the JSON field of each column.
type Columns = [(&'static str, &'static str); 6];
const SAGA: Columns = [
    ("gid", "gid"),
    ("type", "trans_type"),
    ("status", "status"),
    ("created", "create_time"),
    ("next call", "next_cron_time"),
    ("rollback reason", "rollback_reason"),
];
const BRANCH: Columns = [
    ("branch", "branch_id"),
    ("operation", "op"),
    ("status", "status"),
    ("url", "url"),
    ("failed calls", "failed_attempts"),
    ("last error", "last_error"),
];

/// `althing saga`.
#[derive(Debug, Subcommand)]
pub enum SagaCommand {
    /// List the unfinished sagas, TCC and XA transactions, and messages
    List {
        /// Include the finished ones
        #[arg(long)]
        all: bool,
        /// List only those with this status
        #[arg(long, value_parser = STATUSES, conflicts_with = "all")]
        status: Option<String>,
        /// List at most this many
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,
    },
    /// Show a saga, with its branches and their last errors
    Show {
        /// Its global id
        gid: String,
    },
    /// Retry a saga's failed calls now
    Retry {
        /// Its global id
        gid: String,
    },
    /// Mark a saga as failed, without undoing any of its steps
    Stop {
        /// Its global id
        gid: String,
    },
}

/// Runs one subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &SagaCommand) -> Outcome {
    match command {
        SagaCommand::List { all: true, limit, .. } => list(client, &[""], *limit).await,
        SagaCommand::List { status: Some(status), limit, .. } => list(client, &[status], *limit).await,
        SagaCommand::List { limit, .. } => list(client, UNFINISHED, *limit).await,
        SagaCommand::Show { gid } => show(client, gid).await,
        SagaCommand::Retry { gid } => change(client, "resetNextCronTime", gid).await,
        SagaCommand::Stop { gid } => change(client, "forceStop", gid).await,
    }
}

async fn list(client: &Client, statuses: &[&str], limit: usize) -> Outcome {
    let mut sagas = Vec::new();
    for status in statuses {
        let mut position = Some(String::new());
        while let Some(after) = position.filter(|_| sagas.len() <= limit) {
            let page =
                get(client, "all", &[("status", status), ("position", &after), ("limit", "1000")]).await?;
            sagas.extend_from_slice(rows(&page["transactions"]));
            position = page["next_position"].as_str().filter(|next| !next.is_empty()).map(str::to_owned);
        }
    }
    if sagas.len() > limit {
        sagas.truncate(limit);
        output::warning(format_args!("only the first {limit} are listed; raise --limit for more"));
    }
    if client.json {
        output::json(&json!({ "transactions": sagas }))
    } else {
        output::line(table(SAGA, &sagas))
    }
}

async fn show(client: &Client, gid: &str) -> Outcome {
    let saga = find(client, gid).await?;
    if client.json {
        return output::json(&saga);
    }
    let summary = table(SAGA, std::slice::from_ref(&saga["transaction"]));
    output::line(format_args!("{summary}\n{}", table(BRANCH, rows(&saga["branches"]))))
}

async fn change(client: &Client, route: &str, gid: &str) -> Outcome {
    let status = find(client, gid).await?["transaction"]["status"].take();
    if !UNFINISHED.iter().any(|unfinished| status == *unfinished) {
        return Err(Failure::new(format_args!("{gid:?} has finished, with status {status}")));
    }
    client.api_send::<Value>(Method::POST, &format!("{PATH}/{route}"), &json!({ "gid": gid })).await?;
    show(client, gid).await
}

async fn find(client: &Client, gid: &str) -> Result<Value, Failure> {
    let saga = get(client, "query", &[("gid", gid)]).await?;
    if saga["may_be_lost"] == true {
        let cause =
            format!("no saga has the gid {gid:?}, but it may have run before the cluster went back in time");
        return Err(Failure::new(cause).next("althing fork list"));
    }
    if saga["transaction"].is_null() {
        return Err(Failure::new(format_args!("no saga has the gid {gid:?}")).next("althing saga list --all"));
    }
    Ok(saga)
}

async fn get(client: &Client, route: &str, query: &[(&str, &str)]) -> Result<Value, Failure> {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    Ok(client.api_get(&format!("{PATH}/{route}?{query}")).await?)
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn table(columns: Columns, rows: &[Value]) -> Table {
    let mut table = Table::new(&columns.map(|(heading, _)| heading));
    for row in rows {
        table.add_row(columns.map(|(_, field)| match &row[field] {
            _ if field == "next_cron_time" && row["in_doubt"] == true => {
                Cell::verdict("in doubt: see `althing fork list`", false)
            }
            Value::Null => Cell::new(""),
            Value::String(text) => Cell::new(text),
            other => Cell::new(other),
        }));
    }
    table
}
