//! `/althing/v1/transactions`: listing, showing and resolving.

use std::collections::HashSet;
use std::time::Duration;

use api_types::transaction::TransactionList;
use etcd_machine::Need;
use http::StatusCode;
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::Deserialize;
use service_kit::{ApiError, Identity};
use sim_hooks::{planted, reached};
use transaction_contract::xid::{TransactionId, digest};
use transaction_recovery::{Bugs, End, is_known_missing};
use types::ColdSort;

use super::message::{Call, Reply, unknown_outcome};
use super::view;
use crate::live::Resolution;
use crate::record::{Record, State};
use crate::term::{Known, Term};
use crate::{evidence, expiry, finished, in_doubt, rows, twins};

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;
/// After this long, a transaction in doubt is shown as its participants were last read.
const EXAMINE_WAIT: Duration = Duration::from_secs(2);

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct Resolve {
    action: Resolution,
    /// Also go against the decision, choose an outcome that is unknown, or abandon unfinished branches.
    #[serde(default)]
    force: bool,
}

/// Those that need attention, oldest first; then those that have just finished, newest first.
pub fn list(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    let limit = call.parameter("limit").map_or(Some(LIMIT_DEFAULT), |limit| limit.parse().ok());
    let limit = limit
        .filter(|limit| (1..=LIMIT_MAX).contains(limit))
        .ok_or_else(|| ApiError::invalid(format_args!("the limit must be between 1 and {LIMIT_MAX}")))?;
    let mut live: Vec<Record> = term.open_transactions().iter().map(|live| live.record().clone()).collect();
    live.cold_sort_by_key(|record| record.attempt.sequence);
    let (ending, mut records): (Vec<_>, Vec<_>) =
        live.into_iter().partition(|record| record.is_finished() && !record.needs_operator());
    let mut unreadable = term.unreadable().len();
    if !call.flag("open")? {
        records.extend(ending.into_iter().rev());
        // The common index also has those of a user's transactions that ended before cluster version 3.
        let is_root = identity.allows(&[Need::Root])?;
        let owner = identity.name().filter(|_| !is_root);
        for index in
            owner.map(|owner| rows::index_of(&digest(owner))).into_iter().chain([rows::INDEX.to_owned()])
        {
            unreadable +=
                finished::visit_newest(&term.store, &index, End::ZERO, limit, |record| records.push(record))?;
        }
    }
    let (mut seen, mut transactions) = (HashSet::new(), Vec::new());
    for record in &records {
        if transactions.len() < limit && may_see(identity, record)? && seen.insert(&record.id) {
            transactions.push(view::summary(record));
        }
    }
    Ok(Reply::ok(&TransactionList { transactions, incomplete: unreadable > 0 }))
}

pub async fn show(term: &Term, identity: &Identity, id: &str) -> Result<Reply, ApiError> {
    let known = find_own(term, identity, id).await?;
    if known.with(|record| term.is_in_doubt(record))
        && let Known::Open(live) = &known
        && let Ok(examined) = tokio::time::timeout(EXAMINE_WAIT, evidence::examine(term, live)).await
    {
        examined?;
    }
    Ok(known.with(view::with_timeline))
}

pub async fn resolve(term: &Term, identity: &Identity, id: &str, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let Resolve { action, force } = call.json().await?;
    let unreadable = term.unreadable().iter().find(|it| it.to_string() == id).cloned();
    if let Some(id) = unreadable.filter(|_| action == Resolution::Forget && force) {
        tracing::info!(target: "audit", user = identity.name(), transaction = %id, "unreadable transaction forgotten");
        let mut record = Record { state: State::Aborted, ..Record::new(id, term.next_attempt()) };
        record.note("an operator dropped its unreadable record");
        term.end(&mut record).await;
        term.unreadable().remove(&record.id);
        return Ok(view::with_timeline(&record));
    }
    let known = find_own(term, identity, id).await?;
    let refuse = |reason| ApiError::conflict(format_args!("cannot resolve transaction {id}: {reason}"));
    let Known::Open(live) = &known else { return Err(refuse("it has ended")) };
    if force && known.with(|record| term.is_in_doubt(record)) {
        in_doubt::check_order(term, live, action == Resolution::Rollback).await?;
    }
    let by = identity.name().map_or_else(|| "an operator".to_owned(), |name| format!("operator {name}"));
    tracing::info!(target: "audit", transaction = id, ?action, force, "{by} resolves a transaction");
    match live.order(action, force, by).await {
        Some(verdict) => verdict.map_err(refuse)?,
        None if !term.is_open(live) => return Err(refuse("it has ended")),
        // Its task was dropped with the epoch.
        None => return Err(unknown_outcome("the leader changed")),
    }
    live.answerable().await;
    Ok(known.with(view::with_timeline))
}

