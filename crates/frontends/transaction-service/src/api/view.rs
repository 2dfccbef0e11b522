//! A transaction as clients see it.

use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use transaction_contract::operation::{Concurrency, Output, ProtocolName, Target};
use transaction_contract::participant::BranchError;
use transaction_contract::raw_json::Json;
use transaction_contract::xid::TransactionId;

use super::enlist::Enlistment;
use super::message::{Reply, unknown_outcome};
use crate::record::{BranchState, Event, Record, State};

const ALREADY_COMMITTED: &str = "already_committed";

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Transaction")]
pub struct View<'r> {
    id: &'r TransactionId,
    /// Present if another user had the same `id`. It names the transaction for `root`, in branches, and in calls to services.
    #[serde(skip_serializing_if = "Option::is_none")]
    global_id: Option<&'r TransactionId>,
    state: State,
    /// Whether it is decided and every branch has ended.
    finished: bool,
    /// Whether a branch ended against the decision, or may have.
    heuristic: bool,
    /// Present while it is paused until an operator resumes or resolves it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    in_doubt: bool,
    protocol: ProtocolName,
    concurrency: Concurrency,
    began_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'r str>,
    /// Why it aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'r BranchError>,
    branches: Vec<BranchView>,
    /// One for each operation of a one-shot transaction. A repetition may lack them if they exceed 4 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<Output>>")]
    results: Option<&'r [Json]>,
    /// What its client has stored with the commit. Lists leave it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'r Json>,
    /// Present if it had a `result` or `results`, which are no longer kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    result_lost: bool,
    /// Only in the answer to `begin`: one for each resource in `enlist`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    enlisted: Vec<Enlistment>,
    #[serde(flatten)]
    extensions: Extensions,
    /// Only in the answer to a commit with `chain`, and not if the coordinator is busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<Chained>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeline: Option<&'r [Event]>,
}

/// An active transaction that was begun by the commit of another. Its time-out starts 100 ms after that. It need not be aborted if it is not used.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "ChainedTransaction")]
pub struct Chained {
    pub id: TransactionId,
    /// As in the answer to `begin`.
    pub enlisted: Vec<Enlistment>,
    #[serde(flatten)]
    pub extensions: Extensions,
}

// What only the answer to `begin` has.
#[derive(Default, Serialize, JsonSchema)]
pub struct Extensions {
    /// Always true in the answer to `begin`. The libraries of 0.8.0 read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub extended: bool,
    /// One for each usable resource in `offer`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offered: Vec<Enlistment>,
}

/// An error. `aborted`, `heuristic` and `already_committed` come with the transaction's fields.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "TransactionRefusal")]
pub struct Refusal<'r> {
    error: &'static str,
    message: String,
    /// Present if the id has committed before, and its result is no longer kept. If only a database knows of that commit, a one-shot request gets 504.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    result_lost: bool,
    #[serde(flatten)]
    transaction: Option<View<'r>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "TransactionBranch")]
struct BranchView {
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keyspace: Option<String>,
    xid: String,
    state: BranchState,
    heuristic: bool,
    /// Why the last try to finish it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Without results and timeline.
pub fn summary(record: &Record) -> View<'_> {
    let branches = record.known_branches().into_iter().map(|branch| BranchView {
        resource: if let Target::Resource(name) = &branch.target { Some(name.clone()) } else { None },
        keyspace: if let Target::Keyspace(name) = &branch.target { Some(name.clone()) } else { None },
        xid: record.xid(branch.number).to_string(),
        state: branch.state,
        heuristic: branch.is_damaged,
        error: branch.error,
    });
    View {
        id: record.client_id(),
        global_id: record.chosen_id.as_ref().map(|_| &record.id),
        state: record.state,
        finished: record.is_finished(),
        heuristic: record.is_heuristic(),
        in_doubt: record.is_held || record.is_in_doubt,
        protocol: record.protocol,
        concurrency: record.concurrency,
        began_at_ms: record.timeline.first().map(|event| event.at_ms),
        user: record.user.as_deref(),
        reason: record.reason.as_ref().filter(|_| record.state == State::Aborted),
        branches: branches.collect(),
        results: None,
        result: None,
        result_lost: record.is_result_lost,
        enlisted: Vec::new(),
        extensions: Extensions::default(),
        next: None,
        timeline: None,
    }
}

pub fn begun(record: &Record, Chained { enlisted, extensions, .. }: Chained) -> Reply {
    Reply::ok(&View { enlisted, extensions, ..summary(record) })
}

pub fn with_timeline(record: &Record) -> Reply {
    // "Aborted" would be taken for the outcome of the id, and not only of this repetition.
    if record.is_duplicate() && record.id.stem().is_none() {
        return outcome(record);
    }
    Reply::ok(&View { timeline: Some(&record.timeline), ..with_result(record) })
}

/// The answer to another try under the id of a transaction that has committed.
pub fn already_committed(record: &Record) -> Reply {
    if record.is_result_lost {
        return committed_without_record(record, "it has expired");
    }
    let message = format!("this id has committed already, as transaction {}", record.id);
    let transaction = Some(with_result(record));
    Reply::new(
        StatusCode::CONFLICT,
        &Refusal { error: ALREADY_COMMITTED, message, result_lost: false, transaction },
    )
}

/// The same if only a database tells so. `attempt` is the try that is refused.
pub fn committed_without_record(attempt: &Record, cause: &str) -> Reply {
    let (status, error) = match attempt.id.stem() {
        Some(_) => (StatusCode::CONFLICT, ALREADY_COMMITTED),
        // The client of a one-shot request may take any 409 for an abort, and would go on under a new id.
        None => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
    };
    let message = format!("this id has committed before, and its result is lost: {cause}");
    Reply::new(status, &Refusal { error, message, result_lost: true, transaction: None })
}

fn with_result(record: &Record) -> View<'_> {
    View { result: record.result.as_ref().filter(|_| record.state == State::Committed), ..summary(record) }
}

/// The answer to a request to commit. It is a success only if the transaction committed without damage.
pub fn outcome(record: &Record) -> Reply {
    outcome_and_next(record, None)
}

pub fn outcome_and_next(record: &Record, next: Option<Chained>) -> Reply {
    let view = View { next, ..with_result(record) };
    let id = record.client_id();
    let reason = view.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let (error, message) = match (record.state, record.is_heuristic()) {
        (State::Committed, false) => return Reply::ok(&View { results: record.results.as_deref(), ..view }),
        (State::Committed, true) => {
            ("heuristic", format!("transaction {id} committed, but not in every participant"))
        }
        (State::Preparing, true) => {
            return unknown_outcome(&format!("an operator must resolve transaction {id}")).into();
        }
        (State::Active | State::Preparing | State::PreCommitted, _) => {
            return unknown_outcome(&format!("the participant has not said how transaction {id} ended"))
                .into();
        }
        (State::Aborted, _) if record.is_duplicate() => {
            return committed_without_record(record, reason.trim_start_matches(": "));
        }
        (State::Aborted, true) => {
            ("heuristic", format!("transaction {id} aborted, but some of its writes remain{reason}"))
        }
        (State::Aborted, false) => ("aborted", format!("transaction {id} aborted{reason}")),
    };
    Reply::new(StatusCode::CONFLICT, &Refusal { error, message, result_lost: false, transaction: Some(view) })
}
