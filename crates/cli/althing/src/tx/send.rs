//! Sends a transaction's requests, and reports how it ended.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use report::escape;
use serde_json::{Value, json};

use super::inspect::{PATH, items, participant, text};
use crate::client::show::confirm;
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::Table;
use client::Client;
use client::api::ApiFailure;

const EXIT_UNKNOWN_OUTCOME: u8 = 3;

/// The server's limit for a transaction's time-out.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// What an answer may take beyond the transaction's time-out.
const ANSWER_MARGIN: Duration = Duration::from_secs(20);
/// For how long a request whose answer was lost is repeated.
const REPEAT_FOR: Duration = Duration::from_secs(30);
const REPEAT_DELAY: Duration = Duration::from_millis(500);

pub async fn run(client: &Client, id: &str, body: &Value, timeout: Duration) -> Outcome {
    decide(&client.with_timeout(timeout.min(TIMEOUT_MAX) + ANSWER_MARGIN), id, PATH, body).await
}

pub async fn begin(client: &Client, settings: &Value) -> Outcome {
    let transaction: Value = client.api_send(Method::POST, &format!("{PATH}/begin"), settings).await?;
    confirm(client, transaction.clone(), text(&transaction["id"]))
}

pub async fn execute(client: &Client, id: &str, operations: &[Value]) -> Outcome {
    let (path, body) = (format!("{PATH}/{id}/operations"), json!({ "operations": operations }));
    let answer: Value = patient(client).api_send(Method::POST, &path, &body).await.map_err(|failure| {
        if is_lost(&failure) {
            Failure::from(failure).next(format!("althing tx abort {id}"))
        } else {
            failure.into()
        }
    })?;
    if client.json { output::json(&answer) } else { print_results(operations, &answer) }
}

pub async fn commit(client: &Client, id: &str) -> Outcome {
    decide(&patient(client), id, &format!("{PATH}/{id}/commit"), &json!({})).await
}

pub async fn abort(client: &Client, id: &str) -> Outcome {
    let transaction =
        patient(client).api_send(Method::POST, &format!("{PATH}/{id}/abort"), &json!({})).await?;
    confirm(client, transaction, format_args!("transaction {id} aborted"))
}

fn patient(client: &Client) -> Client {
    client.with_timeout(TIMEOUT_MAX + ANSWER_MARGIN)
}

/// Sends a request that commits, and repeats it while its outcome is unknown.
async fn decide(client: &Client, id: &str, path: &str, body: &Value) -> Outcome {
    let mut lost_since: Option<Instant> = None;
    loop {
        let failure = match client.api_send(Method::POST, path, body).await {
            Ok(transaction) => return print_committed(client, body, &transaction),
            Err(failure) => failure,
        };
        if let ApiFailure::Refused { code, .. } = &failure
            && (code == "aborted" || code == "heuristic")
        {
            return report_failed(client, id, failure).await;
        }
        // After a lost answer, a refusal to serve says nothing about the first request. "Not found" does: it has no record.
        let is_definite = matches!(failure, ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. });
        if !is_lost(&failure) && (lost_since.is_none() || is_definite) {
            return Err(failure.into());
        }
        if lost_since.get_or_insert_with(Instant::now).elapsed() > REPEAT_FOR {
            let cause = Failure::from(failure);
            return Err(Failure::new(format_args!(
                "transaction {id} may or may not have committed: {}",
                cause.what()
            ))
            .next(format!("althing tx show {id}"))
            .exit_code(EXIT_UNKNOWN_OUTCOME));
        }
        tokio::time::sleep(REPEAT_DELAY).await;
    }
}

fn is_lost(failure: &ApiFailure) -> bool {
    matches!(failure, ApiFailure::Lost(_) | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. })
}

async fn report_failed(client: &Client, id: &str, failure: ApiFailure) -> Outcome {
    if client.json
        && let Ok(transaction) = client.api_get(&format!("{PATH}/{id}")).await
    {
        output::json(&transaction)?;
    }
    Err(Failure::from(failure).next(format!("althing tx show {id}")))
}

fn print_committed(client: &Client, request: &Value, transaction: &Value) -> Outcome {
    if client.json {
        return output::json(transaction);
    }
    print_results(items(&request["operations"]), transaction)?;
    for branch in items(&transaction["branches"]).iter().filter(|branch| branch["state"] == "prepared") {
        output::warning(format_args!(
            "{} has not committed yet; the coordinator keeps trying",
            participant(branch)
        ));
    }
    output::line(format_args!("transaction {} committed", text(&transaction["id"])))
}

/// Prints what was read, and how many rows each statement matched.
fn print_results(operations: &[Value], answer: &Value) -> Outcome {
    for (operation, result) in operations.iter().zip(items(&answer["results"])) {
        if let Some(columns) = result.get("columns") {
            let titles: Vec<String> = items(columns).iter().map(text).collect();
            let mut table = Table::new(&titles.iter().map(String::as_str).collect::<Vec<_>>());
            for row in items(&result["rows"]) {
                table.add_row(
                    items(row).iter().map(|cell| if cell.is_null() { "NULL".to_owned() } else { text(cell) }),
                );
            }
            output::line(table)?;
        } else if let Some(count) = result.get("count") {
            let rows = if count == 1 { "row" } else { "rows" };
            output::line(format_args!("{}: {count} {rows}", text(&operation["resource"])))?;
        } else if let Some(key) = operation.get("get") {
            let value = &result["value"];
            let shown =
                if value.is_null() { " does not exist".to_owned() } else { format!("={}", text(value)) };
            output::line(escape::controls(text(key) + &shown))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
