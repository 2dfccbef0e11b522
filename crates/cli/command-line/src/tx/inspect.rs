//! `althing tx list|show|resolve`.

use std::time::{Duration, SystemTime};

use api_types::transaction::{
    BranchView, BranchViewState, TransactionList, TransactionState, TransactionView,
};
use clap::Args;
use http::Method;
use report::escape;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};
use client::Client;

pub const PATH: &str = "/althing/v1/transactions";

/// The server answers once the branches have followed, or after some seconds.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only those that are unfinished, or have heuristic damage
    #[arg(long)]
    open: bool,
    /// Maximum number to list, up to 1000
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

#[derive(Debug, Args)]
pub struct ResolveArgs {
    #[command(flatten)]
    action: Action,
    /// Allow overriding the decision, choosing an unknown outcome, or abandoning unfinished branches; this can break atomicity
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Action {
    /// Commit the remaining branches now
    #[arg(long)]
    commit: bool,
    /// Abort it if it is undecided, and roll back the remaining branches now
    #[arg(long)]
    rollback: bool,
    /// Acknowledge its heuristic damage, so that the alert ends and the record can expire
    #[arg(long)]
    forget: bool,
}

pub async fn list(client: &Client, args: &ListArgs) -> Outcome {
    let answer: Value = client.api_get(&format!("{PATH}?open={}&limit={}", args.open, args.limit)).await?;
    let TransactionList::<TransactionView> { transactions, incomplete } = read(&answer)?;
    if incomplete {
        output::warning("this list may be incomplete, because some records cannot be read");
    }
    if client.json {
        return output::json(&answer);
    }
    if transactions.is_empty() {
        return output::line(if args.open { "no open transactions" } else { "no transactions" });
    }
    let mut table = Table::new(&["id", "state", "began", "participants"]);
    for transaction in &transactions {
        let participants: Vec<String> = transaction.branches.iter().map(participant).collect();
        let began = transaction.began_at_ms.map(|ms| humantime::format_rfc3339_seconds(time(ms)).to_string());
        table.add_row([
            Cell::new(name(transaction)),
            Cell::verdict(state(transaction), !transaction.heuristic && !transaction.in_doubt),
            Cell::new(began.as_deref().unwrap_or("-")),
            Cell::new(participants.join(", ")),
        ]);
    }
    output::line(table)
}

pub async fn show(client: &Client, id: &str) -> Outcome {
    print(client, &client.api_get(&path_of(id)).await?)
}

pub async fn resolve(client: &Client, id: &str, args: &ResolveArgs) -> Outcome {
    let action = match args.action {
        Action { commit: true, .. } => "commit",
        Action { rollback: true, .. } => "rollback",
        _ => "forget",
    };
    let path = path_of(id) + "/resolve";
    let body = json!({ "action": action, "force": args.force });
    print(client, &client.with_timeout(RESOLVE_TIMEOUT).api_send(Method::POST, &path, &body).await?)
}

fn print(client: &Client, answer: &Value) -> Outcome {
    if client.json {
        return output::json(answer);
    }
    let transaction: TransactionView = read(answer)?;
    let user = transaction.user.as_ref().map(|user| format!(", by {user}")).unwrap_or_default();
    output::line(escape::controls(format_args!(
        "transaction {}: {} ({}{user})",
        name(&transaction),
        state(&transaction),
        transaction.protocol
    )))?;
    if transaction.began_at_ms.is_none() {
        return output::line("only its id and its outcome are still kept");
    }
    let mut branches = Table::new(&["participant", "state", "branch"]);
    for branch in &transaction.branches {
        let state = Cell::verdict(branch_state(branch.state), !branch.heuristic);
        branches.add_row([Cell::new(participant(branch)), state, Cell::faint(&branch.xid)]);
    }
    let mut timeline = Table::new(&["time", "event"]);
    for event in transaction.timeline.unwrap_or_default() {
        timeline.add_row([humantime::format_rfc3339_millis(time(event.at_ms)).to_string(), event.event]);
    }
    output::line(format_args!("\n{branches}\n\n{timeline}"))
}

/// With the id that tells it from other users' transactions, if it needs one.
fn name(transaction: &TransactionView) -> String {
    match &transaction.global_id {
        Some(global_id) => format!("{} ({global_id})", transaction.id),
        None => transaction.id.clone(),
    }
}

fn state(transaction: &TransactionView) -> String {
    let (state, is_decided) = match transaction.state {
        TransactionState::Active => ("active", false),
        TransactionState::Preparing => ("preparing", false),
        TransactionState::PreCommitted => ("pre-committed", false),
        TransactionState::Committed => ("committed", true),
        TransactionState::Aborted => ("aborted", true),
    };
    if !is_decided && transaction.heuristic {
        return "in doubt".to_owned();
    }
    if transaction.in_doubt {
        return format!("{state}, in doubt");
    }
    let finishing = if is_decided && !transaction.finished { ", finishing" } else { "" };
    let damage = if transaction.heuristic { ", heuristic damage" } else { "" };
    format!("{state}{finishing}{damage}")
}

fn branch_state(state: BranchViewState) -> &'static str {
    match state {
        BranchViewState::Active => "active",
        BranchViewState::Prepared => "prepared",
        BranchViewState::Committed => "committed",
        BranchViewState::RolledBack => "rolled back",
        BranchViewState::Mixed => "mixed",
        BranchViewState::Unknown => "unknown",
        BranchViewState::Abandoned => "abandoned",
    }
}

fn time(since_1970_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(since_1970_ms)
}

/// The participant of a branch.
pub fn participant(branch: &BranchView) -> String {
    match &branch.resource {
        Some(resource) => resource.clone(),
        None => format!("keyspace {}", branch.keyspace.as_deref().unwrap_or("-")),
    }
}

/// The view in an answer. `--json` prints the answer itself, so that it also has the fields that this command does not know.
pub fn read<T: DeserializeOwned>(answer: &Value) -> Result<T, Failure> {
    T::deserialize(answer).map_err(malformed)
}

pub fn malformed(error: serde_json::Error) -> Failure {
    Failure::new(format_args!("the answer is malformed: {error}"))
}

/// The path of a transaction. Its id may be any text.
pub fn path_of(id: &str) -> String {
    let escaped: String = form_urlencoded::byte_serialize(id.as_bytes()).collect();
    format!("{PATH}/{}", escaped.replace('+', "%20"))
}

/// The name of a resource or a subscription, which becomes part of a URL.
pub fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_plain && !name.is_empty() {
        Ok(name.to_owned())
    } else {
        Err("use letters, digits, '.', '_' and '-'")
    }
}
