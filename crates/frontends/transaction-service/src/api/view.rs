//! A transaction as clients see it.

use api_types::transaction::{BranchView, BranchViewState, TimelineEvent, TransactionState, TransactionView};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use transaction_contract::operation::{Concurrency, Output, ProtocolName, Target};
use transaction_contract::participant::BranchError;
use transaction_contract::raw_json::Json;
use transaction_contract::xid::TransactionId;

use super::enlist::Enlistment;
use super::message::{Reply, unknown_outcome};
use crate::record::{BranchRecord, BranchState, Record, State};

const ALREADY_COMMITTED: &str = "already_committed";

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Transaction")]
pub struct View<'r> {
    #[serde(flatten)]
    summary: TransactionView,
    concurrency: Concurrency,
    /// Why it aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'r BranchError>,
    /// One for each operation of a one-shot transaction. A repetition may lack them if they exceed 4 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<Output>>")]
    results: Option<&'r [Json]>,
    /// What its client has stored with the commit. Lists leave it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'r Json>,
    /// Only in the answer to `begin`: one for each resource in `enlist`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    enlisted: Vec<Enlistment>,
    #[serde(flatten)]
    extensions: Extensions,
    /// Only in the answer to a commit with `chain`, and not if the coordinator is busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<Chained>,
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

/// Without results and timeline.
pub fn summary(record: &Record) -> View<'_> {
    let branches = record.known_branches().into_iter().filter_map(|branch| branch_view(record, branch));
    let summary = TransactionView {
        id: record.client_id().to_string(),
        global_id: record.chosen_id.as_ref().map(|_| record.id.to_string()),
        state: match record.state {
            State::Active => TransactionState::Active,
            State::Preparing => TransactionState::Preparing,
            State::PreCommitted => TransactionState::PreCommitted,
            State::Committed => TransactionState::Committed,
            State::Aborted => TransactionState::Aborted,
        },
        finished: record.is_finished(),
        heuristic: record.is_heuristic(),
        in_doubt: record.is_held || record.is_in_doubt,
        protocol: match record.protocol {
            ProtocolName::TwoPhase => "2pc".to_owned(),
            ProtocolName::ThreePhase => "3pc".to_owned(),
        },
        began_at_ms: record.timeline.first().map(|event| event.at_ms),
        user: record.user.clone(),
        branches: branches.collect(),
        result_lost: record.is_result_lost,
        timeline: None,
    };
    View {
        summary,
        concurrency: record.concurrency,
        reason: record.reason.as_ref().filter(|_| record.state == State::Aborted),
        results: None,
        result: None,
        enlisted: Vec::new(),
        extensions: Extensions::default(),
        next: None,
    }
}

/// `None` for a branch that was offered and never begun.
fn branch_view(record: &Record, branch: BranchRecord) -> Option<BranchView> {
    let state = match branch.state {
        BranchState::Active => BranchViewState::Active,
        BranchState::Prepared => BranchViewState::Prepared,
        BranchState::Committed => BranchViewState::Committed,
        BranchState::RolledBack => BranchViewState::RolledBack,
        BranchState::Mixed => BranchViewState::Mixed,
        BranchState::Unknown => BranchViewState::Unknown,
        BranchState::Abandoned => BranchViewState::Abandoned,
        BranchState::Unused => return None,
    };
    let (resource, keyspace) = match branch.target {
        Target::Resource(name) => (Some(name), None),
        Target::Keyspace(name) => (None, Some(name)),
        Target::Outbox => (None, None),
    };
    let xid = record.xid(branch.number).to_string();
    Some(BranchView { resource, keyspace, xid, state, heuristic: branch.is_damaged, error: branch.error })
}

pub fn begun(record: &Record, Chained { enlisted, extensions, .. }: Chained) -> Reply {
    Reply::ok(&View { enlisted, extensions, ..summary(record) })
}

pub fn with_timeline(record: &Record) -> Reply {
    // "Aborted" would be taken for the outcome of the id, and not only of this repetition.
    if record.is_duplicate() && record.id.stem().is_none() {
        return outcome(record);
    }
    let mut view = with_result(record);
    let events = record.timeline.iter().map(|it| TimelineEvent { at_ms: it.at_ms, event: it.event.clone() });
    view.summary.timeline = Some(events.collect());
    Reply::ok(&view)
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

#[cfg(test)]
mod tests {
    use api_types::transaction::OperationResult;

    use super::*;

    #[test]
    fn the_commands_read_each_part_of_a_result_that_they_print() {
        let output = Output {
            count: Some(1),
            columns: Some(vec!["price".to_owned()]),
            types: None,
            rows: Some(vec![Json::parse("[1.50]").unwrap()]),
            value: Some(Some("placed".to_owned())),
            message_id: Some("m".to_owned()),
            error: Some(BranchError::unavailable("down")),
        };
        let read: OperationResult = Json::of(&output).read().unwrap();
        assert_eq!((read.count, &read.columns[0][..], read.rows[0][0].get()), (Some(1), "price", "1.50"));
        let texts = [read.value.unwrap(), read.message_id.unwrap(), read.error.unwrap().message];
        assert_eq!(texts, ["placed", "m", "down"]);
    }
}
