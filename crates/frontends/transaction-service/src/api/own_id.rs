//! Keeps an id that a client has chosen from committing twice.
//!
//! A one-shot request runs under that id. Each `begin` gets an id of its own instead, which starts with the stem of the client's.

use http::StatusCode;
use service_kit::ApiError;
use sim_hooks::reached;

use super::message::Reply;
use super::view;
use crate::evidence::check_never_ran;
use crate::operation::Target;
use crate::participant::{BranchError, ErrorKind};
use crate::record::{Record, State};
use crate::term::{Known, Term};
use crate::xid::TransactionId;

pub fn reused(id: &TransactionId) -> ApiError {
    let message = format!("the id {id} belongs to a different request");
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "id_reused", message)
}

/// After a fork, asks the participants about an id that has no record. `record` is that of the new attempt.
pub async fn check_lost_history(term: &Term, id: &TransactionId, record: &Record) -> Result<(), ApiError> {
    if !term.may_lack_records() {
        return Ok(());
    }
    let user = record.user.as_deref();
    let known = term.find_for(user, id)?;
    if known.as_ref().is_some_and(|known| !term.is_foreign(user, known)) {
        return Ok(());
    }
    if let Some(stem) = record.id.stem() {
        return check_never_ran(term, &stem, term.participants.targets()?).await;
    }
    let targets: Vec<Target> = record.targets.iter().filter(|it| **it != Target::Outbox).cloned().collect();
    if let Some(owner) = term.owner(user) {
        check_never_ran(term, &id.of_owner(owner), targets.clone()).await?;
    }
    match known {
        Some(_) => Ok(()),
        None => check_never_ran(term, id, targets).await,
    }
}

/// Aborts the earlier attempt at an id, whose client may be dead. Returns the answer to the new `begin` if it is too late for that.
pub async fn supersede(id: &TransactionId, earlier: &Known) -> Option<Reply> {
    if earlier.with(|record| record.id.stem().is_none()) {
        return Some(reused(id).into());
    }
    if let Known::Open(live) = earlier {
        reached!("a begin meets an open attempt at its id");
        live.abort(BranchError::new(ErrorKind::Conflict, format!("{id} was begun again"))).await;
        live.answerable().await;
        if live.record().is_without_effect() {
            return None;
        }
    }
    Some(earlier.with(|record| match record.state {
        State::Committed if !record.is_heuristic() => {
            let message = format!("{id} has committed already, as transaction {}", record.id);
            ApiError::new(StatusCode::CONFLICT, "already_committed", message).into()
        }
        _ => view::outcome(record),
    }))
}