/// A transaction that the caller began, or any for `root`.
pub async fn find_own(term: &Term, identity: &Identity, escaped: &str) -> Result<Known, ApiError> {
    let text = percent_decode_str(escaped).decode_utf8().map_err(ApiError::invalid)?;
    let id = TransactionId::named(&text).map_err(ApiError::invalid)?;
    let user = identity.name();
    let find = || -> Result<_, ApiError> {
        let known = match term.find_for(user, &id)? {
            // A client may have chosen what looks like an assigned id.
            None if id.is_reserved() => {
                term.find_for(user, &TransactionId::chosen(&text).map_err(ApiError::invalid)?)?
            }
            known => known,
        };
        let Some(known) = known else { return Ok(None) };
        let is_visible = !term.is_foreign(user, &known) || known.with(|record| may_see(identity, record))?;
        Ok(is_visible.then_some(known))
    };
    let mut known = find()?;
    if known.is_none() {
        twins::await_first_looks(term).await?;
        term.confirm_leading().await?;
        known = find()?;
    }
    let Some(known) = known else {
        // Clients look for their own text in the message.
        let mut error = missing(term, &id);
        error.message = error.message.replace(&id.to_string(), &text);
        return Err(error);
    };
    if !known.with(|record| may_see(identity, record))? {
        return Err(ApiError::denied(format_args!("transaction {id} belongs to another user")));
    }
    if let Known::Open(live) = &known {
        live.set_unused(false);
    }
    Ok(known)
}

/// The answer about an id without a record. Clients take "not found" for an abort (OwnHistory).
pub fn missing(term: &Term, id: &TransactionId) -> ApiError {
    let may_be_lost =
        term.ancestry.has_assigned(id).map_or_else(|| term.may_lack_records(), |is_own| !is_own);
    planted!(LostIdIsAborted => let may_be_lost = false);
    if may_be_lost {
        reached!("a client asks about an id that may be from a lost history");
        return evidence::lost_outcome(format_args!(
            "{id} may have run in a history that this cluster does not have"
        ));
    }
    match expiry::is_forgotten(term, id) {
        Ok(false) => {}
        Ok(true) => {
            let message = format!(
                "the outcome of transaction {id} is forgotten: it began longer ago than --transaction-retention, and may have committed"
            );
            return ApiError::new(StatusCode::GONE, "forgotten", message);
        }
        Err(error) => return error,
    }
    let unread = match term.participants.targets() {
        Ok(targets) => targets.into_iter().find(|target| !twins::has_looked(term, target)),
        Err(error) => return error,
    };
    if !is_known_missing(term.clocks(), id.sequence(), unread.is_none(), Bugs::default())
        && let Some(target) = unread
    {
        return unknown_outcome(&format!(
            "{id} has no record, and {target} has not shown yet whether this cluster's disks are current"
        ));
    }
    // An id that a client has chosen does not tell its age.
    let causes = match id.sequence() {
        Some(_) => "it never began, or was rolled back when the leader changed",
        None => "it never began, was rolled back, or ended longer ago than --id-retention",
    };
    ApiError::not_found(format_args!("there is no transaction {id}: {causes}"))
}

pub fn may_see(identity: &Identity, record: &Record) -> Result<bool, ApiError> {
    identity.allows(&[record.user.as_deref().map_or(Need::Root, Need::BeUser)])
}
