//! Describes the open transactions as open work.

use etcd_machine::Need;
use serde_json::json;
use service_kit::work::{
    Work, WorkAction, WorkCounts, WorkKind, WorkListing, WorkSource, WorkState, WorkVerb,
};
use service_kit::{ApiError, Identity};
use transaction_contract::row::now_ms;

use crate::api::may_see;
use crate::gauges::PREPARED_AGE_MAX;
use crate::in_doubt::{self, TRANSACTION};
use crate::record::{Record, State};
use crate::term::Term;

/// The coordinator's parts of the listing of open work.
pub const WORK: [WorkSource; 2] = [
    WorkSource { name: "transactions", kind: WorkKind::Transaction, model: None },
    WorkSource { name: "deliveries", kind: WorkKind::Delivery, model: None },
];

pub fn list(term: &Term, identity: &Identity) -> Result<WorkListing, ApiError> {
    let is_root = identity.allows(&[Need::Root])?;
    let fork = term.store.fork()?;
    let mut listing = WorkListing::default();
    if is_root {
        // First, so that a scan which ends meanwhile is not missed together with its findings.
        for scan in if fork.is_some() { in_doubt::pending_scans(term)? } else { Vec::new() } {
            let error = scan.error.unwrap_or_else(|| "it has not been read since the fork".to_owned());
            listing.lacks(format!("the branches in {}", scan.resource), error);
        }
        for id in term.unreadable().iter() {
            listing.lacks(format!("transaction {id}"), "its record is damaged".to_owned());
        }
    }
    for live in term.open_transactions() {
        let record = live.record();
        let Some(state) = state(term, &record) else { continue };
        if !may_see(identity, &record)? {
            continue;
        }
        let work = describe(&record, state, is_root);
        listing.work.push(match fork.as_ref().filter(|_| term.is_in_doubt(&record)) {
            Some(fork) => {
                let held = in_doubt::describe_transaction(&record);
                work.held_by_fork(&fork.id, &held.state, held.needs_decision, is_root)
            }
            None => work,
        });
    }
    Ok(listing)
}

pub fn count(term: &Term, counts: &mut WorkCounts) {
    for live in term.open_transactions() {
        let record = live.record();
        if let Some(state) = state(term, &record) {
            counts.add(WorkKind::Transaction, state, record.age());
        }
    }
}

/// `None` if nothing is left to do.
fn state(term: &Term, record: &Record) -> Option<WorkState> {
    let is_overdue =
        |since_ms: u64| u128::from(now_ms().saturating_sub(since_ms)) > PREPARED_AGE_MAX.as_millis();
    if term.is_in_doubt(record) || record.is_in_doubt {
        Some(WorkState::InDoubt)
    } else if record.is_finished() {
        record.needs_operator().then_some(WorkState::Stuck)
    } else if record.prepared_at_ms.is_some_and(is_overdue) {
        Some(WorkState::Stuck)
    } else if record.pending().any(|branch| branch.error.is_some()) {
        Some(WorkState::Failing)
    } else {
        Some(WorkState::Active)
    }
}

/// No action uses force, which could override a decision that was made since the listing.
fn describe(record: &Record, state: WorkState, is_root: bool) -> Work {
    let id = record.id.to_string();
    let resolve = |verb, action: &str, effect| {
        let path = format!("/althing/v1/transactions/{id}/resolve");
        vec![WorkAction::post(verb, &path, json!({ "action": action }), effect).for_root(is_root)]
    };
    let roll_back =
        || resolve(WorkVerb::Rollback, "rollback", "It aborts, unless it has been decided by then.");
    let retry = |decision| {
        resolve(WorkVerb::Retry, decision, "Its remaining branches are told the decision again now.")
    };
    let (waits_for, actions) = match record.state {
        _ if state == WorkState::InDoubt => (
            "an operator to find out how it ended, and to run `althing tx resolve --force`".to_owned(),
            Vec::new(),
        ),
        _ if record.is_finished() => (
            "an operator to repair its heuristic damage".to_owned(),
            resolve(WorkVerb::Forget, "forget", "Its alert ends. The damage is not repaired."),
        ),
        State::Active => ("its client to commit it".to_owned(), roll_back()),
        State::Preparing if !record.is_one_phase => (pending_branches(record), roll_back()),
        State::Preparing | State::PreCommitted => (pending_branches(record), Vec::new()),
        State::Committed => (pending_branches(record), retry("commit")),
        State::Aborted => (pending_branches(record), retry("rollback")),
    };
    Work {
        state,
        owner: record.user.clone(),
        age_ms: Some(record.age().as_millis() as u64),
        actions,
        ..Work::new(WorkKind::Transaction, format!("{TRANSACTION}{id}"), &id, &waits_for)
    }
}

fn pending_branches(record: &Record) -> String {
    let branches = record.pending().map(|branch| match &branch.error {
        Some(error) => format!("{}: {error}", branch.target),
        None => branch.target.to_string(),
    });
    branches
        .reduce(|all, next| format!("{all}; {next}"))
        .unwrap_or_else(|| "its decision to be stored".to_owned())
}
