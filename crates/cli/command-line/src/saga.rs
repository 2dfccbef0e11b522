//! `althing saga`: list, show, retry and stop the transactions of dtm's API, and skip their calls.

use api_types::saga::{CallView, PREFIX, SagaDetails, SagaPage, SagaStatus, SagaView, SkipCall};
use clap::Subcommand;
use client::Client;
use http::Method;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};

const STATUSES: [&str; 5] = ["aborting", "submitted", "prepared", "failed", "succeed"];
const OPERATIONS: [&str; 6] = ["action", "compensate", "confirm", "cancel", "commit", "rollback"];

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
    /// Count a call that a saga waits for as done, without making it
    Skip {
        /// Its global id
        gid: String,
        /// The call's branch, as `althing saga show` lists it
        branch: String,
        /// The call's operation
        #[arg(value_parser = OPERATIONS)]
        operation: String,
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
        SagaCommand::List { limit, .. } => {
            list(client, &SagaStatus::UNFINISHED.map(SagaStatus::word), *limit).await
        }
        SagaCommand::Show { gid } => show(client, gid).await,
        SagaCommand::Retry { gid } => change(client, "resetNextCronTime", gid).await,
        SagaCommand::Skip { gid, branch, operation } => {
            skip(client, &SkipCall { gid: gid.clone(), branch_id: branch.clone(), op: operation.clone() })
                .await
        }
        SagaCommand::Stop { gid } => change(client, "forceStop", gid).await,
    }
}

async fn list(client: &Client, statuses: &[&str], limit: usize) -> Outcome {
    let mut sagas = Vec::new();
    for status in statuses {
        let mut position = Some(String::new());
        while let Some(after) = position.filter(|_| sagas.len() <= limit) {
            let page: SagaPage =
                get(client, "all", &[("status", status), ("position", &after), ("limit", "1000")]).await?;
            sagas.extend(page.transactions);
            position = Some(page.next_position).filter(|next| !next.is_empty());
        }
    }
    if sagas.len() > limit {
        sagas.truncate(limit);
        output::warning(format_args!("only the first {limit} are listed; raise --limit for more"));
    }
    if client.json {
        output::json(&json!({ "transactions": sagas }))
    } else {
        output::line(saga_table(&sagas))
    }
}

async fn show(client: &Client, gid: &str) -> Outcome {
    let (saga, calls) = find(client, gid).await?;
    if client.json {
        return output::json(&json!(SagaDetails {
            transaction: Some(saga),
            branches: calls,
            ..SagaDetails::default()
        }));
    }
    let summary = saga_table(std::slice::from_ref(&saga));
    match saga.record {
        Some(_) => output::line(format_args!("{summary}\n{}", call_table(&calls))),
        None => output::line(format_args!("{summary}\nOnly its outcome is kept after --saga-retention.")),
    }
}

async fn change(client: &Client, route: &str, gid: &str) -> Outcome {
    let (SagaView { status, .. }, _) = find(client, gid).await?;
    if !SagaStatus::UNFINISHED.contains(&status) {
        return Err(Failure::new(format_args!("{gid:?} has finished, with status {:?}", status.word())));
    }
    client.api_send::<IgnoredAny>(Method::POST, &format!("{PREFIX}{route}"), &json!({ "gid": gid })).await?;
    show(client, gid).await
}

async fn skip(client: &Client, call: &SkipCall) -> Outcome {
    // The route answers an unknown gid with dtm's status 500, which would read as a fault of the member.
    find(client, &call.gid).await?;
    client.api_send::<IgnoredAny>(Method::POST, &format!("{PREFIX}skipCall"), call).await?;
    show(client, &call.gid).await
}

async fn find(client: &Client, gid: &str) -> Result<(SagaView, Vec<CallView>), Failure> {
    let SagaDetails { transaction, branches, may_be_lost, forgotten } =
        get(client, "query", &[("gid", gid)]).await?;
    match transaction {
        Some(saga) => Ok((saga, branches)),
        None if may_be_lost => {
            let cause = format!(
                "no saga has the gid {gid:?}, but it may have run before the cluster went back in time"
            );
            Err(Failure::new(cause).next("althing fork list"))
        }
        None if forgotten => Err(Failure::new(format_args!(
            "the gid {gid:?} is forgotten: it was assigned longer ago than --id-retention, and may have run"
        ))),
        None => {
            Err(Failure::new(format_args!("no saga has the gid {gid:?}")).next("althing saga list --all"))
        }
    }
}

async fn get<T: DeserializeOwned>(
    client: &Client,
    route: &str,
    query: &[(&str, &str)],
) -> Result<T, Failure> {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    Ok(client.api_get(&format!("{PREFIX}{route}?{query}")).await?)
}

fn saga_table(sagas: &[SagaView]) -> Table {
    let mut table = Table::new(&["gid", "type", "status", "created", "next call", "rollback reason"]);
    for saga in sagas {
        let record = saga.record.as_ref();
        let next_call = match record {
            Some(record) if record.in_doubt => Cell::verdict("in doubt: see `althing fork list`", false),
            _ => or_blank(record.and_then(|record| record.next_cron_time.as_ref())),
        };
        table.add_row([
            Cell::new(&saga.gid),
            Cell::new(&saga.trans_type),
            Cell::new(saga.status.word()),
            or_blank(record.map(|record| &record.create_time)),
            next_call,
            or_blank(record.and_then(|record| record.rollback_reason.as_ref())),
        ]);
    }
    table
}

fn call_table(calls: &[CallView]) -> Table {
    let mut table = Table::new(&["branch", "operation", "status", "url", "failed calls", "last error"]);
    for call in calls {
        table.add_row([
            Cell::new(&call.branch_id),
            Cell::new(&call.op),
            Cell::new(if call.skipped { "skipped" } else { call.status.word() }),
            Cell::new(&call.url),
            or_blank(call.failed_attempts),
            or_blank(call.last_error.as_ref()),
        ]);
    }
    table
}

fn or_blank(value: Option<impl std::fmt::Display>) -> Cell {
    value.map_or_else(|| Cell::new(""), Cell::new)
}
