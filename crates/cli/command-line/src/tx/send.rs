//! Sends a transaction's requests, and reports how it ended.

use std::time::{Duration, Instant};

use api_types::transaction::{BranchViewState, OperationResults, TransactionView};
use http::{Method, StatusCode};
use report::escape;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::inspect::{PATH, malformed, participant, path_of, read};
use super::operations::Operation;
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

/// Whether an earlier command may have committed the same transaction.
#[derive(PartialEq, Eq)]
enum Attempt {
    First,
    MayRepeat,
}

#[derive(Serialize)]
struct Request<'r> {
    #[serde(flatten)]
    settings: Option<&'r Value>,
    operations: &'r [Operation],
}

pub async fn run(
    client: &Client,
    own_id: Option<&str>,
    mut settings: Value,
    operations: &[Operation],
    timeout: Duration,
) -> Outcome {
    let id = own_id.map_or_else(|| format!("{:016x}", rand::random::<u64>()), str::to_owned);
    settings["id"] = id.as_str().into();
    let body = &Request { settings: Some(&settings), operations };
    let attempt = if own_id.is_some() { Attempt::MayRepeat } else { Attempt::First };
    decide(&client.with_timeout(timeout.min(TIMEOUT_MAX) + ANSWER_MARGIN), &id, PATH, body, attempt).await
}

pub async fn begin(client: &Client, settings: &Value) -> Outcome {
    // With an id, the leader first waits some seconds for an earlier attempt.
    let waiting = if settings["id"].is_null() { client.clone() } else { client.with_timeout(ANSWER_MARGIN) };
    let transaction: Value = waiting.api_send(Method::POST, &format!("{PATH}/begin"), settings).await?;
    let TransactionView { id, .. } = read(&transaction)?;
    confirm(client, transaction, id)
}

pub async fn execute(client: &Client, id: &str, operations: &[Operation]) -> Outcome {
    let path = path_of(id) + "/operations";
    let body = Request { settings: None, operations };
    let answer: Box<RawValue> =
        patient(client).api_send(Method::POST, &path, &body).await.map_err(|failure| {
            if is_lost(&failure) {
                Failure::from(failure).next(format!("althing tx abort {}", escape::shell_word(id)))
            } else {
                failure.into()
            }
        })?;
    if client.json { print_json(&answer) } else { print_results(operations, &parse(&answer)?) }
}

pub async fn commit(client: &Client, id: &str) -> Outcome {
    let body = &Request { settings: None, operations: &[] };
    decide(&patient(client), id, &(path_of(id) + "/commit"), body, Attempt::MayRepeat).await
}

pub async fn abort(client: &Client, id: &str) -> Outcome {
    let transaction = patient(client).api_send(Method::POST, &(path_of(id) + "/abort"), &json!({})).await?;
    confirm(client, transaction, format_args!("transaction {id} aborted"))
}

fn patient(client: &Client) -> Client {
    client.with_timeout(TIMEOUT_MAX + ANSWER_MARGIN)
}

/// Sends a request that commits, and repeats it while its outcome is unknown.
async fn decide(client: &Client, id: &str, path: &str, body: &Request<'_>, attempt: Attempt) -> Outcome {
    let mut lost_since: Option<Instant> = None;
    loop {
        let failure = match client.api_send::<Box<RawValue>>(Method::POST, path, body).await {
            Ok(transaction) => return print_committed(client, body, &transaction),
            Err(failure) => failure,
        };
        if let ApiFailure::Refused { code, .. } = &failure
            && (code == "aborted" || code == "heuristic")
        {
            return report_failed(client, id, failure).await;
        }
        // It may have committed, and no repetition will tell.
        if matches!(&failure, ApiFailure::Refused { code, .. } if code == "forgotten") {
            return Err(Failure::from(failure).exit_code(EXIT_UNKNOWN_OUTCOME));
        }
        // After a lost answer, a refusal to serve says nothing about the first request. "Not found" does: it has no record.
        let is_definite = matches!(failure, ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. });
        if !is_lost(&failure) && (lost_since.is_none() || is_definite) {
            let is_unknown = attempt == Attempt::MayRepeat && is_unserved(&failure);
            return Err(if is_unknown { unknown_outcome(id, failure) } else { failure.into() });
        }
        if lost_since.get_or_insert_with(Instant::now).elapsed() > REPEAT_FOR {
            return Err(unknown_outcome(id, failure));
        }
        tokio::time::sleep(REPEAT_DELAY).await;
    }
}

fn unknown_outcome(id: &str, failure: ApiFailure) -> Failure {
    let cause = Failure::from(failure);
    Failure::new(format_args!("transaction {id} may or may not have committed: {}", cause.what()))
        .next(format!("althing tx show {}", escape::shell_word(id)))
        .exit_code(EXIT_UNKNOWN_OUTCOME)
}

fn is_unserved(failure: &ApiFailure) -> bool {
    matches!(
        failure,
        ApiFailure::Unserved(_) | ApiFailure::Refused { status: StatusCode::SERVICE_UNAVAILABLE, .. }
    )
}

fn is_lost(failure: &ApiFailure) -> bool {
    matches!(failure, ApiFailure::Lost(_) | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. })
}

async fn report_failed(client: &Client, id: &str, failure: ApiFailure) -> Outcome {
    if client.json
        && let Ok(transaction) = client.api_get(&path_of(id)).await
    {
        output::json(&transaction)?;
    }
    Err(Failure::from(failure).next(format!("althing tx show {}", escape::shell_word(id))))
}

fn parse<T: DeserializeOwned>(answer: &RawValue) -> Result<T, Failure> {
    serde_json::from_str(answer.get()).map_err(malformed)
}

/// On one line, although a `json` column keeps its line breaks.
fn print_json(answer: &RawValue) -> Outcome {
    output::line(answer.get().replace(['\r', '\n'], " "))
}

fn print_committed(client: &Client, request: &Request<'_>, transaction: &RawValue) -> Outcome {
    if client.json {
        return print_json(transaction);
    }
    print_results(request.operations, &parse(transaction)?)?;
    let transaction: TransactionView = parse(transaction)?;
    if transaction.result_lost {
        output::warning("it has committed before, and its results are no longer kept");
    }
    for branch in transaction.branches.iter().filter(|branch| branch.state == BranchViewState::Prepared) {
        output::warning(format_args!(
            "{} has not committed yet; the coordinator keeps trying",
            participant(branch)
        ));
    }
    output::line(format_args!("transaction {} committed", transaction.id))
}

/// Prints what was read, and how many rows each statement matched.
fn print_results(operations: &[Operation], answer: &OperationResults) -> Outcome {
    for (operation, result) in operations.iter().zip(&answer.results) {
        let field = |name| operation.get(name).map(|value| cell_text(value));
        let resource = field("resource").unwrap_or_default();
        if !result.columns.is_empty() {
            let mut table = Table::new(&result.columns.iter().map(String::as_str).collect::<Vec<_>>());
            for row in &result.rows {
                table.add_row(row.iter().map(|cell| cell_text(cell)));
            }
            output::line(table)?;
        } else if let Some(count) = result.count {
            output::line(format_args!("{resource}: {count} {}", if count == 1 { "row" } else { "rows" }))?;
        } else if let Some(error) = &result.error {
            output::line(escape::controls(format_args!("{resource}: failed: {}", error.message)))?;
        } else if let Some(id) = &result.message_id {
            output::line(escape::controls(format_args!("message {id}")))?;
        } else if let Some(key) = field("get") {
            let shown = result
                .value
                .as_ref()
                .map_or_else(|| " does not exist".to_owned(), |value| format!("={value}"));
            output::line(escape::controls(key + &shown))?;
        }
    }
    Ok(())
}

/// A string without quotes, and anything else as JSON.
fn cell_text(cell: &RawValue) -> String {
    match cell.get() {
        "null" => "NULL".to_owned(),
        json => serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()),
    }
}
